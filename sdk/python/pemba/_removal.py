"""The result of delete_object."""

from collections.abc import Sequence
from dataclasses import dataclass

from . import wire
from ._codec import decode_tuple
from ._model import Tuple


@dataclass(frozen=True)
class KeptTuple:
    """A tuple that was not deleted, with the reason in words."""

    tuple: Tuple
    why: str


@dataclass(frozen=True)
class Removal:
    """The deleted tuples, the kept bans, and the consistency token after the deletion. Whatever reuses the ID inherits the kept bans."""

    deleted: list[Tuple]
    kept: list[KeptTuple]
    token: str


def decode_removal(parts: Sequence[wire.DeleteObjectResponse], token: str) -> Removal:
    deleted = [decode_tuple(t) for part in parts for t in part["deleted"]]
    kept = [KeptTuple(decode_tuple(k["tuple"]), k["why"]) for part in parts for k in part["kept"]]
    return Removal(deleted, kept, token)
