"""Values that earlier typed views stored still load, and are still stored in the same way."""

import json
from pathlib import Path

import pytest

from dynafast.client.typed.codecs import as_codec
from tests.upgrade.save_typed import VALUES, Login

STORED = json.loads((Path(__file__).parent / "saved/typed-views/8887ba82.json").read_bytes())
CHANGED_WHEN_STORED = {"secret": Login(password="*" * 10), "infinity": [None], "any JSON": {"1": ["é", 2.5]}}


@pytest.mark.parametrize("name", VALUES)
def test_a_saved_value_loads_and_is_written_back_unchanged(name):
    kind, value = VALUES[name]
    codec, data = as_codec(kind), STORED[name].encode()
    assert codec.decode(data) == CHANGED_WHEN_STORED.get(name, value)
    assert codec.encode(codec.decode(data)) == data
