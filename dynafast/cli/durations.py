"""The type of every option that takes a time: a plain number, or a duration with units such as ``30m``."""

from typing import Any

import click

from dynafast.text.wording import parse_duration


class Duration(click.types.FloatParamType):
    """A time in the *unit* of its option, which is also the unit of a plain number.

    With *limits*, the time must be in that range. Otherwise the command checks it.
    """

    name = "duration"

    def __init__(self, unit: str = "s", limits: click.FloatRange | None = None) -> None:
        self._unit = unit
        self._limits = limits

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """See `click.ParamType`."""
        number = parse_duration(str(value), self._unit)
        if number is None:
            self.fail(f"{value!r} is not a number, or a duration such as 500ms, 90s, 30m, 1h30m or 7d.", param, ctx)
        return number if self._limits is None else float(self._limits.convert(number, param, ctx))
