"""Values that earlier typed views stored still load, and are still stored in the same way."""

import json
from pathlib import Path

import pytest

from dynafast.client.typed.codecs import as_codec
from tests.upgrade.save_typed import VALUES, Login

STORED = [
    pytest.param(name, text.encode(), id=f"{path.stem}-{name}")
    for path in sorted(Path(__file__).parent.glob("saved/typed-views/*.json"))
    for name, text in json.loads(path.read_bytes()).items()
]
CHANGED_WHEN_STORED = {"secret": Login(password="*" * 10), "infinity": [None], "any JSON": {"1": ["é", 2.5]}}


@pytest.mark.parametrize(("name", "data"), STORED)
def test_a_saved_value_loads_and_is_written_back_unchanged(name, data):
    kind, value = VALUES[name]
    codec = as_codec(kind)
    assert codec.decode(data) == CHANGED_WHEN_STORED.get(name, value)
    assert codec.encode(codec.decode(data)) == data
