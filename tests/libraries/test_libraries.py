"""Python libraries with a Redis backend, as released, on --redis of three nodes: calm, and while their node dies.

Each finds its node through redis-py's Sentinel client, in the way that its own documentation names.
"""

import asyncio
import gc
import re
import subprocess
import sys
import tarfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import aiocache
import cachelib
import django
import flask
import flask_session
import limits
import pytest
import redis
from celery import Celery, chord, group, signals
from celery.contrib.testing.worker import start_worker
from django.conf import settings
from django.core.cache.backends.redis import RedisCache as DjangoCache
from django_redis.cache import RedisCache as DjangoRedisCache
from django_redis.pool import ConnectionFactory
from key_value.aio.stores.redis import RedisStore
from redis.asyncio.sentinel import Sentinel as AsyncSentinel
from redis.asyncio.sentinel import SentinelConnectionPool as AsyncSentinelConnectionPool
from redis.sentinel import Sentinel

from dynafast.protocol.access import Level
from dynafast.security.authority import AUTHORITY
from dynafast.testing import Cluster
from tests.cluster.load import eventually

pytestmark = pytest.mark.filterwarnings("ignore")  # warnings of the libraries are theirs
Address = tuple[str, int]
MASTER = "mymaster"
BEFORE, AFTER = 30, 100  # keys that are written before the node dies, and in all
LOOPS = ExitStack()  # the event loops of the present test


@signals.setup_logging.connect
def leave_logging_alone(**_: object) -> None:
    """Keep the level of the root logger for later tests: with a receiver of this signal, Celery does not set it."""


@pytest.fixture(scope="module")
def three() -> Iterator[Cluster]:
    with Cluster(3, options=["--redis", "127.0.0.1:0"]) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def key_by_key(three: Cluster) -> Address:
    """The address of a node with the setting that the guide names. The first node keeps the default."""
    node = three.nodes[-1]
    node.stop()
    node.options = (*node.options, "--redis-key-by-key")
    node.start()
    return addresses(three)[-1]


@pytest.fixture(autouse=True)
def _collected() -> Iterator[None]:
    """Let the libraries leave connections open: those of a test are collected before its warnings count."""
    with LOOPS:
        yield
    ConnectionFactory._pools.clear()  # django-redis would use this cluster's pool for the next one with its URL
    gc.collect()


def addresses(cluster: Cluster) -> list[Address]:
    found = [str(node.redis).rpartition(":") for node in cluster.nodes]
    return [(host, int(port)) for host, _, port in found]


class Store:
    """What all of these libraries can do: *put* takes a key and its value, *get* returns the value."""

    def __init__(self, put: Callable[[str, str], Any], get: Callable[[str], Any]) -> None:
        self.put = put
        self.get = get


def redis_py(nodes: list[Address]) -> Store:
    client = Sentinel(nodes, socket_timeout=2).master_for(MASTER, decode_responses=True)
    return Store(client.set, client.get)


def django_cache(nodes: list[Address]) -> Store:
    if not settings.configured:
        settings.configure()
        django.setup()
    options = {
        "pool_class": "redis.sentinel.SentinelConnectionPool",
        "service_name": MASTER,
        "sentinel_manager": Sentinel(nodes, socket_timeout=2),
    }
    cache = DjangoCache(f"redis://{MASTER}", {"OPTIONS": options})
    return Store(cache.set, cache.get)


def django_redis_cache(nodes: list[Address]) -> Any:
    django_cache(nodes)
    options = {
        "CLIENT_CLASS": "django_redis.client.SentinelClient",
        "CONNECTION_FACTORY": "django_redis.pool.SentinelConnectionFactory",
        "SENTINELS": nodes,
        "SENTINEL_KWARGS": {"socket_timeout": 2},
    }
    return DjangoRedisCache(f"redis://{MASTER}", {"OPTIONS": options})


def django_redis(nodes: list[Address]) -> Store:
    cache = django_redis_cache(nodes)
    return Store(cache.set, cache.get)


def django_redis_collections(nodes: list[Address]) -> Store:
    """One set and one hash for all keys."""
    cache = django_redis_cache(nodes)

    def write(key: str, value: str) -> None:
        cache.sadd("set", value)
        cache.hset("hash", key, value)

    def read(key: str) -> Any:
        return f"value {key}" if cache.hexists("hash", key) and cache.sismember("set", f"value {key}") else None

    return Store(write, read)


def cachelib_cache(nodes: list[Address]) -> Store:
    cache = cachelib.RedisCache(Sentinel(nodes, socket_timeout=2).master_for(MASTER))
    return Store(cache.set, cache.get)


