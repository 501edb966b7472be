"""The host that Sentinel names leads to the Redis port."""

import pytest

from dynafast.net.names import Names
from dynafast.net.redis_hosts import redis_host

ALL = "0.0.0.0"


@pytest.mark.trio
@pytest.mark.parametrize(
    ("redis", "listen", "advertised", "named"),
    [
        ("127.0.0.1", "127.0.0.2", "127.0.0.2", "127.0.0.1"),
        ("127.0.0.3", ALL, "localhost", "127.0.0.3"),
        ("127.0.0.1", ALL, "localhost", "localhost"),  # the name in a certificate
        ("127.0.0.2", "127.0.0.2", "127.0.0.9", "127.0.0.9"),  # behind a NAT
        (ALL, "127.0.0.2", "127.0.0.2", "127.0.0.2"),
        ("::", "::1", "::1", "::1"),
        (ALL, "::1", "::1", ""),
    ],
)
async def test_the_advertised_host_is_named_only_if_it_leads_to_the_port(redis, listen, advertised, named):
    assert await redis_host(Names(), given=redis, bound=redis, advertised=advertised, peers_bound=listen) == named
