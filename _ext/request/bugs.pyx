"""Wrong ways to make a record, for the bugs that the simulator injects. A node never calls these."""

from libc.stdint cimport uint64_t

from dynafast._ext.data.record cimport Record


def _entry_time(entry):
    return entry[2]


cdef Record newest_only(Record record):
    """An injected bug: a merge in which the last writer wins."""
    versions = sorted(record.versions, key=_entry_time, reverse=True)
    return Record(record.context, versions[:1])


cdef Record by_dots(Record one, Record two):
    """An injected bug: a merge that does not recognise a write under another dot."""
    seen = [{actor: counter for actor, counter, _ in record.context} for record in (one, two)]
    versions = {version[:2]: version for version in one.versions + two.versions}
    for record, other, covers in ((one, two, seen[1]), (two, one, seen[0])):
        there = {version[:2] for version in other.versions}
        for version in record.versions:
            if covers.get(version[0], 0) >= version[1] and version[:2] not in there:
                versions.pop(version[:2], None)
    return Record(one.merged(two).context, versions.values())


cdef Record version_alone(Record record, uint64_t actor, uint64_t counter):
    """An injected bug: the new version alone, with a context of its own."""
    versions = [version for version in record.versions if version[0] == actor and version[1] == counter]
    return Record([(actor, counter, versions[0][2] if versions else 0)], versions)


cdef Record trimmed(Record record):
    """An injected bug: a context that is truncated without an agreement."""
    live = {version[0] for version in record.versions}
    entries = sorted(record.context, key=_entry_time, reverse=True)
    return Record([entry for i, entry in enumerate(entries) if i < 3 or entry[0] in live], record.versions)
