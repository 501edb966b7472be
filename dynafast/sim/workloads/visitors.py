"""Visitors of a web site, whose pages run the rules of `dynafast.sessions`: a logout is final, and no session is lost.

Each visitor has a few tabs, which request pages at the same time and share one cookie. With regions, the tabs
use different regions, so that a page can overtake the previous one.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from random import Random

from dynafast.client.calls import Call, Defaults
from dynafast.errors import DynafastError
from dynafast.sessions.ids import original_id
from dynafast.sessions.records import Steps
from dynafast.sessions.rules import Rules, Session, State
from dynafast.sim.checks import excuses
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.markers import check_marker
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.world import MS
from dynafast.sim.workloads.programs import Begin, Program, Script, Sleep, Task

TABS = 2
LIFETIME_MS = 86_400_000
TTLS_MS = (LIFETIME_MS // 4, LIFETIME_MS // 2)  # sessions expire only if hours are skipped, or clocks leap
PAUSE_NS = 2000 * MS  # between two pages of a tab, at most
DROPPED_SHARE = 0.5  # of the responses to repeated logins, which leaves logins with several ids
PAGES = ("change", "change", "renew", "renew", "log in", "log in again", "log out")


@dataclass(slots=True)
class Visitor:
    """What the pages of one visitor have done.

    Attributes:
        data: all that they have tried to save.
        saved: the ids under which a save was acknowledged, each with the time at which its first page began.
        ending: the ids for which a logout or a change of id has begun.
        ended: those for which it was acknowledged.
        logins: for each id that a login has made, the first id of that login.
        leaving: the logins for which a logout has begun, or a new login while an outage was hiding them.
        left: the logins whose logout was acknowledged.
        copies: for each id that a repeated login has made, the old one. That lasts until the new one is used.
        deadlines_ms: until when a page could renew the session of each saved id.
    """

    name: str
    cookie: str | None = None
    data: set[bytes] = field(default_factory=set)
    saved: dict[str | None, int] = field(default_factory=dict)
    ending: set[str | None] = field(default_factory=set)
    ended: set[str | None] = field(default_factory=set)
    logins: dict[str | None, str | None] = field(default_factory=dict)
    leaving: set[str | None] = field(default_factory=set)
    left: set[str | None] = field(default_factory=set)
    copies: dict[str | None, str | None] = field(default_factory=dict)
    deadlines_ms: dict[str | None, int] = field(default_factory=dict)

    def logged_out_by(self, id: str | None) -> set[str | None]:
        """Return the ids that a logout with *id* must end: that one, and those from which it was copied."""
        found = {id}
        while id in self.copies:
            id = self.copies[id]
            found.add(id)
        return found

    def logins_of(self, session: Session) -> set[str | None]:
        """Return the login of a session, or of the one that it stands in for."""
        ids = {session.id, session.id and original_id(session.id)}
        return {self.logins[id] for id in ids if id in self.logins}

    def must_be_over(self, id: str) -> bool:
        """Whether an id must name no session. A logout ends all ids of its login, also those that are made later."""
        return id in self.ended or self.logins.get(id) in self.left

    def must_keep(self, id: str) -> bool:
        """Whether an id must still name a session. That of a stand-in need not, since it yields to its original."""
        if id not in self.saved or id in self.ending or original_id(id):
            return False
        return self.logins.get(id) not in self.leaving


class Visitors:
    """So many visitors. Each has a web server of its own in each region, which uses ``degrade=True``."""

    def __init__(self, sim: SimulatedCluster, count: int) -> None:
        self._sim = sim
        self._visitors = [Visitor(f"visitor{number}") for number in range(count)]
        self.tasks: list[Task] = []
        for visitor in self._visitors:
            rng = sim.world.random(visitor.name)
            self.tasks += [server.spawn(self._browse(server, visitor, rng)) for server in self._servers(visitor)]

    def _servers(self, visitor: Visitor) -> list[Program]:
        """Return the web server of each tab."""
        sim = self._sim
        start = partial(Program, sim, timeout_ms=sim.options.habits.timeout_ms)
        regions = sorted({host.region for host in sim.hosts})
        if len(regions) == 1:
            return [start(visitor.name)] * TABS
        return [start(f"{visitor.name} in {region}", region=region) for region in regions]

    def check(self) -> None:
        """Load every session from the converged cluster."""
        for visitor in self._visitors:
            server = Program(self._sim, f"last {visitor.name}")
            for id in sorted(filter(None, visitor.saved.keys() | visitor.ended)):
                session = server.call(_running(partial(Rules.load, id=id)))
                saved_ns = visitor.saved.get(id, 0)
                has_returned = visitor.must_be_over(id) and session.data is not None
                if has_returned and not excuses.granted(excuses.for_expired_marker(self._sim, saved_ns)):
                    raise ViolationError("logout-holds", f"the ended session {id} has {session.data!r}")
                if has_returned or excuses.granted(excuses.for_expired_session(self._sim, saved_ns, min(TTLS_MS))):
                    continue
                if id in visitor.ended and self._sim.options.first_regions:
                    # The first load may only just have stored the marker.
                    session = server.call(_running(partial(Rules.load, id=id)))
                    check_marker(session, visitor.deadlines_ms.get(id, 0))
                if visitor.must_keep(id) and session.data not in visitor.data:
                    raise ViolationError("session-kept", f"the session {id} has {session.data!r}")
            server.stop()

    def _browse(self, server: Program, visitor: Visitor, rng: Random) -> Script[None]:
        while self._sim.may_continue():
            yield Sleep(rng.randrange(1, PAUSE_NS))
            if not self._sim.is_lull:
                with suppress(DynafastError):
                    yield from self._page(server, visitor, rng)

    def _page(self, server: Program, visitor: Visitor, rng: Random) -> Script[None]:
        page, ttl_ms = rng.choice(PAGES), rng.choice(TTLS_MS)
        data = b"%s-%d" % (visitor.name.encode(), len(visitor.data))
        visitor.data.add(data)
        began_ns = self._sim.world.now
        loaded: Session = yield from server.calling(_running(lambda rules: rules.load(visitor.cookie)))
        yield Sleep(rng.randrange(1, PAUSE_NS // 2))
        if page in ("log in", "log in again", "log out"):
            visitor.ending |= {loaded.id, loaded.id and original_id(loaded.id)}
            if page == "log out" or loaded.in_doubt:
                visitor.leaving |= visitor.logins_of(loaded)
        if page == "log out":
            yield from server.calling(_running(lambda rules: rules.end(loaded)))
            visitor.ended |= visitor.logged_out_by(loaded.id)
            if loaded.state not in (State.MISSING, State.ENDED):
                visitor.left |= visitor.logins_of(loaded)
            visitor.cookie = None
            return
        if page in ("log in", "log in again"):
            rotate = partial(Rules.rotate, session=loaded, data=data, ttl_ms=ttl_ms, repeated=page == "log in again")
            saved = yield from server.calling(_running(rotate))
            if page == "log in":
                visitor.ended.add(loaded.id)
            else:
                visitor.copies[saved.id] = loaded.id
            continues = loaded.state is State.LIVE and loaded.id in visitor.logins
            visitor.logins[saved.id] = visitor.logins[loaded.id] if continues else saved.id
        else:
            data = data if page == "change" else loaded.data or data
            saved = yield from server.calling(_running(lambda rules: rules.save(loaded, data, ttl_ms, anonymous=True)))
        visitor.saved.setdefault(saved.id, began_ns)
        if saved._save is not None:
            visitor.deadlines_ms[saved.id] = saved._save.deadline_ms
        if page != "log in again" or rng.random() >= DROPPED_SHARE:
            visitor.cookie = saved.id


def _running(operation: Callable[[Rules], Steps[Session]]) -> Begin:
    def begin(call: Call) -> Steps[Session]:
        return operation(Rules(call.tuned(None, Defaults(degrade=True)), "session/", LIFETIME_MS))

    return begin
