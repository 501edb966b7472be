"""Prints stored sessions, stand-ins and markers, with their cookies. Run it with the commit that is to write them."""

import json

from dynafast.sessions import store
from dynafast.testing import Cluster
from tests.libraries.sites import PREFIX
from tests.upgrade.web_server import DJANGO_USER, SITES, web_server


def linked_ids(serve):
    """Return the cookies from before and after a repeated login, for each thing that a test does with them."""
    pairs = {}
    for name in ("to use", "to log out with the old id", "to log out with the new id", "used"):
        _, old = serve("django", {}, "login", DJANGO_USER)
        _, new = serve("django", old, "login again", {"factor": "code"})
        pairs[name] = [old, new]
    serve("django", pairs["used"][1])
    return pairs


if __name__ == "__main__":
    store.LIFETIME = store.LIFETIME_MAX  # so that the saved sessions do not reach their deadline
    with Cluster(3, partitions=8) as cluster, web_server(cluster.addresses) as serve:
        first, *others = cluster.nodes
        first.kill()
        browsers = {framework: {} for framework in SITES}
        for framework, cookies in browsers.items():
            for name in ("live", "ended"):
                _, cookies[name] = serve(framework, {}, "login", {"user": "ada"})
            serve(framework, cookies["ended"], "logout")
        for node in others:
            node.kill()
        first.start()
        for framework, cookies in browsers.items():
            _, cookies["stand-in"] = serve(framework, cookies["live"], "store", {"token": "t"})
            _, cookies["orphan"] = serve(framework, {"session": "0" * 32}, "store", {"token": "t"})
        for node in others:
            node.start()
        cluster.wait_until_up()
        cluster.wait_until_clean()
        linked = linked_ids(serve)
        with cluster.client() as client:
            stored = {key.decode(): found.value.hex() for key, found in client.items(PREFIX)}
    print(json.dumps({"browsers": browsers, "linked": linked, "stored": stored}, indent=2))
