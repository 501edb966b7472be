# Part of connection.pyx: the handshake, which gives a connection its role. The node checks what a HELLO says.

from dynafast.errors import RequestError

from dynafast._ext.codec cimport decode_item, load_be

cdef enum:
    HELLO_MAX = 16 * 1024


cdef bint _hello_is_too_long(Buffer received, const uint8_t *data, Py_ssize_t size) noexcept:
    """Whether the first frame, which begins with *received* and continues with *data*, is too long for a HELLO.

    The caller is not authenticated yet, and must not make the node keep or parse much.
    """
    cdef uint8_t[4] head
    cdef Py_ssize_t i
    if received.size + size < 4:
        return False
    for i in range(4):
        head[i] = received.data[i] if i < received.size else data[i - received.size]
    return load_be(head, 4) > HELLO_MAX


cdef bint _handshake(Connection conn, Cursor *body, uint64_t op, Problem *why) except -1:
    """Handle the first message of the other side. A refusal sends a typed error and closes the connection."""
    try:
        message = decode_item(body.at, body.end - body.at)
    except ValueError:
        return False
    fields = message[2] if op == HELLO and len(message) == 3 and isinstance(message[2], dict) else None
    if fields is None and conn.role_code == NEW:
        return _bad(why, b"the first frame must be a HELLO: [0, 0, map]")
    try:
        if conn.role_code == NEW:
            _accept_hello(conn, fields)
        elif fields is not None:
            conn.role_code = LINK
            conn.node.linked(conn, fields)
        else:
            if op == ERROR and len(message) == 5:
                conn.node.refused(conn, str(message[2]), str(message[3]), message[4])
            else:
                conn.node.refused(conn, "bad-request", "the response to a HELLO must be a HELLO or an ERROR", None)
            conn.close()
    except RequestError as error:
        conn.refuse(0, error.code, str(error), error.details)
        conn.close()
    return True


cdef int _accept_hello(Connection conn, dict fields) except -1:
    response = conn.node.hello(conn, fields)
    if fields["role"] == "client":
        conn.role_code = CLIENT
    else:
        conn.role_code = JOINER if fields.get("cluster") is None else PEER
    conn.request(HELLO, 0, [response])
    return 0
