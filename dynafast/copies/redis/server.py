"""A connection to one Redis server. redis-py opens it, and hiredis alone parses replies, which is much faster."""

import socket
from collections.abc import Sequence
from typing import Any, Self
from urllib.parse import parse_qs, urlsplit

import hiredis
import redis
from hiredis import ReplyError
from redis.connection import parse_url

from dynafast.errors import ConfigError, DynafastError, NotReachedError

RECEIVE_SIZE = 256 * 1024

# The codes of error replies that concern the whole server, and not one command.
_STATES = {
    "BUSY": "is busy with a script: try again when that has finished, or end it with SCRIPT KILL",
    "LOADING": "is still loading its data: try again when it has finished",
    "MASTERDOWN": "is a replica that is not in sync: import from its primary",
    "CLUSTERDOWN": "says that its Redis Cluster is down: see redis-cli --cluster check",
}

Command = tuple[bytes | str | int, ...]


class DroppedError(NotReachedError):
    """The connection was closed within a reply, which may have been too large for one of its ends."""


def connection_options(url: str, password: str | None, timeout: float) -> dict[str, Any]:
    """Return redis-py's settings for a URL. *password* is used if it has none. Raises ConfigError."""
    try:
        given: dict[str, Any] = parse_url(url)  # type: ignore[no-untyped-call]
        options = {"password": password, "socket_timeout": timeout, "socket_connect_timeout": timeout} | given
        Server(options)
        parts = urlsplit(url)
        has_cut_password = "@" in parts.fragment or "@" in parts.query.partition("=")[0]

        # redis-py would take one of several databases, and ignore a path that is no number.
        databases = parse_qs(parts.query).get("db", [])
        if "path" not in options and parts.path.strip("/"):
            databases.append(parts.path.strip("/"))
        if not has_cut_password and len({int(database) for database in databases}) <= 1:
            return options
    except ValueError, TypeError, redis.RedisError:
        pass
    raise ConfigError(
        "the URL must look like redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], with rediss:// for TLS, "
        "or like unix:///PATH[?db=DATABASE]. Percent-encode special characters in the password"
    )


class Server:
    """A connection to one database of a server. It opens when it is used, and closes at the end of a ``with``.

    Attributes:
        place: the server's address, for messages.
    """

    def __init__(self, options: dict[str, Any], database: int = 0) -> None:
        options = options | {"db": database, "protocol": 2, "decode_responses": False}
        connection: Any = redis.ConnectionPool(**options).make_connection()
        self._connection = connection
        self.place: str = options.get("path") or f"{connection.host}:{connection.port}"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._connection.disconnect()

    def ask(self, *command: bytes | str | int, remedy: str = "") -> Any:
        """Return the reply to a command. Raises DynafastError, with the *remedy*, if it is refused."""
        (reply,) = self.pipeline([command])
        if isinstance(reply, ReplyError):
            remedy = remedy or "the source must be a Redis server, and its user needs the rights ~* +@read"
            raise DynafastError(f"{self.place} refused {command[0]!s} ({reply}): {remedy}")
        return reply

    def pipeline(self, commands: Sequence[Command], size_max: int | None = None) -> list[Any]:
        """Return the reply to each command; an error reply as a `ReplyError`.

        Raises:
            DroppedError: the replies have more than *size_max* bytes, or the server has closed the connection. The
                next call opens another.
            NotReachedError: the server does not respond, or cannot serve at present.
            DynafastError: it does not accept the password.
        """
        try:
            return self._exchange(commands, size_max) if commands else []
        except redis.AuthenticationError as error:
            raise DynafastError(
                f"{self.place} needs a valid password: put it in the URL, as in redis://USER:PASSWORD@HOST, "
                "or in the variable REDISCLI_AUTH"
            ) from error
        except (ConnectionResetError, EOFError) as error:
            self._connection.disconnect()
            raise DroppedError(self._no_response(error)) from error
        except (redis.RedisError, hiredis.ProtocolError, OSError, UnicodeError) as error:
            # The name is not shown, since it may be a misplaced password.
            if isinstance(error, UnicodeError) or isinstance(error.__context__, socket.gaierror):
                raise NotReachedError("the host name of the Redis server cannot be resolved: check the URL") from None
            raise NotReachedError(self._no_response(error)) from error

    def _no_response(self, error: Exception) -> str:
        cause = str(error).partition(", with args")[0]  # a server that lacks AUTH quotes the password
        return (
            f"no response from a Redis server at {self.place} ({cause}). Check the address, and whether it needs "
            "rediss:// for TLS. The import can be run again"
        )

    def _exchange(self, commands: Sequence[Command], size_max: int | None) -> list[Any]:
        packed = b"".join(map(hiredis.pack_command, commands))  # type: ignore[arg-type]
        self._connection.send_packed_command([packed], check_health=False)
        replies: list[Any] = []
        incomplete, size = object(), 0
        parser = hiredis.Reader(replyError=self._reply_error, notEnoughData=incomplete)
        while len(replies) < len(commands):
            if not (received := self._connection._sock.recv(RECEIVE_SIZE)):
                raise EOFError("it closed the connection")
            size += len(received)
            if size_max is not None and size > size_max:
                raise EOFError("its reply is too large")
            parser.feed(received)
            replies += iter(parser.gets, incomplete)
        return replies

    def _reply_error(self, text: str) -> ReplyError:
        code = text.partition(" ")[0]
        if code == "NOAUTH":
            raise redis.AuthenticationError(text)
        if code in _STATES:
            raise NotReachedError(f"{self.place} {_STATES[code]}")
        return ReplyError(text)
