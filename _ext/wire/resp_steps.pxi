# Part of resp.pyx: runs the commands that the node has written as generators (`dynafast.core.redis.steps`).


@cython.final
cdef class Procedure(Composite):
    """A generator and its present step: a list of requests for keys, or one request to the node."""

    cdef object steps               # the generator
    cdef object keys                # on which later commands must wait
    cdef bint apart                 # all later commands must wait
    cdef bint single                # the present step is a request to the node
    cdef bint known                 # some step was, so the node is told when the command ends
    cdef object responses           # of the present step: a list, or with `single` the one response
    cdef bint sending               # the requests of the present step are being sent
    cdef list parts                 # the present step, unless it is `single`
    cdef Py_ssize_t words_size      # see `RespConnection`


cdef int _begin_procedure(RespConnection conn) except -1:
    """Begin the present command if it has steps. Return a `Progress`."""
    cdef Procedure procedure = conn.delayed
    cdef Py_ssize_t i
    if procedure is None:                   # else it was planned before, and had to wait
        try:
            plan = conn.node.plan(conn, _words(conn))
        except _REFUSALS as error:
            return conn._reject(_refusal(error))
        if plan is None:
            return NOT_MINE
        procedure = Procedure.__new__(Procedure)
        procedure.steps, procedure.keys, procedure.apart = plan
    conn.delayed = procedure
    if procedure.apart and conn.head != conn.tail:
        return MUST_WAIT
    for key in procedure.keys:
        if _must_wait(conn, key, reads=False):
            return MUST_WAIT
    conn.delayed = None
    procedure.slot = _take_slot(conn, STEPS)
    _keep(conn, procedure.slot, procedure)
    for key in procedure.keys:
        _mark(conn, key, HOLDS_ALL)
    conn.barred = procedure.apart
    for i in range(conn.reader.count):
        procedure.words_size += WORD_OVERHEAD + conn.reader.args[i].size
    conn.words_size += procedure.words_size
    _advance(conn, procedure)
    return HANDLED


cdef int _advance(RespConnection conn, Procedure procedure) except -1:
    """Do one step after the other, until one has to wait for responses or the command ends."""
    reply = None
    procedure.sending = True
    try:
        while not procedure.left and procedure.error is None:
            _send_step(conn, procedure, procedure.steps.send(procedure.responses))
        if procedure.left:
            procedure.sending = False
            return 0
        procedure.steps.close()
    except StopIteration as over:
        reply = over.value
    except _REFUSALS as error:
        procedure.error = _refusal(error)
    for key in procedure.keys:
        _unmark(conn, _bucket(key))
    if procedure.apart:
        conn.barred = False
    conn.words_size -= procedure.words_size
    if procedure.error is None:
        _finish(conn, procedure.slot, reply)
    else:
        _finish_line(conn, procedure.slot, procedure.error)
    if procedure.known:
        conn.node.ended(conn, procedure.slot, procedure.error)
    return 0


cdef int _send_step(RespConnection conn, Procedure procedure, object step) except -1:
    cdef KeyRequest request
    cdef Py_ssize_t i
    procedure.writing = False
    procedure.single = not isinstance(step, list)
    if procedure.single:
        procedure.known = True
        procedure.requests, procedure.left = [None], 1
        conn.begin_request()
        conn.node.step(conn, procedure.slot, step)
        return 0
    procedure.parts = step
    procedure.left = len(step)
    procedure.requests, procedure.responses = [None] * procedure.left, [None] * procedure.left
    for i, part in enumerate(step):
        atomic = part.atomic
        request = _request(part.key, part.commands, conn.atomic if atomic is None else atomic, part.reads)
        request.version = part.version
        procedure.requests[i] = request
        procedure.writing = procedure.writing or (request.atomic and not request.reads)
        _send(conn, procedure.slot | <uint64_t>i << INDEX_SHIFT, request)
    return 0


cdef int _on_step_response(RespConnection conn, uint64_t id, object response) except -1:
    cdef Procedure procedure = conn.objects[id & SLOT_MASK]
    if procedure.single:
        procedure.responses = response
    else:
        keep = procedure.parts[id >> INDEX_SHIFT].keep
        if keep is not None and response is not None:
            response = keep(response[0]), response[1]
        procedure.responses[id >> INDEX_SHIFT] = response
    procedure.left -= 1
    return 0 if procedure.left or procedure.sending else _advance(conn, procedure)


cdef int _on_conflict(RespConnection conn, uint64_t id) except -1:
    """The key has another version than a step has named."""
    return _on_step_response(conn, id, None)
