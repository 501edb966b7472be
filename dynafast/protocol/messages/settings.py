"""The settings of the cluster."""

from typing import Annotated, NamedTuple, TypedDict

from msgspec import Meta

from dynafast.protocol import limits
from dynafast.protocol.messages.base import Label, Request, UInt, UInt63


class SettingsReport(TypedDict, total=False):
    """The fields of a HELLO to a peer that have the digest of the settings, and the levels of the node's options."""

    settings: UInt
    options: dict[str, UInt]


class SettingRow(NamedTuple):
    """What a name was set to, and when. The value None says that it was cleared."""

    name: bytes
    stamp: UInt63
    value: bytes | None


class WholeSection(NamedTuple):
    """All rows that a node has of one section. It has forgotten the cleared names whose stamps are below *floor*."""

    floor: UInt63
    rows: list[SettingRow]


class ShareMessage(TypedDict, total=False):
    """Either the digests of the sender's sections, or changes of sections."""

    digests: dict[Label, UInt]
    changes: dict[Label, list[SettingRow]]


class SharedSettings(TypedDict, total=False):
    """The response to digests: the sections that differ, and the digest of all. The response to changes is empty."""

    digest: UInt
    sections: dict[Label, WholeSection]


class Share(Request[SharedSettings]):
    """Fetches settings, or delivers changes. The response to changes comes once they are synced."""

    message: ShareMessage


class SettingsOutcome(TypedDict):
    """The members that have not confirmed a change, each with the reason, and the names that had values before it."""

    lacking: dict[str, str]
    existed: list[bytes]


class SettingsRequest(Request[SettingsOutcome]):
    """Sets or clears names in one section, on all members."""

    section: Label
    changes: Annotated[list[tuple[bytes, bytes | None]], Meta(max_length=limits.REVOKED_MAX_COUNT)]
