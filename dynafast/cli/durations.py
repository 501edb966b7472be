"""The type of every option that takes a time: a plain number, or a duration with units such as ``30m``."""

import math
from typing import Any

import click

from dynafast.wording import UNITS_S, parse_duration


class Duration(click.types.FloatParamType):
    """A time in the *unit* of its option, which is also the unit of a plain number.

    With *limits*, the time must be in that range. Otherwise the command checks it.
    """

    name = "duration"

    def __init__(self, unit: str = "s", limits: click.FloatRange | None = None) -> None:
        self._unit_s = UNITS_S[unit]
        self._limits = limits

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """See `click.ParamType`."""
        try:
            number = float(value)
        except ValueError:
            seconds = parse_duration(value)
            if seconds is None:
                self.fail(f"{value!r} is not a number, or a duration such as 500ms, 90s, 30m, 1h30m or 7d.", param, ctx)
            number = seconds / self._unit_s
        if self._limits is None:
            return number
        # The range check of click lets this one pass.
        if math.isnan(number):
            self.fail("'nan' is not a duration.", param, ctx)
        return float(self._limits.convert(number, param, ctx))
