"""Scenarios of `dynafast.sessions`: a logout is final, and an outage logs nobody out."""

from collections.abc import Callable
from typing import Any, ClassVar

from dynafast._ext.codec import FrameReader
from dynafast._ext.sim.wires import End
from dynafast.client.calls import Call, Defaults
from dynafast.errors import DynafastError
from dynafast.protocol import Op
from dynafast.protocol.limits import VERSIONS_MAX_COUNT
from dynafast.sessions.records import Steps
from dynafast.sessions.rules import Rules, Session, SessionEndedError, State
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS
from dynafast.sim.scenarios.cluster import ScenarioCluster
from dynafast.sim.workloads.programs import Program

HOUR_MS = 3_600_000
# After so long, no request is still in flight.
LONG_MS = 600_000
REFUSED = Session()  # what a `WebServer` returns in place of raising `SessionEndedError`


class WebServer(Program):
    """A program that keeps sessions, with ``degrade=True``."""

    lifetime_ms = HOUR_MS

    def load(self, session: Session) -> Session:
        """Load what the cookie of *session* names."""
        return self._run(lambda rules: rules.load(session.id))

    def save(self, session: Session, data: bytes, ttl_ms: int = HOUR_MS) -> Session:
        """Save a session."""
        return self._run(lambda rules: rules.save(session, data, ttl_ms))

    def log_in(self, data: bytes, session: Session | None = None, ttl_ms: int = HOUR_MS) -> Session:
        """Store *data* under a new id."""
        return self._run(lambda rules: rules.rotate(session or Session(), data, ttl_ms))

    def log_in_again(self, data: bytes, session: Session) -> Session:
        """Store *data* under a new id, as a repeated login does."""
        return self._run(lambda rules: rules.rotate(session, data, HOUR_MS, repeated=True))

    def log_out(self, session: Session) -> Session:
        """End a session."""
        return self._run(lambda rules: rules.end(session))

    def _run(self, operation: Callable[[Rules], Steps[Session]]) -> Session:
        def begin(call: Call) -> Steps[Session]:
            return operation(Rules(call.tuned(None, Defaults(degrade=True)), "session/", self.lifetime_ms))

        try:
            session: Session = self.call(begin)
        except SessionEndedError:
            return REFUSED
        except DynafastError as error:
            raise ViolationError("story", f"a page fails: {error}") from error
        return session


class Shop(ScenarioCluster):
    """Three nodes and two web servers. After `divide`, *near* reaches two nodes, and *far* the third."""

    OPTIONS: ClassVar[dict[str, Any]] = {"nodes": 3}

    def begin(self) -> None:
        """See `ScenarioCluster`."""
        super().begin()
        self.near, self.far = WebServer(self.sim, "near"), WebServer(self.sim, "far")
        for server in (self.near, self.far):
            server.place = server.name

    def divide(self) -> None:
        """Let replication finish, and then partition the network."""
        self.wait(1)
        self.hide(self.near, self.hosts[2:])
        self.hide(self.far, self.hosts[:2])
        self.cut_off(self.hosts[2:])

    def hide(self, server: WebServer, hosts: list[Host]) -> None:
        """Separate a web server from some nodes."""
        for host in hosts:
            self.sim.network.block(server.place, host.name)
            self.sim.network.block(host.name, server.place)

    def expect_data(self, session: Session, data: bytes | None) -> None:
        """Let the cluster heal. Both servers must then show *data* for the cookie of *session*."""
        self.heal()
        for server in (self.near, self.far):
            shown = server.load(session).data
            self.expect(shown == data, f"the session has {data!r}, not {shown!r}")


def session_saved_beyond_its_logout(shop: Shop) -> None:
    """One side logs out. The other keeps saving the session, until after the TTL that it had at the logout."""
    session = shop.near.log_in(b"ada", ttl_ms=40_000)
    shop.divide()
    shop.near.log_out(shop.near.load(session))
    for page in range(3):
        saved = shop.far.save(shop.far.load(session), b"ada, page %d" % page, 40_000)
        shop.expect(saved.id == session.id, "the far side still accepts the session")
        shop.wait(15)
    shop.expect_data(session, None)


