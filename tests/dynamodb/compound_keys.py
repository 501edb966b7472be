"""A table whose index has a key of several attributes."""

TYPES = {"h1": "S", "h2": "S", "r1": "S", "r2": "N", "r3": "S"}


def creation(kinds, names=tuple(TYPES)):
    key = [
        {"AttributeName": name, "KeyType": {"H": "HASH", "R": "RANGE"}[kind]}
        for name, kind in zip(names, kinds, strict=False)
    ]
    index = {"IndexName": "compound", "KeySchema": key, "Projection": {"ProjectionType": "KEYS_ONLY"}}
    return {
        "AttributeDefinitions": [{"AttributeName": name, "AttributeType": TYPES.get(name, "S")} for name in set(names)],
        "GlobalSecondaryIndexUpdates": [{"Create": index}],
    }
