"""The workloads of ``python -m bench capacity``. They use the client as an application does, and check every result.

Each instance is one user, who makes one call at a time.
"""

from collections.abc import Awaitable, Callable
from hashlib import shake_128
from random import Random

from bench.load import LoadError
from dynafast import AsyncClient
from dynafast._ext.load.keys import Keys

TTL_S = 24 * 3600
SESSION_SIZE, PRODUCT_SIZE, POST_SIZE = 2000, 100, 1000
PRODUCTS = 5  # in a full cart
THREAD_POSTS = 1000  # at first
RANGE_MAX = 100

Action = Callable[[], Awaitable[None]]


def value_of(name: str, size: int) -> bytes:
    """Return the value for a name. It cannot be compressed."""
    return shake_128(name.encode()).digest(size)


class Shop:
    """Sessions with a TTL, and carts. Each of the *users* has its own part of the *records* visitors."""

    PASSES = PRODUCTS  # of `fill`: the items of a cart are added at different times, and so lie in different files

    def __init__(self, client: AsyncClient, records: int, user: int, users: int) -> None:
        self._client = client
        self._visitors = range(user, records, users)
        self._random = Random(user)
        self._removed: set[tuple[int, int]] = set()  # visitor and product
        self.actions: dict[Action, int] = {  # with their percentages
            self.read_session: 50,
            self.save_session: 15,
            self.log_out_and_in: 2,
            self.list_cart: 23,
            self.change_cart: 10,
        }

    async def fill(self, number: int) -> None:
        """Add one product to each cart, and write a part of the sessions."""
        for index, visitor in enumerate(self._visitors):
            await self._add(visitor, number)
            if index % self.PASSES == number:
                await self._save(f"session/{visitor}", None)

    async def read_session(self) -> None:
        await self._read()

    async def save_session(self) -> None:
        await self._save(*await self._read())

    async def log_out_and_in(self) -> None:
        key, context = await self._read()
        await self._client.delete(key, context=context)
        found = await self._client.get(key)
        if found:
            raise LoadError(f"{key} has outlived its deletion")
        await self._save(key, found.context)

    async def list_cart(self) -> None:
        visitor = self._random.choice(self._visitors)
        products = [product for product in range(PRODUCTS) if (visitor, product) not in self._removed]
        found = [value async for value in self._client.sorted_map(f"cart/{visitor}").values()]
        if found != [value_of(f"{visitor}/{product}", PRODUCT_SIZE) for product in products]:
            raise LoadError(f"cart/{visitor} does not have the products {products}")

    async def change_cart(self) -> None:
        visitor, product = self._random.choice(self._visitors), self._random.randrange(PRODUCTS)
        if (visitor, product) in self._removed:
            await self._add(visitor, product)
            self._removed.remove((visitor, product))
        else:
            await self._client.sorted_map(f"cart/{visitor}").delete(str(product))
            self._removed.add((visitor, product))

    async def _read(self) -> tuple[str, bytes | None]:
        key = f"session/{self._random.choice(self._visitors)}"
        found = await self._client.get(key)
        if found.value != value_of(key, SESSION_SIZE):
            raise LoadError(f"{key} does not have the value that was saved")
        return key, found.context

    async def _save(self, key: str, context: bytes | None) -> None:
        await self._client.put(key, value_of(key, SESSION_SIZE), context=context, ttl=TTL_S)

    async def _add(self, visitor: int, product: int) -> None:
        value = value_of(f"{visitor}/{product}", PRODUCT_SIZE)
        await self._client.sorted_map(f"cart/{visitor}").put(str(product), value, overwrite=True, ttl=TTL_S)


class Threads:
    """YCSB's workload E, threaded conversations. A thread is a key, and its posts are items.

    A range begins at a post with YCSB's distribution, and has 1 to `RANGE_MAX` of them. Unlike in YCSB, it ends with
    its thread.
    """

    PASSES = 1

    def __init__(self, client: AsyncClient, records: int, user: int, users: int) -> None:
        self._client = client
        self._records, self._user, self._users = records, user, users
        self._random = Random(user)
        self._starts = Keys("ycsb", records, seed=user)
        self._next = records + user
        self.actions: dict[Action, int] = {self.read_range: 95, self.insert: 5}

    async def fill(self, _number: int) -> None:
        """Write this user's part of the posts."""
        for post in range(self._user, self._records, self._users):
            await self._write(post // THREAD_POSTS, post)

    async def read_range(self) -> None:
        first, limit = self._starts.draw(1)[0], self._random.randint(1, RANGE_MAX)
        thread = first // THREAD_POSTS
        posts = self._client.sorted_map(f"thread/{thread}")
        found = [value async for value in posts.values(start=f"{first:012}", limit=limit)]
        filled = range(first, min(first + limit, (thread + 1) * THREAD_POSTS, self._records))  # new posts may follow
        if found[: len(filled)] != [value_of(str(post), POST_SIZE) for post in filled]:
            raise LoadError(f"thread/{thread} does not have the posts from {first} on")

    async def insert(self) -> None:
        await self._write(self._random.randrange(self._records) // THREAD_POSTS, self._next)
        self._next += self._users

    async def _write(self, thread: int, post: int) -> None:
        await self._client.sorted_map(f"thread/{thread}").put(f"{post:012}", value_of(str(post), POST_SIZE))


APPLICATIONS: dict[str, type[Shop | Threads]] = {"shop": Shop, "e": Threads}
