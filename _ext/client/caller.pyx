"""What all calls have in common: who waits, until when, and how keys are asked for.

May not: touch a socket, a clock or a random source other than those of the core; wait.
"""

from dynafast.errors import DynafastError
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.protocol.limits import ITEM_WRITES_MAX_COUNT

from dynafast._ext.client.arguments cimport as_key, as_seconds, as_value, check_context
from dynafast._ext.client.core cimport check_timeout
from dynafast._ext.client.exchange cimport Batch, PagedBatch, takes_pages
from dynafast._ext.client.messages cimport CHANGE, GET, ID_SIZE, PUT, Done, Request
from dynafast._ext.keys cimport item_key

__all__ = ["Caller"]

cdef int _GET_FOR_UPDATE = Op.GET_FOR_UPDATE
cdef int _RANGE = Op.RANGE


cdef class Caller:
    """The base of `dynafast.client.calls.Call`, which has a method for each kind of call.

    Args:
        core: what all calls of the client share.
        owner: who waits for the result; the core names it in the effect `Wake`.
        resolver: makes one value of several.

    Attributes:
        has_derived_ttl: this call's writes have a TTL that was derived from an expiry and the client's time. If a node
            refuses that time as ``future-time``, they are not sent again, and the caller must derive another TTL.
    """

    def __init__(self, Core core not None, owner, resolver=None):
        self._core = core
        self._owner = owner
        self._resolver = resolver
        self._called_at = core.now()
        self._deadline = self._called_at + core.timeout_s

    def _limit(self, timeout):
        """Limit this call, retries included, to *timeout* seconds; None: to the timeout of the client."""
        if timeout is not None:
            self._called_at = self._core.now()
            self._deadline = self._called_at + check_timeout(as_seconds(timeout))

    cpdef Exchange _reading(self, type result, key, dict options):
        """Begin to read a key. *result* is the type of the result."""
        cdef Request request = Request.__new__(Request)
        key = as_key(key)
        request.op = GET
        request.fields = (key,)
        request.options = options
        request.timed = True
        request.result = result
        request.resolver = self._resolver
        return self.exchange(request, key)

    cpdef Exchange _writing(self, type result, key, value, context, dict options, id):
        """Begin to write a value; None: delete what *context* covers.

        The write takes effect once, however often it must be sent. *result* is the type of the result. *id*: the write
        id; None: a new one.
        """
        cdef Request request = Request.__new__(Request)
        cdef Exchange exchange
        key = as_key(key)
        check_context(context)
        if value is not None or (context is None and "overwrite" not in options):
            value = as_value(value)
        request.op = PUT
        request.fields = (key, value, context, id or self._core.random.randbytes(ID_SIZE))
        request.options = options
        request.timed = True
        request.result = result
        exchange = self.exchange(request, key)
        exchange.effect = True
        return exchange

    def _writing_all(self, type result, writes, dict options):
        """Begin a write for each key, value and context in *writes*, as `_writing` does."""
        # Each draw is a system call, which would cost a quarter of the client's time for a write.
        cdef bytes ids = self._core.random.randbytes(ID_SIZE * len(writes))
        cdef list exchanges = []
        cdef Py_ssize_t at = 0
        for key, value, context in writes:
            try:
                exchanges.append(self._writing(result, key, value, context, options, ids[at:at + ID_SIZE]))
            except DynafastError as error:
                exchanges.append(error)
            at += ID_SIZE
        return Batch(self._core, exchanges)

    def _writing_items(self, type result, bytes head not None, list rows not None, value, dict options not None):
        """Do as `_writing_all` for deletes or touches of items, but send a page of them in each request.

        *rows* has the name and the context of each item, and no name twice. Their keys begin with *head*.
        """
        cdef list exchanges = []
        cdef list page
        if not takes_pages(self._core):
            return self._writing_all(result, [(head + name, value, context) for name, context in rows], options)
        for start in range(0, len(rows), ITEM_WRITES_MAX_COUNT):
            page = rows[start:start + ITEM_WRITES_MAX_COUNT]
            name, context = page.pop(0)
            own_options = options | {"more": page} if page else options
            exchanges.append(self._writing(result, head + name, value, context, own_options, None))
        return PagedBatch(self._core, exchanges)

    def _changing(self, key, str action, argument, dict options, id=None):
        """Begin a change of an atomic key, or with the action ``get`` a read. *id*: as for `_writing`."""
        cdef Request request = Request.__new__(Request)
        cdef Exchange exchange
        key = as_key(key)
        id = None if action == "get" else id or self._core.random.randbytes(ID_SIZE)
        request.op = CHANGE
        request.fields = (key, action, argument, id)
        request.options = options
        request.timed = True
        request.result = Done
        exchange = self.exchange(request, ATOMIC_PREFIX + key)
        exchange.effect = id is not None
        return exchange

    def reading_for_update(self, key):
        """Begin to read an atomic key that will be written next."""
        cdef Exchange exchange = self._changing(key, "get", None, {})
        cdef Request request = Request.__new__(Request)
        request.op = _GET_FOR_UPDATE
        request.fields = exchange.request.fields[:1]
        request.options = {}
        request.timed = True
        request.result = Done
        if not exchange.request.settles:
            exchange.request.preferred = request
        return exchange

    def reading_range(self, bytes key not None, dict options not None):
        """Begin to read a page of the items of a key. *options* are those of RANGE, and only the node checks them."""
        cdef Request request = Request.__new__(Request)
        request.op = _RANGE
        request.fields = (key,)
        request.options = options
        request.timed = True
        request.result = Done
        return self.exchange(request, item_key(key, b""))

    cdef Exchange exchange(self, Request request, key):
        cdef Exchange exchange = Exchange.__new__(Exchange)
        exchange.take(self._core, request, key if type(key) is bytes else bytes(key))   # a subclass is as good
        exchange.called_at = self._called_at
        exchange.deadline = self._deadline
        exchange.owner = self._owner
        exchange.has_derived_ttl = self.has_derived_ttl
        return exchange

    def _together(self, begin, requests):
        """Begin several requests. *begin* is one of the methods above; *requests* lists the arguments for each."""
        cdef list exchanges = []
        for arguments in requests:
            try:
                exchanges.append(begin(*arguments))
            except DynafastError as error:
                exchanges.append(error)
        return Batch(self._core, exchanges)
