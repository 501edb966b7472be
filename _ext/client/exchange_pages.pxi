# Part of exchange.pyx. A PUT with the option ``more`` deletes or touches a page of items.
#
# The page is retried and hedged as one put. Its response has the usual response for each item. An item that has failed
# then continues in an exchange of its own, with the write id and the timestamp of the page. So it ends as it would have
# if it had been sent alone, except that its first retry needs no pause.

from libc.stdint cimport uint64_t

from dynafast._ext.client.messages cimport read_decoded, read_receipted
from dynafast._ext.codec cimport ARRAY, Cursor, FrameSplitter, decode_item, read_expect, read_uint
from dynafast._ext.keys cimport item_start
from dynafast._ext.probes cimport reached

cdef enum:
    PAGES_REVISION = 2              # nodes of release 0.6.0 have a lower revision, and do not know the option


cdef bint takes_pages(Core core) except -1:
    """Whether the nodes know the option ``more``, as far as this client is connected to them."""
    cdef Link link
    for link in core.links.values():
        if link.state == OPEN and link.revision < PAGES_REVISION:
            return False
    return True


@cython.final
cdef class PagedBatch(Batch):
    """A `Batch` of puts, of which some have the option ``more``. `response` has a place for each of their items."""

    def __init__(self, Core core not None, list exchanges not None):
        cdef Exchange exchange
        cdef list places = []
        self.results = {}
        for exchange in exchanges:
            more = exchange.request.options.get("more", ())
            if more:
                self.results[len(places)] = exchange.request.result
                exchange.request.result = Done
            places += [exchange] + [None] * len(more)
        Batch.__init__(self, core, places)
        self.left = len(places)

    cdef bint proceed(self) except -1:
        self.has_new_exchange = False
        if Batch.proceed(self):
            return True
        # The exchange of an item may have taken a place that the batch had passed already.
        return self.has_new_exchange and self.proceed()

    cdef int end(self, Py_ssize_t i, response) except -1:
        if i not in self.results:
            return Batch.end(self, i, response)
        outcomes = _outcomes_of_page(self.exchanges[i], self.results[i], response)
        del self.results[i]
        for outcome in outcomes:
            if type(outcome) is Exchange:
                self.exchanges[i] = outcome
                self.has_new_exchange = True
            else:
                Batch.end(self, i, outcome)
            i += 1
        return 0


cdef list _outcomes_of_page(Exchange page, type result, response):
    """Return for each item its result, its error, or the exchange in which it continues."""
    cdef Py_ssize_t i, count = 1 + len(page.request.options["more"])
    cdef uint64_t told = 0
    cdef list outcomes
    if not isinstance(response, Done):
        # That is how a node of release 0.6.0 refuses the option.
        if isinstance(page.failure, RequestError) and page.failure.code == "bad-request":
            return [_single(page, result, i, None) for i in range(count)]
        return [response] * count
    outcomes = _read_page(response, result, count)
    for i in range(count):
        outcome = outcomes[i]
        try:
            if isinstance(outcome, Written):
                told = max(told, (<Written>outcome).told)
                page.core.ring_stale |= (<Written>outcome).is_forwarded()
                if _was_repeated(page):
                    _check_stamp(page, outcome)
            else:
                outcomes[i] = _single(page, result, i, outcome)
        except DynafastError as error:
            outcomes[i] = error
    page.core.hear(told, page.address)
    return outcomes


cdef bint _is_beyond_page(error) except -1:
    """Whether a node has left an item alone only because those before it were large. It is not to blame for that."""
    return isinstance(error, OverloadedError) and error.details.get("retry_after_ms") == 0


cdef list _read_page(Done response, type result, Py_ssize_t count):
    """Return the *result* or the RequestError of each item, in their order. Raises PeerProtocolError."""
    cdef Request single = Request(PUT, result=result)
    cdef FrameSplitter frames = FrameSplitter()
    cdef list outcomes = [None] * count
    cdef Cursor body, c
    cdef uint64_t fields, op, index
    if type(response.result) is not bytes:
        raise PeerProtocolError("the response to a page of writes must be a byte string")
    frames.begin(<bytes>response.result, len(<bytes>response.result))
    while frames.next(&body):
        c = body
        if not (read_expect(&c, ARRAY, &fields) and read_uint(&c, &op) and read_uint(&c, &index)):
            raise PeerProtocolError("the response for an item must be [op, index, ...]")
        if index >= <uint64_t>count:
            raise PeerProtocolError(f"a page of {count} writes has no item {index}")
        outcome = read_receipted(&c, op, fields, single)
        try:
            if outcome is None:
                outcome = read_decoded(decode_item(body.at, body.end - body.at), single)
        except ValueError as error:
            raise PeerProtocolError(f"the response for an item is malformed: {error}") from None
        outcomes[index] = outcome
    for outcome in outcomes:
        if not isinstance(outcome, Written) and not isinstance(outcome, RequestError):
            raise PeerProtocolError("the response to a page of writes must have WRITTEN or ERROR for each item")
    return outcomes


cdef Exchange _single(Exchange page, type result, Py_ssize_t index, error):
    """Return the exchange in which an item continues. Raise if no further try could end otherwise.

    *error* is the response for that item, or None if the node has refused the page as such.
    """
    cdef Exchange single = Exchange.__new__(Exchange)
    cdef dict options = dict(page.request.options)
    cdef list more = options.pop("more")
    cdef Request request
    key, value, context, write_id = page.request.fields
    if index:
        name, context = more[index - 1]
        key = key[:item_start(key)] + name
    request = Request(PUT, (key, value, context, write_id), options, timed=True, result=result)
    request.first_sent = page.request.first_sent
    request.rank = page.request.rank
    single.take(page.core, request, key)
    single.effect = True
    single.deadline = page.deadline
    single.owner = page.owner
    single.called_at = page.called_at
    single.first_asked_at = page.first_asked_at
    single.has_derived_ttl = page.has_derived_ttl
    single.may_degrade = page.may_degrade
    if _was_repeated(page):
        # A refusal of this copy says nothing about the other one. Only a further retry can tell the outcome.
        reached("item-of-repeated-page-is-retried")
        single.failure = page.unknown or RequestTimeoutError("another node has not responded to a copy of the write")
        single.lose_track()
    elif error is not None and not _is_beyond_page(error):
        reached("item-continues-alone")
        single.address = page.address
        single.choice.tried.append(page.address)
        single.refuse(error)
        single.address = None
    return single
