"""The results of delete_object and offboard."""

from collections.abc import Sequence
from dataclasses import dataclass

from . import wire
from ._codec import decode_tuple
from ._model import Object, Tuple


@dataclass(frozen=True)
class KeptTuple:
    """A tuple that was not deleted, with the reason in words."""

    tuple: Tuple
    why: str


@dataclass(frozen=True)
class Removal:
    """The deleted and the kept tuples, and the consistency token after the deletion. Whatever reuses the ID inherits the kept tuples."""

    deleted: list[Tuple]
    kept: list[KeptTuple]
    token: str


@dataclass(frozen=True)
class Access:
    """A permission on an object. only_subtracted means that the schema uses it only to deny others, as with a ban."""

    object: Object
    permission: str
    only_subtracted: bool


@dataclass(frozen=True)
class Offboarding(Removal):
    """Also lists the access that the subject keeps, and the permissions that lost their last holder. Unless complete is true, there may be more."""

    remaining: list[Access]
    orphans: list[Access]
    complete: bool


def decode_removal(parts: Sequence[wire.DeleteObjectResponse | wire.Offboarding], token: str) -> Removal:
    deleted = [decode_tuple(t) for part in parts for t in part["deleted"]]
    kept = [KeptTuple(decode_tuple(k["tuple"]), k["why"]) for part in parts for k in part["kept"]]
    return Removal(deleted, kept, token)


def decode_offboarding(parts: Sequence[wire.Offboarding], token: str) -> Offboarding:
    removal = decode_removal(parts, token)
    reviews = [part["remaining"] for part in parts if "remaining" in part]
    return Offboarding(
        removal.deleted, removal.kept, token,
        remaining=[_decode_access(row) for review in reviews for row in review["rows"]],
        orphans=[_decode_access(orphan) for part in parts for orphan in part["orphans"]],
        complete=not any(part["moreOrphans"] for part in parts) and not any(review["incomplete"] for review in reviews),
    )


def _decode_access(message: wire.ReviewRow | wire.Orphan) -> Access:
    return Access(Object(message["object"]["type"], message["object"]["id"]), message["permission"], message["onlySubtracted"])
