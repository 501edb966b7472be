"""Checks a request against botocore's model of the service. `dynafast.dynamodb.requests.shapes` words the faults."""

__all__ = ["FAULTS_MAX", "Shape"]

FAULTS_MAX = 10


cdef class Shape:
    """What the model demands of one JSON value.

    Args:
        model: its entry in the model.
        types: the types that it may have.
        pattern: a compiled regular expression, or None.
        members: of a structure: their shapes by name. None accepts anything.
        inner: of a list or a map: the shape of its values, or None.
        further: returns further faults, or is None.
        wrong_type: makes the error for a value of another type, given the name of the expected one.
    """

    cdef str kind
    cdef tuple types
    cdef object low, high, enum, pattern, further, wrong_type
    cdef dict members
    cdef list required
    cdef Shape inner

    def __init__(
        self, dict model, tuple types, pattern, dict members or None, Shape inner or None, further, wrong_type
    ):
        self.kind, self.required = model["type"], model.get("required", [])
        self.low, self.high, self.enum = model.get("min"), model.get("max"), model.get("enum")
        self.types, self.pattern, self.members, self.inner, self.further = types, pattern, members, inner, further
        self.wrong_type = wrong_type

    cpdef list faults(self, value):
        """Return the faults as ``(value, constraint, is_bound, path)``, or None. Null members are removed.

        Raises:
            SerializationError: something has the wrong JSON type.
        """
        cdef list found = []
        if type(value) not in self.types and not (self.kind == "map" and isinstance(value, dict)):
            raise self.wrong_type(value, self.kind.capitalize())
        if self.pattern is not None and not self.pattern.fullmatch(value):
            found.append((value, f"satisfy regular expression pattern: {self.pattern.pattern}", True, ()))
        if self.low is not None or self.high is not None:
            measure, amount = ("value", value) if isinstance(value, (int, float)) else ("length", len(value))
            if self.low is not None and amount < self.low:
                found.append((value, f"have {measure} greater than or equal to {self.low}", True, ()))
            if self.high is not None and amount > self.high:
                found.append((value, f"have {measure} less than or equal to {self.high}", True, ()))
        if self.enum and value not in self.enum:
            found.append((value, f"satisfy enum value set: [{', '.join(self.enum)}]", False, ()))
        if found:
            return found
        if self.further is not None:
            found = self.further(value)
        elif self.kind == "structure":
            self.check_members(value, found)
        elif self.inner is not None:
            for step, entry in value.items() if type(value) is dict else enumerate(value, 1):
                if (faults := self.inner.faults(entry)) is not None:
                    _add(found, faults, (str(step), "member"))
                    if len(found) >= FAULTS_MAX:
                        return found[:FAULTS_MAX]
        return found or None

    cdef int check_members(self, dict value, list found) except -1:
        cdef Shape shape
        cdef list nulls = []
        for name, member in value.items():
            shape = self.members.get(name)
            if member is None:
                nulls.append(name)
            elif shape is not None and (faults := shape.faults(member)) is not None:
                _add(found, faults, (name,))
        for name in nulls:
            del value[name]
        for name in self.required:
            if name not in value:
                found.append((None, "not be null", False, (name,)))
        return 0


cdef int _add(list found, list faults, tuple steps) except -1:
    """Add the faults of a part, as they are seen from further out."""
    for value, constraint, is_bound, path in faults:
        found.append((value, constraint, is_bound, steps + path))
    return 0