def flask_sessions(nodes: list[Address]) -> Store:
    """One session for each key."""
    app = flask.Flask(__name__)
    client = Sentinel(nodes, socket_timeout=2).master_for(MASTER)
    app.config.update(SESSION_TYPE="redis", SESSION_REDIS=client, SECRET_KEY="not needed")
    flask_session.Session(app)

    @app.get("/<value>")
    def keep(value: str) -> str:
        flask.session["value"] = value
        return "kept"

    @app.get("/")
    def show() -> str:
        return str(flask.session.get("value"))

    browsers: dict[str, Any] = {}

    def write(key: str, value: str) -> None:
        browsers[key] = app.test_client()
        assert browsers[key].get(f"/{value}").text == "kept"

    return Store(write, lambda key: browsers[key].get("/").text)


def aiocache_cache(nodes: list[Address]) -> Store:
    runner = LOOPS.enter_context(asyncio.Runner())
    options = {"service_name": MASTER, "sentinel_manager": AsyncSentinel(nodes, socket_timeout=2)}

    async def make() -> Any:
        return aiocache.RedisCache(connection_pool_class=AsyncSentinelConnectionPool, connection_pool_kwargs=options)

    cache = runner.run(make())
    return Store(lambda key, value: runner.run(cache.set(key, value)), lambda key: runner.run(cache.get(key)))


def key_value(nodes: list[Address]) -> Store:
    runner = LOOPS.enter_context(asyncio.Runner())

    async def make() -> Any:
        client = AsyncSentinel(nodes, socket_timeout=2).master_for(MASTER, decode_responses=True)
        return RedisStore(client=client)

    store = runner.run(make())

    async def read(key: str) -> Any:
        return (await store.get(key) or {}).get("value")

    return Store(lambda key, value: runner.run(store.put(key, {"value": value})), lambda key: runner.run(read(key)))


def rate_limits(nodes: list[Address], strategy: Any = limits.strategies.FixedWindowRateLimiter) -> Store:
    """Every key may be used once."""
    where = ",".join(f"{host}:{port}" for host, port in nodes)
    storage = limits.storage.storage_from_string(f"redis+sentinel://{where}/{MASTER}", use_replicas=False)
    limiter, once = strategy(storage), limits.parse("1/hour")

    def use(key: str, _value: str) -> None:
        assert limiter.hit(once, key)

    return Store(use, lambda key: f"value {key}" if not limiter.test(once, key) else None)


def moving_window(nodes: list[Address]) -> Store:
    return rate_limits(nodes, limits.strategies.MovingWindowRateLimiter)


LIBRARIES = [
    redis_py,
    django_cache,
    django_redis,
    django_redis_collections,
    cachelib_cache,
    flask_sessions,
    aiocache_cache,
    key_value,
    rate_limits,
    moving_window,
]


@pytest.mark.parametrize("library", LIBRARIES)
def test_a_library_goes_on_at_the_next_node_when_its_node_dies(library: Callable[[list[Address]], Store]) -> None:
    """A call under way may fail, as with a redis-server. What was written is there, and later calls work."""
    with Cluster(3, partitions=8, options=["--redis", "127.0.0.1:0"]) as cluster:
        store, written = library(addresses(cluster)), []
        for number in range(AFTER):
            if number == BEFORE:
                cluster.nodes[0].kill()
            try:
                store.put(str(number), f"value {number}")
            except redis.RedisError, OSError, AssertionError, limits.errors.StorageError:
                assert BEFORE <= number < BEFORE + 3, "only calls in progress may fail"
            else:
                written.append(number)
        for number in written:
            assert store.get(str(number)) == f"value {number}"


def test_caches_of_django(three: Cluster, key_by_key: Address) -> None:
    django_cache(addresses(three))
    host, port = key_by_key
    for cache in (
        DjangoCache(f"redis://{host}:{port}", {}),
        DjangoRedisCache(f"redis://{host}:{port}", {"OPTIONS": {"CLIENT_CLASS": "django_redis.client.DefaultClient"}}),
    ):
        cache.clear()
        cache.set_many({"a": 1, "b": [2]}, timeout=60)
        assert cache.get_many(["a", "b", "c"]) == {"a": 1, "b": [2]}
        assert cache.incr("a", 5) == 6
        assert not cache.add("a", 1)
        assert cache.touch("a", 30)
        assert cache.delete("a")
        assert cache.get("a", "none") == "none"
        cache.clear()
        assert cache.get("b") is None


