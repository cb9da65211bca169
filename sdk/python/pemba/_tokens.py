"""Tracks the consistency tokens of a client's latest writes to each tenant, for read-your-writes."""

import base64
from typing import NamedTuple

from ._process import current_process


class _Position(NamedTuple):
    cluster: bytes
    # The cluster's and the tenant's incarnation numbers. Together with the cluster ID, they identify a history, within which revisions are
    # comparable.
    incarnations: list[int]
    revision: int


class WriteTokens:
    """Keeps the newest write token of each history. A token from before a failover is kept too, because only it can reveal that writes were lost."""

    def __init__(self) -> None:
        # The tokens of each tenant, oldest history first. Changes require the process's lock.
        self._by_tenant: dict[str, tuple[str, ...]] = {}

    def of(self, tenant: str) -> tuple[str, ...]:
        return self._by_tenant.get(tenant, ())

    def record(self, tenant: str, token: str) -> None:
        """Stores a token, unless a newer token from the same history is known. Write responses can arrive out of order."""
        with current_process().lock:
            self._by_tenant[tenant] = _insert(self.of(tenant), token)

    def confirm(self, tenant: str, token: str, response_token: object) -> bool:
        """Forgets an old token that a node accepted, and reports whether it did. It does so only if the response's token is from a
        different history.

        Acceptance alone proves nothing, because a node that has not yet noticed a failover still accepts the tokens of lost writes.
        """
        if not response_token or not isinstance(response_token, str):
            return False
        old, new = _parse(token), _parse(response_token)
        if old.cluster == new.cluster and old.incarnations == new.incarnations:
            return False
        self.forget(tenant, token)
        return True

    def forget(self, tenant: str, token: str) -> bool:
        """Removes a token, and reports whether it was still there."""
        with current_process().lock:
            tokens = self.of(tenant)
            if rest := tuple(other for other in tokens if other != token):
                self._by_tenant[tenant] = rest
            else:
                self._by_tenant.pop(tenant, None)
            return token in tokens


def _insert(tokens: tuple[str, ...], token: str) -> tuple[str, ...]:
    new = _parse(token)
    for i, old in enumerate(map(_parse, tokens)):
        if old.cluster != new.cluster:
            continue
        if old.incarnations == new.incarnations:
            return tokens if new.revision < old.revision else (*tokens[:i], token, *tokens[i + 1 :])
        if old.incarnations > new.incarnations:
            return (*tokens[:i], token, *tokens[i:])
    return (*tokens, token)


def _parse(token: str) -> _Position:
    """Parses a token in the format of proto/consistencytoken: a 16-byte cluster ID, three varints and a 4-byte checksum.

    The varints are the cluster's incarnation, the tenant's incarnation and the revision. Tokens in any other format all parse to the same
    position.
    """
    if not token.startswith("pt1_"):
        return _Position(b"", [], 0)
    raw = base64.urlsafe_b64decode(token.removeprefix("pt1_") + "==")

    position, value, shift = [], 0, 0
    for byte in raw[16:-4]:
        value |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            position.append(value)
            value, shift = 0, 0
    return _Position(raw[:16], position[:2], position[2] if len(position) > 2 else 0)