def page_across_the_end_of_a_partition(shop: Shop) -> None:
    """A page cannot find a session that was logged out, and saves after the partition has healed. It does not fail."""
    shop.divide()
    session = shop.near.log_in(b"ada")
    shop.near.log_out(session)
    loaded = shop.far.load(session)
    shop.expect(loaded.state is State.UNKNOWN, "the partition hides the logout")
    shop.heal()
    saved = shop.far.save(loaded, b"guest")
    shop.expect(saved is not REFUSED, "the page is served")
    shop.expect_data(saved, None)


def session_renewed_past_its_lifetime(shop: Shop) -> None:
    """A server that allows a longer lifetime renews a session. The first deadline holds, since markers rely on it."""
    shop.near.lifetime_ms = 20_000
    session = shop.near.log_in(b"ada", ttl_ms=10_000)
    shop.far.save(shop.far.load(session), b"ada")
    shop.wait(12)
    shop.expect(shop.near.load(session).data == b"ada", "a renewal extends the session")
    shop.wait(10)
    shop.expect_data(session, None)


def slow_page_beside_a_logout(shop: Shop) -> None:
    """A page has loaded a session before its logout. It can neither save it, nor move its data to a new id."""
    session = shop.near.log_in(b"ada")
    loaded = shop.far.load(session)
    shop.near.log_out(session)
    shop.wait(1)
    for data in (b"ada", b"ada, in French"):
        shop.expect(shop.far.save(loaded, data) is REFUSED, "the late save is refused")
    shop.expect(shop.far.log_in(b"ada", loaded) is REFUSED, "the late change of the id is refused")
    shop.expect_data(session, None)


def slow_pages_beside_a_login(shop: Shop) -> None:
    """Pages that were requested with the id from before a login must not replace the login's cookie."""
    guest = shop.near.save(Session(), b"guest")
    loaded = shop.far.load(guest)
    session = shop.near.log_in(b"ada", guest)
    shop.wait(1)
    for old in (loaded, shop.far.load(guest)):
        shop.expect(shop.far.save(old, b"guest, page 2") is REFUSED, "the late save is refused")
    shop.wait(10)
    shop.expect_data(shop.far.save(shop.far.load(guest), b"guest"), b"guest")  # the login's response never arrived
    shop.expect_data(session, b"ada")


