"""Protects the routes of a FastAPI application."""

import logging
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Literal

from fastapi import Depends, HTTPException

from ._client import AsyncClient
from ._errors import PembaError
from ._headers import Headers
from ._model import UNSET, Check, Consistency, Tuple, is_valid_id

_log = logging.getLogger("pemba")


def require(
    client: AsyncClient, rule: Callable[..., Check | None | Awaitable[Check | None]], *,
    consistency: Consistency | None = None, denied_status: Literal[403, 404] = 403,
) -> Any:
    """Returns a dependency for a route's "dependencies" list. It passes the result of rule to authorize.

    The rule is itself a dependency, so FastAPI gives it path parameters, headers and the results of other dependencies.
    """

    async def dependency(check: Any = Depends(rule)) -> None:
        await authorize(client, check, consistency=consistency, denied_status=denied_status)

    return Depends(dependency)


async def authorize(
    client: AsyncClient, check: Check | None, *, tenant: str = UNSET, headers: Headers | None = None, consistency: Consistency | None = None,
    contextual_tuples: Iterable[Tuple] = (), denied_status: Literal[403, 404] = 403,
) -> None:
    """Returns normally only if the check is allowed.

    Otherwise it raises an HTTPException: 401 if the check is None or its subject has no ID, 400 for a malformed ID, denied_status for a
    denied or conditional decision, or 503 if an error prevents a decision. The error goes to the logger "pemba".
    """
    if check is None or not check.subject.id:
        raise HTTPException(401)
    if not is_valid_id(check.object.id) or not is_valid_id(check.subject.id):
        raise HTTPException(400)

    try:
        is_allowed = await client.check(check, tenant=tenant, headers=headers, consistency=consistency, contextual_tuples=contextual_tuples)
    except PembaError as error:
        _log.error("access cannot be decided: %s", error)
        raise HTTPException(503) from error
    if not is_allowed:
        raise HTTPException(denied_status)
