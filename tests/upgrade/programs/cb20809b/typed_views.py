"""Stores a derived field that does not fit its annotation, and relies on the refusal of values that would change."""

import sys
from contextlib import suppress
from dataclasses import dataclass, field, make_dataclass
from datetime import timedelta

from pydantic import create_model

import dynafast

Card, Transfer = make_dataclass("Card", [("number", str)]), make_dataclass("Transfer", [("iban", str)])
Charge, Refund = (create_model(name, cents=int) for name in ("Charge", "Refund"))


@dataclass
class Order:
    payment: Card | Transfer
    last_digits: str = field(init=False)

    def __post_init__(self):
        self.last_digits = self.payment.number[-4:] if isinstance(self.payment, Card) else None


def holding(value, **options):
    model = create_model("Model", __config__=options, part=type(value))
    return model, model(part=value)


with dynafast.Client(sys.argv[1], timeout=30) as client:
    orders = client.typed("order/", Order)
    orders.put("1", Order(Transfer("XX42")), overwrite=True)
    assert client.get("order/1").value == b'{"payment":{"iban":"XX42"},"last_digits":null}'
    assert orders.get("1").value == Order(Transfer("XX42"))

    for kind, value in [
        holding(b"\xfb\xff\xfe", ser_json_bytes="base64"),
        holding(b"\x01\xab", ser_json_bytes="hex"),
        holding(timedelta(seconds=30), ser_json_temporal="milliseconds"),
        (list[Charge] | list[Refund], [Refund(cents=5)]),
    ]:
        view = client.typed("garbled/", kind)
        with suppress(TypeError):
            view.put("1", value)
        assert not view.get("1"), value
