"""Walks through a value of a typed view and its decoded copy, side by side.

The rules that tell a loss from a harmless change are in `dynafast.client.typed.losses`. Only the walk is compiled: in
Python it would cost several times as much as encoding and decoding. It never iterates over an iterator.
"""

cimport cython

from dynafast._ext.recursion cimport Py_EnterRecursiveCall, Py_LeaveRecursiveCall

cdef int CYCLE_DEPTH = 32  # few values are deeper, so the walk begins to watch for cycles only here
# The walk goes no deeper, or it would overflow the C stack. Such a path comes from links that a class adds after
# decoding, for example from each element of a long list to the next. The walk also reaches those elements by the list.
cdef int DEPTH_MAX = 4000
cdef object MISSING = object()

__all__ = ["Comparison", "Rule", "has_mixed_keys"]


@cython.final
cdef class Rule:
    """How to compare a value of one class with a copy of the same or another class.

    Args:
        check: takes both, and returns how the copy has lost data, or None.
        fields: the attributes or keys to compare next, each with its name in the value and in the copy.
        parts: takes both, and returns further parts to compare, each as (key or index, part, its copy).
        by_vars: for the value and the copy, whether to take the fields from ``__dict__``.
    """

    cdef object check, parts
    cdef tuple fields
    cdef bint put_by_vars, read_by_vars

    def __init__(self, check=None, fields=(), parts=None, by_vars=(False, False)):
        self.check, self.fields, self.parts = check, tuple(fields), parts
        self.put_by_vars, self.read_by_vars = by_vars


@cython.final
cdef class Comparison:
    """Compares by the `Rule` that *rule_for* returns for two classes. It keeps the rules of *classes_max* classes."""

    cdef object rule_for
    cdef Py_ssize_t classes_max
    cdef dict rules  # by the class of the value, and then by that of the copy

    def __init__(self, rule_for, classes_max):
        self.rule_for, self.classes_max, self.rules = rule_for, classes_max, {}

    def find_loss(self, put, read):
        """Return the first part of *put* that is lost in *read*, as (path, part, result of the check), or None."""
        return self.compare(put, read, 0, {})

    cdef Rule rule(self, put_class, read_class):
        try:
            return (<dict>self.rules[put_class])[read_class]
        except KeyError:
            if len(self.rules) >= self.classes_max:
                self.rules.clear()
        rule = self.rule_for(put_class, read_class)
        self.rules.setdefault(put_class, {})[read_class] = rule
        return rule

    cdef tuple compare(self, put, read, int depth, dict known):
        """*known* has the results of pairs that may be met again. It keeps these alive, so that their ids stay."""
        cdef tuple loss
        if put is read or _is_kept_scalar(put, read) or depth > DEPTH_MAX:
            return None
        if known and (id(put), id(read)) in known:
            return known[id(put), id(read)][0]
        if depth > CYCLE_DEPTH:
            known[id(put), id(read)] = None, put, read
        if self.is_kept_in_order(put, read, depth + 1, known):
            return None
        loss = self.apply(self.rule(type(put), type(read)), put, read, depth + 1, known)
        if loss is not None:
            known[id(put), id(read)] = loss, put, read
        return loss

    cdef bint is_kept_in_order(self, put, read, int depth, dict known) except -1:
        """Whether both are containers, and each element is kept at its position. If not, their rule decides."""
        cdef Py_ssize_t index
        if isinstance(put, (list, tuple)) and isinstance(read, (list, tuple)) and len(put) == len(read):
            if type(put) is not type(read) and _is_tuple_subclass(put) and _is_tuple_subclass(read):
                return False  # one named tuple may have been taken for another
            for index in range(len(put)):
                if self.compare(put[index], read[index], depth, known) is not None:
                    return False
            return True
        if isinstance(put, dict) and isinstance(read, dict) and len(put) == len(read):
            keys = iter(read)
            for key, part in put.items():
                read_key = next(keys)
                if isinstance(key, str) and key != read_key:
                    return False
                if self.compare(key, read_key, depth, known) or self.compare(part, read[read_key], depth, known):
                    return False
            return True
        return isinstance(put, (set, frozenset)) and isinstance(read, (set, frozenset)) and put == read

    cdef tuple apply(self, Rule rule, put, read, int depth, dict known):
        cdef tuple loss
        if rule.check is not None:
            outcome = rule.check(put, read)
            if outcome is not None:
                return "", put, outcome
        put_fields = put.__dict__ if rule.put_by_vars else put
        read_fields = read.__dict__ if rule.read_by_vars else read
        for put_name, read_name in rule.fields:
            part, copy = _field(put_fields, put_name), _field(read_fields, read_name)
            if part is not MISSING and copy is not MISSING:
                loss = self.compare(part, copy, depth, known)
                if loss is not None:
                    return f".{put_name}{loss[0]}", loss[1], loss[2]
        if rule.parts is not None:
            for key, part, copy in rule.parts(put, read):
                loss = self.compare(part, copy, depth, known)
                if loss is not None:
                    return f"[{key!r}]{loss[0]}", loss[1], loss[2]
        return None


cdef inline bint _is_kept_scalar(put, read) except -1:
    if type(put) is not type(read):
        return type(put) is int and type(read) is float and put == read
    if type(put) is str or type(put) is int:  # JSON has these exactly, so only a validator can have changed them
        return True
    return (type(put) is float or type(put) is bytes) and put == read


cdef inline bint _is_tuple_subclass(value) noexcept:
    return isinstance(value, tuple) and type(value) is not tuple


cdef inline object _field(owner, name):
    return (<dict>owner).get(name, MISSING) if isinstance(owner, dict) else getattr(owner, name, MISSING)


cpdef bint has_mixed_keys(value) except -1:
    """Whether any dict in a value has keys of several classes, such as 1 and "1". Raises RecursionError."""
    if not isinstance(value, (dict, list, tuple)):
        return False
    Py_EnterRecursiveCall(" while checking the keys of a value")
    try:
        return _container_has_mixed_keys(value)
    finally:
        Py_LeaveRecursiveCall()


cdef bint _container_has_mixed_keys(value) except -1:
    if isinstance(value, dict):
        previous = None
        for key, part in value.items():
            if (previous is not None and type(key) is not previous) or has_mixed_keys(part):
                return True
            previous = type(key)
    else:
        for part in value:
            if has_mixed_keys(part):
                return True
    return False
