# Part of agreement.pyx: what an `Agreement` keeps from one attempt to the next.

cdef enum PromiseStatus:
    ABSENT = 0                      # the next attempt must begin with PREPARE
    HELD = 1                        # it may propose over `Promise.register`
    SHED = 2                        # likewise, but that state is large, and only this node's record has it


@cython.final
cdef class Promise:
    """What a majority has promised to this node, and the key's last state under that promise."""

    cdef PromiseStatus status
    cdef uint64_t ballot            # of the last PREPARE or ACCEPT
    cdef Register register          # while HELD: the state that is being accepted, or the last one
    cdef uint64_t state_ballot      # the ballot of that state: `ballot`, or an earlier one after a read for update
    cdef bint is_implied            # this attempt has skipped PREPARE, since this node's vote is a majority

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

    cdef bint matches(self, Record own) noexcept:
        """Whether a record has the last state, and no promise to another node."""
        return accepted(own) == self.state_ballot and promised(own) == promise_of(self.ballot)


@cython.final
cdef class Queue:
    """The `ChangeRequest`s of one key, in the order of their arrival."""

    cdef list batch                 # those whose changes are in the current proposal
    cdef list waiting               # the others
    cdef Py_ssize_t early           # how many of these had arrived when PREPARE was sent
    cdef list unsent                # those of the batch that were in no earlier proposal

    def __cinit__(self):
        self.batch, self.waiting = [], []

    cdef int rewind(self) except -1:
        """Put the batch of a failed attempt back in front, and drop the first requests if they have timed out."""
        self.unsent = None
        if self.batch:
            self.waiting = self.take_all()
        while self.waiting and (<ChangeRequest>self.waiting[0]).over:
            del self.waiting[0]
        return 0

    cdef int retract(self) except -1:
        """Note that the current proposal was neither stored nor sent, so it has applied no change."""
        cdef ChangeRequest request
        for request in self.unsent:
            request.tried = False
        return 0

    cdef list next_batch(self):
        """Choose the requests of the next proposal."""
        self.batch, self.waiting = [request for request in self.waiting if not (<ChangeRequest>request).over], []
        if len(self.batch) > BATCH_MAX:
            self.batch, self.waiting = self.batch[:BATCH_MAX], self.batch[BATCH_MAX:]
        self.unsent = [request for request in self.batch if not (<ChangeRequest>request).tried]
        return self.batch

    cdef list take_batch(self):
        taken, self.batch = self.batch, []
        return taken

    cdef list take_all(self):
        taken, self.batch, self.waiting = self.batch + self.waiting, [], []
        return taken


@cython.final
cdef class Contention:
    """What this node knows of other leaders of a key, and how long it waits for them.

    Of several leaders, one that is distant or backs off would lose every race. Meanwhile the winner's changes would
    push the loser's out of `Register.changes`, and leave their outcome unknown. So a node that has just promised to
    a rival lets it finish, and relays new requests to the key's first replica for a while.
    """

    cdef uint64_t highest           # of the ballots that this node has heard of
    cdef int tries                  # failed attempts in a row
    cdef int64_t contested_ns       # until when new requests go to the first replica
    cdef int64_t yielding_ns        # since when this node waits for the ACCEPT of a rival; 0: it does not
    cdef int64_t stale_ns           # since when other nodes have a higher GC epoch; 0: they have not

    cdef void hear(self, uint64_t ballot) noexcept:
        self.highest = max(self.highest, ballot)

    cdef bint yields(self, Record own, int64_t rival_ns, int64_t now_ns) noexcept:
        """Whether to wait for the ACCEPT of the node that has the promise in *own*. It gets *rival_ns* in all."""
        if rival_ns:
            self.contested_ns = now_ns + CONTESTED_MS * <int64_t>1_000_000
            self.yielding_ns = self.yielding_ns or now_ns
            if not is_decided(own) and now_ns < self.yielding_ns + rival_ns:
                return True
        self.yielding_ns = 0
        return False

    cdef int64_t back_off(self, RequestTable table, uint64_t epoch) except -1:
        """Count a failed attempt, and return the pause before the next. *epoch*: the highest that a seat has named."""
        cdef int64_t pause_ns = (table.random64() % (BUCKET_NS << min(self.tries, 4))) if self.tries else 0
        if epoch > table.replica.round:     # this node may yet be asked to agree to that epoch
            self.stale_ns = self.stale_ns or table.now_ns
            if table.now_ns - self.stale_ns >= STALE_WAIT_NS:
                table.node.follow_round(epoch)
            else:
                pause_ns = max(pause_ns, BUCKET_NS)
        self.tries += 1
        return pause_ns
