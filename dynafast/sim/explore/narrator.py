"""Describes the steps of a trial for somebody who debugs it. Unlike the oracle, it looks into messages and records."""

from collections.abc import Iterator
from typing import Any

from dynafast._ext.clock import from_ms
from dynafast._ext.codec import FrameReader
from dynafast._ext.data.record import Record, name_of
from dynafast.protocol import Op
from dynafast.sim.explore.calls import Scene
from dynafast.sim.explore.schedule import Step
from dynafast.sim.machines.world import EPOCH_MS, MS

INDENT = " " * 22


class Narrator:
    """Names writes after their clients, and shows timestamps as milliseconds since the trial began, plus a counter."""

    def __init__(self, scene: Scene, object_key: bytes) -> None:
        self._scene, self._object_key = scene, object_key
        self._start_ns = scene.cluster.now_ns
        self._actors: dict[int, str] = {}
        self._records: dict[int, str] = {}  # as last described, by node

    def step(self, step: Step) -> str:
        """Describe a step that is about to be taken."""
        cluster = self._scene.cluster
        wire = cluster.busy.get(str(step))
        delivered = "" if wire is None else self._bytes(wire.queue[0])
        return f"{(cluster.now_ns - self._start_ns) / MS:9.2f} ms  {step!s:7} {delivered}".rstrip()

    def changes(self) -> Iterator[str]:
        """Describe the records that have changed since the last call."""
        for node, machine in enumerate(self._scene.cluster.machines):
            text = self.record(machine.record(self._object_key))
            if text != self._records.get(node, "nothing"):
                self._records[node] = text
                yield f"{INDENT}node {node} has {text}"

    def record(self, record: Record) -> str:
        """Describe a record: each version with its dot, marks and the writes that it replaced, and then the context."""
        if not record.context:
            return "nothing"
        if self._scene.setup.atomic:
            return "ballots " + " ".join(self._number(counter) for _, counter, _ in record.context)
        parts = []
        for version, marks, replaced in zip(record.versions, record.marks, record.replaced, strict=True):
            actor, counter, time, id, value = version
            parts.append(
                f"{self._write(id, value)}{' deleted' if value is None else ''} dot={self._number(actor)}:{counter}"
                f" time={self._number(time)} marks={'/'.join(map(self._number, marks))}"
                f" replaced={','.join(map(self._number, replaced)) or '-'}"
            )
        context = " ".join(f"{self._number(actor)}:{counter}" for actor, counter, _ in record.context)
        return "; ".join([*parts, f"context {context}"])

    def _write(self, id: bytes, value: bytes | None) -> str:
        write = self._scene.writes.get(id) or self._scene.writes.get(value)
        return self._number(name_of(id)) if write is None else write.name

    def _number(self, number: int) -> str:
        """Shorten a number that is a timestamp, the name of a write, or an actor."""
        if number < 1 << 40:
            return str(number)
        ms, counter = divmod(number - from_ms(EPOCH_MS + self._start_ns // MS), from_ms(1))
        if abs(ms) < 1 << 32:
            return f"{ms}+{counter}" if counter else str(ms)
        for id, write in self._scene.writes.items():
            if isinstance(id, bytes) and len(id) == 16 and name_of(id) == number:
                return write.name
        return self._actors.setdefault(number, f"x{len(self._actors)}")

    def _bytes(self, data: bytes) -> str:
        if data[:1] in b"*+-:$" and data.endswith(b"\r\n"):
            return " ".join(word for word in data.decode().split() if word[0] not in "*$")
        return ", ".join(map(self._message, FrameReader().feed(data)))

    def _message(self, message: list[Any]) -> str:
        words = [Op(message[0]).name]
        if message[0] == Op.FOUND:
            words.append("{" + " ".join(self._write(row[3], row[4]) for row in message[2]) + "}")
        for part in message[2:]:
            if isinstance(part, str):
                words.append(part)
            elif isinstance(part, dict):
                options = {name: value for name, value in part.items() if isinstance(value, int) and name != "timeout"}
                words += [name if value is True else f"{name}={self._number(value)}" for name, value in options.items()]
        return " ".join(words)
