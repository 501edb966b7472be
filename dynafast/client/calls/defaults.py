"""The quorums that a client or a typed view uses where a call names none."""

from typing import Any, NamedTuple, Self

from dynafast._ext.client.arguments import read_options, write_options
from dynafast.errors import BadRequestError, ConfigError


class Defaults(NamedTuple):
    """Default options for ordinary keys and items. None leaves the choice to the cluster."""

    r: int | None = None
    w: int | None = None
    pr: int | None = None
    pw: int | None = None
    dw: int | None = None
    sloppy: bool | None = None
    degrade: bool | None = None

    def replaced(self, **options: Any) -> Self:
        """Return these defaults with those *options* that are not None. Raises `ConfigError` for a bad value."""
        new = self._replace(**{name: value for name, value in options.items() if value is not None})
        try:
            read_options(new.r, new.pr, new.sloppy, new.degrade)
            write_options(new.w, new.pw, new.dw, None)
        except (BadRequestError, TypeError) as error:
            raise ConfigError(str(error)) from None
        return new

    def read_options(self, *options: Any, **rest: Any) -> dict[str, object]:
        """Return the options of a get. Those of the call win."""
        return read_options(self.r, self.pr, self.sloppy, self.degrade) | read_options(*options, **rest)

    def write_options(self, *options: Any, **rest: Any) -> dict[str, object]:
        """Return the options of a put. Those of the call win."""
        defaults = write_options(self.w, self.pw, self.dw, self.sloppy, degrade=self.degrade)
        return defaults | write_options(*options, **rest)
