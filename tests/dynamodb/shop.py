"""A table with a global index, for tests of the gateway's storage."""

from typing import Any

from dynafast.dynamodb.background import janitor
from dynafast.dynamodb.data.values import Item, item_size
from dynafast.dynamodb.items import queries, storage
from dynafast.dynamodb.memory import Memory
from dynafast.dynamodb.requests import tables
from dynafast.dynamodb.steps import Write
from dynafast.dynamodb.tables import catalog
from dynafast.dynamodb.tables.schema import Sized, Table


def key_schema(*names: str) -> list[dict[str, str]]:
    return [{"AttributeName": name, "KeyType": kind} for name, kind in zip(names, ("HASH", "RANGE"), strict=False)]


def item(partition: str, sort: int, **others: Any) -> Item:
    values = {name: {"S": value} if isinstance(value, str) else {"N": str(value)} for name, value in others.items()}
    return {"p": {"S": partition}, "s": {"N": str(sort)}, **values}


def sized(attributes: Item | None) -> Sized | None:
    return None if attributes is None else Sized(attributes, item_size(attributes))


class Shop:
    """A table with a global index on `color` that projects `note`."""

    def __init__(self, *, create: bool = True) -> None:
        self.memory = Memory()
        if create:
            self.create()

    def create(self) -> None:
        projection = {"ProjectionType": "INCLUDE", "NonKeyAttributes": ["note"]}
        self.call(
            "CreateTable",
            BillingMode="PAY_PER_REQUEST",
            KeySchema=key_schema("p", "s"),
            AttributeDefinitions=[
                {"AttributeName": n, "AttributeType": t} for n, t in zip(["p", "s", "color"], "SNS", strict=True)
            ],
            GlobalSecondaryIndexes=[
                {"IndexName": "colors", "KeySchema": key_schema("color", "s"), "Projection": projection}
            ],
        )

    def run(self, operation: Any, *arguments: Any, request: str | None = None, **options: Any) -> Any:
        return self.memory.run(operation(self.memory.context(request), *arguments, **options))

    def call(self, name: str, **request: Any) -> Any:
        return self.run(tables.OPERATIONS[name], {"TableName": "shop", **request})

    @property
    def table(self) -> Table:
        table: Table = self.run(catalog.find, "shop")
        return table

    def put(self, *items: Item) -> None:
        for one in items:
            self.run(storage.change, self.table, one, lambda _, one=one: (sized(one), {}))

    def get(self, key: Item) -> Item | None:
        found = self.run(storage.get, self.table, key)
        return found.attributes if found else None

    def pages(self, read: Any, index: str | None, *arguments: Any, **options: Any) -> list[list[Item]]:
        pages, start = [], None
        while start or not pages:
            found, start = self.run(
                read, self.table, self.table.indexes.get(index or ""), *arguments, start_key=start, **options
            )
            pages.append([one.attributes for one in found])
        return pages

    def all(self, *arguments: Any, **options: Any) -> list[Item]:
        return [one for page in self.pages(*arguments, **options) for one in page]


def scan(shop, index=None):
    return sorted(shop.all(queries.scan, index), key=lambda one: int(one["s"]["N"]))


def add_index(shop, name="sizes", attribute="size", kind="N"):
    index = {"IndexName": name, "KeySchema": key_schema(attribute), "Projection": {"ProjectionType": "ALL"}}
    defined = [{"AttributeName": attribute, "AttributeType": kind}]
    shop.call("UpdateTable", AttributeDefinitions=defined, GlobalSecondaryIndexUpdates=[{"Create": index}])
    shop.run(janitor.rewrite)


def write(shop, address, value):
    shop.memory.perform(Write(address, value, None))
