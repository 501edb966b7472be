"""Scenarios of `dynafast.sessions` with regions, where a page can overtake the previous one on a healthy cluster."""

from typing import Any, ClassVar

from dynafast.sessions.rules import Session, State
from dynafast.sim.checks.markers import check_marker
from dynafast.sim.machines.world import MS
from dynafast.sim.scenarios.cluster import ScenarioCluster
from dynafast.sim.scenarios.logins import HOUR_MS, Shop, WebServer

DISTANCE_MS = 100
DAY_MS = 24 * HOUR_MS


class DistantShops(Shop):
    """Two regions of two nodes. The web server *near* is in the east, and *far* in the west."""

    OPTIONS: ClassVar[dict[str, Any]] = {"nodes": 4, "regions": 2, "replicas": 2, "distance_ms": DISTANCE_MS}

    def begin(self) -> None:
        """See `ScenarioCluster`."""
        ScenarioCluster.begin(self)
        self.near = WebServer(self.sim, "near", region=0)
        self.far = WebServer(self.sim, "far", region=1)
        for server in (self.near, self.far):
            server.lifetime_ms = DAY_MS
            server.log_in(b"eve")

        # New nodes are in doubt for a moment.
        self.wait(5)

    def expect_lasting_end(self, session: Session) -> None:
        """Let the regions agree. The session must then have a marker that outlasts every possible save."""
        self.expect_data(session, None)
        assert session._save is not None
        check_marker(self.near.load(session), session._save.deadline_ms)


def logout_overtakes_its_session(shops: DistantShops) -> None:
    """The west logs out before the login has arrived from the east. The id tells it nothing, as with release 0.4.0."""
    session = shops.near._run(lambda rules: rules.create(b"ada", DAY_MS // 2, id="an-id-of-the-site"))
    loaded = shops.far.load(session)
    shops.expect(loaded.data is None, "the session is still on its way")
    shops.far.log_out(loaded)
    shops.expect_lasting_end(session)


def guest_leaves_beside_a_distant_save(shops: DistantShops) -> None:
    """The west ends an anonymous session, which the east has just extended by far."""
    session = shops.near._run(lambda rules: rules.create(b"guest", 60_000, anonymous=True))
    shops.wait(1)
    shops.near.save(shops.near.load(session), b"guest, page 2", DAY_MS // 2)
    shops.far.log_out(shops.far.load(session))
    shops.expect_lasting_end(session)


def page_overtakes_its_login(shops: DistantShops) -> None:
    """A page in the west stores a token before the login has arrived from the east. The visitor stays logged in."""
    session = shops.near.log_in(b"ada")
    loaded = shops.far.load(session)
    shops.expect(loaded.data is None, "the session is still on its way")
    shops.expect_data(shops.far.save(loaded, b"token"), b"ada")


def session_expires_in_all_regions(shops: DistantShops) -> None:
    """The cookie of an expired session is dropped, like a made-up one, and without a trip to another region."""
    session = shops.near.log_in(b"ada", ttl_ms=1000)
    shops.wait(1.5)
    for cookie in (session, Session("0123456789abcdef" * 2)):
        began_ns = shops.world.now
        shops.expect(shops.far.load(cookie).state is State.MISSING, "the session is missing")
        shops.expect(shops.world.now - began_ns < DISTANCE_MS * MS, "the load waits for no other region")
