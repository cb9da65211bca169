"""The consistency token of a client's newest write to each tenant."""

import base64

from ._errors import PembaError
from ._process import current_process


class WriteTokens:
    def __init__(self) -> None:
        self._by_tenant: dict[str, str] = {}  # guarded by the lock of the process

    def newest(self, tenant: str) -> str | None:
        with current_process().lock:
            return self._by_tenant.get(tenant)

    def record(self, tenant: str, token: str) -> None:
        """Stores a token unless a newer one is known. Responses may arrive in another order than the writes took effect."""
        with current_process().lock:
            if not _is_older(token, self._by_tenant.get(tenant, "")):
                self._by_tenant[tenant] = token

    def drop_if_refused(self, tenant: str, token: str, error: PembaError) -> bool:
        """Reports whether the error says that the cluster no longer accepts the token, and if so forgets the token.

        That happens after the cluster was restored, or the tenant was deleted and created again.
        """
        is_refused = error.reason in ("FOREIGN_TOKEN", "OLD_INCARNATION", "OTHER_TENANT", "TOKEN_AHEAD")
        with current_process().lock:
            if is_refused and self._by_tenant.get(tenant) == token:
                del self._by_tenant[tenant]
        return is_refused


def _is_older(a: str, b: str) -> bool:
    """Tokens of an unknown format or of different clusters cannot be compared, so neither is older."""
    if not a.startswith("pt1_") or not b.startswith("pt1_"):
        return False
    (cluster_a, position_a), (cluster_b, position_b) = _parse(a), _parse(b)
    return cluster_a == cluster_b and position_a < position_b


def _parse(token: str) -> tuple[bytes, list[int]]:
    """Reads the format of proto/consistencytoken: 16 bytes of the cluster, three varints and a checksum of 4 bytes.

    The varints are the incarnations of the cluster and of the tenant, and the revision.
    """
    raw = base64.urlsafe_b64decode(token.removeprefix("pt1_") + "==")
    position, value, shift = [], 0, 0
    for byte in raw[16:-4]:
        value |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            position.append(value)
            value, shift = 0, 0
    return raw[:16], position