def test_by_default_a_cache_is_told_what_it_needs_to_set_many_keys(three: Cluster) -> None:
    django_cache(addresses(three))
    host, port = addresses(three)[0]
    cache = DjangoCache(f"redis://{host}:{port}", {})
    with pytest.raises(redis.ResponseError, match="--redis-key-by-key"):
        cache.set_many({"one": 1, "other": 2})
    cache.set_many({"one": 1})
    assert cache.get_many(["one", "other"]) == {"one": 1}
    cache.delete_many(["one", "other"])


@pytest.mark.parametrize("ttl", [None, 60])
def test_py_key_value_puts_many(key_by_key: Address, ttl: int | None) -> None:
    host, port = key_by_key
    keys, values = [f"a{ttl}", f"b{ttl}"], [{"value": 1}, {"value": 2}]

    async def use() -> None:
        async with RedisStore(host=host, port=port) as store:
            await store.put_many(keys, values, ttl=ttl)
            assert await store.get_many(keys) == values
            assert await store.delete_many(keys) == 2

    asyncio.run(use())


@pytest.fixture(scope="module")
def tests_of_django(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("django")
    pip = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--no-binary", "Django", "--dest", "."]
    pip += ["--no-build-isolation", f"Django=={django.__version__}"]
    subprocess.run(pip, cwd=directory, check=True, timeout=300)
    [package] = directory.glob("*.tar.gz")
    with tarfile.open(package) as archive:
        tests = (member for member in archive if Path(member.name).parts[1:2] == ("tests",))
        archive.extractall(directory, tests, filter="data")
    return package.with_name(package.name.removesuffix(".tar.gz")) / "tests"


def pass_tests_of_django(tests: Path, *labels: str, **changed: object) -> None:
    lines = ["from test_sqlite import *", *(f"{name} = {value!r}" for name, value in changed.items())]
    (tests / "on_dynafast.py").write_text("\n".join(lines))
    command = [sys.executable, "runtests.py", "--settings=on_dynafast", "--parallel=1", *labels]
    done = subprocess.run(command, cwd=tests, capture_output=True, text=True, timeout=300)
    assert re.findall(r"^(?:FAIL|ERROR): (\w+)", done.stderr, re.MULTILINE) == [], done.stderr
    assert int(re.findall(r"^Ran (\d+) tests", done.stderr, re.MULTILINE)[0]) > 50


def test_django_passes_its_own_tests_of_redis(key_by_key: Address, tests_of_django: Path) -> None:
    """At the address that it expects, which names no database."""
    host, port = key_by_key
    cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": f"redis://{host}:{port}"}
    pass_tests_of_django(tests_of_django, "cache.tests.RedisCacheTests", CACHES={"default": cache})


SESSION_TESTS = """
from django.test import SimpleTestCase
from dynafast.sessions.django import SessionStore
from . import tests

class Tests(tests.SessionTestsMixin, SimpleTestCase):
    backend = SessionStore

class MiddlewareTests(tests.SessionMiddlewareTests):
    test_empty_session_saved = None  # it looks into the SQL table
"""


def test_django_passes_its_own_tests_of_sessions_and_logins(tests_of_django: Path) -> None:
    (tests_of_django / "sessions_tests/test_dynafast.py").write_text(SESSION_TESTS)
    labels = ["sessions_tests.test_dynafast", "async.test_async_auth"]
    labels += [f"auth_tests.test_views.{name}" for name in ("LoginTest", "LogoutTest", "SessionAuthenticationTests")]
    with Cluster(1, partitions=8) as one:
        engine = {"SESSION_ENGINE": "dynafast.sessions.django", "DYNAFAST": {"addresses": one.addresses}}
        pass_tests_of_django(tests_of_django, *labels, **engine, DYNAFAST_SESSION_LOGOUT_PATH="/logout/?$")


def test_extras_of_django_redis(three: Cluster, key_by_key: Address) -> None:
    django_cache(addresses(three))
    host, port = key_by_key
    options = {"OPTIONS": {"CLIENT_CLASS": "django_redis.client.DefaultClient"}}
    cache = DjangoRedisCache(f"redis://{host}:{port}", options)
    cache.set("a1", 1, timeout=60)
    cache.set("a2", 2, timeout=None)
    assert (cache.ttl("a1"), cache.ttl("a2")) == (60, None)
    assert sorted(cache.iter_keys("a*")) == sorted(cache.keys("a*")) == ["a1", "a2"]
    with cache.lock("lock", timeout=5):
        assert not cache.lock("lock").acquire(blocking=False)
    assert cache.delete_pattern("a*") == 2
    assert (cache.sadd("s", 1, "two", 3), cache.sadd("t", 3, 4), cache.srem("s", 1)) == (3, 2, 1)
    assert (cache.smembers("s"), cache.sinter("s", "t"), cache.sunion("s", "t")) == ({"two", 3}, {3}, {"two", 3, 4})
    assert (cache.hset("h", "a", [1]), cache.hset("h", "b", 2), cache.hdel("h", "b")) == (1, 1, 1)
    assert (cache.hlen("h"), cache.hkeys("h")) == (1, ["a"])
    assert (cache.zadd("z", {"a": 2, "b": 1.5}), cache.zrange("z", 0, -1), cache.zscore("z", "b")) == (
        2,
        ["b", "a"],
        1.5,
    )


def test_cachelib_counts_and_clears(three: Cluster) -> None:
    host, port = addresses(three)[0]
    cache = cachelib.RedisCache(host, port)
    cache.clear()
    assert cache.set_many({"x": 1, "y": 2}) == ["x", "y"]
    assert cache.inc("n", 2) == 2
    assert cache.add("x", 5) is False
    assert cache.delete_many("x", "y") == ["x", "y"]
    assert cache.has("n")
    cache.clear()
    assert not cache.has("n")


def test_aiocache_sets_on_condition(key_by_key: Address) -> None:
    host, port = key_by_key

    async def use() -> None:
        async with aiocache.RedisCache(endpoint=host, port=port, namespace="aio:") as cache:
            await cache.multi_set([("a", "1"), ("b", "2")], ttl=60)
            assert await cache.multi_get(["a", "b"]) == ["1", "2"]
            async with aiocache.lock.OptimisticLock(cache, "a") as lock:
                await lock.cas("3")
            assert await cache.get("a") == "3"
            async with aiocache.lock.RedLock(cache, "a", lease=5):
                assert await cache.increment("n", 2) == 2
            assert await cache.expire("a", 5)
            assert await cache.clear()
            assert not await cache.exists("a")

    asyncio.run(use())


@pytest.mark.parametrize("strategy", ["fixed-window", "moving-window"])
def test_rate_limits_let_in_what_they_may(three: Cluster, strategy: str) -> None:
    """Eight threads at three nodes: together they get as many as the limit says."""
    admitted: list[bool] = []

    def hit(address: Address) -> None:
        storage = limits.storage.storage_from_string(f"redis://{address[0]}:{address[1]}", socket_timeout=60)
        limiter = limits.strategies.STRATEGIES[strategy](storage)
        for _ in range(25):
            admitted.append(limiter.hit(limits.parse("100/day"), strategy))

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(hit, [addresses(three)[number % 3] for number in range(8)]))
    assert (admitted.count(True), len(admitted)) == (100, 200)


