# Part of agreement.pyx: what an `Agreement` keeps from one attempt to the next.

from dynafast._ext.data.change cimport READ
from dynafast._ext.wire.connection cimport LARGE

cdef enum PromiseStatus:
    ABSENT = 0                      # the next attempt must begin with PREPARE
    HELD = 1                        # it may propose over `Promise.register`
    SHED = 2                        # likewise, but that state is large, and only this node's record has it


@cython.final
cdef class Promise:
    """What a majority has promised to this node, and the key's last state under that promise."""

    cdef PromiseStatus status
    cdef uint64_t ballot            # of the last PREPARE or ACCEPT
    cdef uint64_t epoch             # the GC epoch under which it was given
    cdef Register register          # while HELD: the state that is being accepted, or the last one
    cdef uint64_t state_ballot      # the ballot of that state: `ballot`, or an earlier one after a read for update

    cdef int hold(self, Register register, uint64_t state_ballot) except -1:
        self.status, self.register, self.state_ballot = HELD, register, state_ballot
        return 0

    cdef int drop(self) except -1:
        self.status, self.register = ABSENT, None
        return 0

    cdef int shed(self) except -1:
        """Free a large state while nobody changes the key."""
        if self.status == HELD and self.register.value is not None and len(self.register.value) >= LARGE:
            self.status, self.register = SHED, None
        return 0

    cdef int recall(self, RequestTable table, bytes object_key) except -1:
        """Take a shed state back. The promise is lost if the record has changed since, or has left the cache."""
        cdef Local local
        cdef Record own = None
        self.drop()
        with suppress(StoreError):
            own = table.peek(object_key, &local)
            if own is not None and self.matches(own):
                self.hold(register_of(own), self.state_ballot)
        return 0

    cdef int drop_if_superseded(self, RequestTable table, bytes object_key) except -1:
        """Forget the promise if this node's record shows that another leader has made a change since, and is done."""
        cdef Local local
        cdef Record own
        try:
            own = table.peek_staged(object_key, &local, borrow=True)
        except StoreError:
            return 0
        if own is not None and accepted(own) > self.ballot and is_decided(own):
            self.drop()
        return 0

    cdef bint allows_step(self, RequestTable table) noexcept:
        """Whether it allows another proposal: no GC has begun since, and its ballots are not used up."""
        return self.epoch == table.replica.epoch and (self.ballot + 1) % STEPS != 0

    cdef bint matches(self, Record own) noexcept:
        """Whether a record has the last state, and no promise to another node."""
        return accepted(own) == self.state_ballot and promised(own) == promise_of(self.ballot)


@cython.final
@cython.freelist(256)
cdef class Queue:
    """The `ChangeRequest`s of one key, in the order of their arrival."""

    cdef list batch                 # those whose changes are in the current proposal
    cdef list waiting               # the others

    def __cinit__(self):
        self.batch, self.waiting = [], []

    cdef int rewind(self) except -1:
        """Put the batch of a failed attempt back in front, and drop the first requests if they have timed out."""
        if self.batch:
            self.waiting = self.take_all()
        while self.waiting and (<ChangeRequest>self.waiting[0]).over:
            del self.waiting[0]
        return 0

    cdef list next_batch(self, Py_ssize_t changes):
        """Choose the requests of the next proposal: so many *changes* at most, and the reads among them."""
        cdef ChangeRequest request
        cdef Py_ssize_t taken = 0
        for request in self.waiting:
            if not request.over:
                changes -= request.change.name != 0 or request.change.settles
                if changes < 0 or len(self.batch) == BATCH_MAX:
                    reached("batch-is-limited")
                    break
                self.batch.append(request)
            taken += 1
        del self.waiting[:taken]
        return self.batch

    cdef bint has_only_reads(self) except -1:
        cdef ChangeRequest request
        cdef Change change
        for request in self.waiting:
            change = request.change
            if change.name or change.settles or (change.action != READ and change.argument is None):  # see `settle`
                return False
        return True

    cdef list take_relayable(self):
        """Remove and return the waiting requests that may go to another node."""
        cdef ChangeRequest request
        cdef list taken = [request for request in self.waiting if request.may_follow and not request.over]
        if taken:
            self.waiting = [request for request in self.waiting if not request.may_follow]
        return taken

    cdef list take_batch(self):
        taken, self.batch = self.batch, []
        return taken

    cdef list take_all(self):
        taken, self.batch, self.waiting = self.batch + self.waiting, [], []
        return taken


# All idle agreements share this queue, which stays empty. A node keeps thousands of them, and their own queues and
# lists would set off Python's garbage collector again and again.
cdef Queue _NO_REQUESTS = Queue.__new__(Queue)