def session_renewed_beside_a_change(shop: Shop) -> None:
    """One side changes a session, and the other renews the old data later. The change wins."""
    session = shop.near.log_in(b"ada")
    shop.divide()
    shop.near.save(shop.near.load(session), b"ada, in French")
    shop.wait(1)
    shop.far.save(shop.far.load(session), b"ada", HOUR_MS // 2)  # with another TTL, it writes a new version
    shop.expect_data(session, b"ada, in French")


def session_renewed_beside_a_shorter_expiry(shop: Shop) -> None:
    """One side drops a privilege and shortens the expiry. The other side's renewal does not outlive that change."""
    session = shop.near.log_in(b"ada, admin", ttl_ms=600_000)
    shop.divide()
    shop.near.save(shop.near.load(session), b"ada", 5000)
    shop.far.save(shop.far.load(session), b"ada, admin", 600_000)
    shop.wait(10)
    shop.expect_data(session, None)


def session_changed_beside_a_shorter_expiry(shop: Shop) -> None:
    """Two pages change a session. The later change expires first, and does not uncover the earlier one."""
    session = shop.near.log_in(b"ada, admin")
    shop.near.save(session, b"ada, admin, in French")
    shop.wait(1)
    shop.near.load(session)
    shop.near.save(session, b"ada", 5000)
    shop.wait(10)
    shop.expect_data(session, None)


def logout_beside_a_new_id(shop: Shop) -> None:
    """A logout still has the old cookie when other pages have changed the id twice. It ends the newest session."""
    session = shop.near.log_in(b"ada")
    newest = shop.near.log_in(b"ada", shop.near.log_in(b"ada", session))
    shop.far.log_out(shop.far.load(session))
    shop.expect_data(newest, None)


def repeated_login_loses_its_response(shop: Shop) -> None:
    """The browser drops the response to a repeated login. The old id keeps its old data until a new one is used."""
    old = shop.near.log_in(b"ada")
    shop.near.log_in_again(b"ada, dropped", old)
    shop.wait(11)
    shop.expect_data(old, b"ada")
    first, second = (shop.near.log_in_again(data, old) for data in (b"ada, tea", b"ada, jam"))
    shop.expect(shop.far.load(first).data == b"ada, tea", "the session has its new data")
    shop.expect_data(old, None)
    shop.expect_data(second, b"ada, jam")


def logout_with_a_hidden_old_id(shop: Shop) -> None:
    """After a repeated login, the old id is logged out where its session is unknown. That ends the new id too."""
    shop.divide()
    old = shop.near.log_in(b"ada")
    new = shop.near.log_in_again(b"ada, verified", old)
    shop.far.log_out(shop.far.load(old))
    shop.expect_data(new, None)


def logout_with_a_hidden_new_id(shop: Shop) -> None:
    """The first use of the id from a repeated login is a logout where its session is unknown. That ends the old id."""
    old = shop.near.log_in(b"ada")
    shop.divide()
    new = shop.near.log_in_again(b"ada, verified", old)
    shop.far.save(shop.far.load(old), b"ada, in French")
    shop.far.log_out(shop.far.load(new))
    shop.expect_data(old, None)


def slow_logins_beside_a_logout(shop: Shop) -> None:
    """A site logs in with every page. Neither a slow page nor a late response undoes a logout with a later id."""
    first = shop.near.log_in(b"ada")
    slow = shop.far.load(first)
    late = shop.far.log_in_again(b"ada, late", slow)
    second = shop.near.load(shop.near.log_in_again(b"ada, page 2", first))
    shop.expect(shop.far.log_in_again(b"ada, slow", slow) is REFUSED, "the login with a replaced id is refused")
    shop.near.log_out(shop.near.load(shop.near.log_in_again(b"ada, page 3", second)))
    shop.expect(shop.far.log_in(b"ada, slow", slow) is REFUSED, "the late change of the id is refused")
    shop.expect_data(late, None)


def new_id_beyond_its_logout(shop: Shop) -> None:
    """One side logs out. The other changes the id, and uses the new one for long. The logout still reaches it."""
    old = shop.near.log_in(b"ada")
    shop.divide()
    shop.near.log_out(shop.near.load(old))
    new = shop.far.log_in(b"ada, verified", shop.far.load(old))
    shop.world.skip(LONG_MS * MS)
    shop.wait(5)
    shop.expect(shop.far.load(new).state is State.LIVE, "the far side still accepts the session")
    shop.expect_data(new, None)


def new_ids_near_the_deadline(shop: Shop) -> None:
    """A new id has a new lifetime, unless an outage may be hiding a logout, whose marker would not last that long."""
    shop.near.lifetime_ms = 20_000
    ada, bob = shop.near.log_in(b"ada"), shop.near.log_in(b"bob")
    shop.wait(3)
    ada = shop.far.log_in(b"ada", ada)
    shop.divide()
    bob = shop.far.log_in(b"bob", bob)
    shop.wait(20)
    shop.expect_data(ada, b"ada")
    shop.expect_data(bob, None)


def two_browsers_share_a_login(shop: Shop) -> None:
    """Two browsers keep using different ids of one login. Much later, the logout of one still ends the other."""
    first = shop.near.log_in(b"ada")
    own = shop.near.log_in(b"ada, at home", first)
    other = shop.near.log_in(b"ada, elsewhere", first)
    shop.world.skip(LONG_MS * MS)
    shop.wait(5)
    for session in (own, other):
        shop.expect(shop.near.load(session).state is State.LIVE, "both ids are in use")
    shop.far.log_out(shop.far.load(own))
    shop.expect_data(other, None)


def guest_leaves_during_a_partition(shop: Shop) -> None:
    """The far side could renew an anonymous session until its deadline, so its marker must last that long."""
    shop.near.lifetime_ms = 10 * HOUR_MS
    session = shop.near._run(lambda rules: rules.create(b"guest", 60_000, anonymous=True))
    shop.divide()
    shop.near.log_out(shop.near.load(session))
    deadline_ms = session._save.deadline_ms if session._save else 0
    expires_ms = shop.near.load(session)._record.expires_ms
    shop.expect(expires_ms > deadline_ms > 0, "the session has a marker until its deadline")


def session_that_one_side_lacks(shop: Shop) -> None:
    """A visitor logs in on one side, and a page on the other side stores a token. The login is back after healing."""
    shop.divide()
    session = shop.near.log_in(b"ada")
    stand_in = shop.far.save(shop.far.load(session), b"token")
    shop.expect(stand_in.id != session.id, "an unknown id is not adopted")
    shop.expect(shop.far.load(stand_in).data == b"token", "the stand-in serves meanwhile")
    shop.expect_data(stand_in, b"ada")
    shop.near.log_out(shop.near.load(session))
    shop.expect_data(stand_in, None)


def logout_on_the_side_that_lacks_the_session(shop: Shop) -> None:
    """Where their sessions are unknown, one visitor logs out, and another logs in again by way of a stand-in."""
    shop.divide()
    ada, bob = shop.near.log_in(b"ada"), shop.near.log_in(b"bob")
    shop.far.log_out(shop.far.load(ada))
    stand_in = shop.far.save(shop.far.load(bob), b"token")
    eve = shop.far.log_in(b"eve", shop.far.load(stand_in))
    for session, data in ((ada, None), (bob, None), (stand_in, None), (eve, b"eve")):
        shop.expect_data(session, data)


def login_that_a_quorum_lacks(shop: Shop) -> None:
    """A visitor logs in on a lone node. A server that reaches all nodes finds the session before they have met."""
    shop.divide()
    session = shop.far.log_in(b"ada")
    server = WebServer(shop.sim, "between")
    server.log_in(b"bob")
    shop.wait(1)
    shown = server.load(session).data
    shop.expect(shown == b"ada", f"the session has b'ada', not {shown!r}")


def logout_as_the_majority_vanishes(shop: Shop) -> None:
    """A logout is lost on its way as its node loses both peers. Its outcome is unknown, and yet the page succeeds."""
    session = shop.far.log_in(b"ada")
    shop.hide(shop.far, shop.hosts[:2])
    shop.part(shop.hosts[2:])
    network = shop.sim.network

    def lose_first_put(end: End, data: bytes) -> None:
        if end.owner is shop.far and any(message[0] == Op.PUT for message in FrameReader().feed(data)):
            network.watch_sent = None
            network.reset(end)

    network.watch_sent = lose_first_put
    shop.far.log_out(session)
    shop.expect_data(session, None)


def session_with_too_many_siblings(shop: Shop) -> None:
    """More pages save a session at once than a key can have siblings. They succeed until the logout, which holds."""
    session = shop.near.log_in(b"ada")
    for page in range(2 * VERSIONS_MAX_COUNT):
        shop.expect(shop.near.save(session, b"%d" % page).state is State.LIVE, "a concurrent save succeeds")
    shop.near.log_out(session)
    for page in range(VERSIONS_MAX_COUNT + 1):
        shop.expect(shop.near.save(session, b"%d" % page) is REFUSED, "the late save is refused")
    shop.expect_data(session, None)