@pytest.mark.parametrize("backend", ["redis", "dynafast"])
def test_results_of_celery(three: Cluster, tmp_path: Path, backend: str) -> None:
    """With redis clients; chords need lists there, and so the backend of our own."""
    host, port = addresses(three)[0]
    where = f"redis://{host}:{port}" if backend == "redis" else f"dynafast://{three.nodes[0].address}"
    for name in ("in", "out"):
        (tmp_path / name).mkdir()
    app = Celery("tests", broker="memory://", backend=where)

    @app.task
    def add(one: int, other: int) -> int:
        return one + other

    @app.task
    def total(numbers: list[int]) -> int:
        return sum(numbers)

    with start_worker(app, pool="solo", perform_ping_check=False):
        assert add.delay(2, 3).get(timeout=20) == 5
        assert group(add.s(number, number) for number in range(10))().get(timeout=20) == list(range(0, 20, 2))
        if backend == "dynafast":
            assert chord((add.s(number, 1) for number in range(10)), total.s())().get(timeout=20) == 55


def test_results_of_celery_in_a_cluster_with_keys() -> None:
    with Cluster(1, keys=True) as cluster:
        app = Celery("tests", broker="memory://", backend=f"dynafast://{cluster.nodes[0].address}")
        app.conf.result_backend_transport_options = {
            "ca": str(cluster.authority.folder / AUTHORITY),
            "token": cluster.authority.token("celery", Level.WRITE),
        }
        app.backend.store_result("task", 5, "SUCCESS")
        assert app.backend.get_result("task") == 5


def test_the_results_of_celery_outlive_a_node(tmp_path: Path) -> None:
    with Cluster(3) as cluster:
        where = "dynafast://" + ",".join(node.address for node in cluster.nodes)
        backend = Celery("tests", broker="memory://", backend=where).backend
        for number in range(AFTER):
            if number == BEFORE:
                cluster.nodes[0].kill()
            backend.store_result(f"task {number}", number, "SUCCESS")
        eventually(lambda: backend.get_result("task 0") == 0, "results are there")
        assert [backend.get_result(f"task {number}") for number in range(AFTER)] == list(range(AFTER))
