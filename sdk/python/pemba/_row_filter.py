"""Row filters, as in client/row_filter.go. docs/guides/row-filters.md explains how to use them."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Literal, TypeVar

from . import wire
from ._columns import Column, can_hold, can_ignore
from ._errors import PembaError
from ._headers import Headers
from ._model import Consistency, ObjectQuery, Tuple
from ._sql import DIALECTS, render_in

T = TypeVar("T")

# The maximum depth of a filter's tree, as guaranteed by the API.
_MAX_DEPTH = 32

# A temporary placeholder for %s, used until the other percent signs in the SQL are escaped. SQL cannot contain this character.
_MARK = "\0"

_PLACEHOLDERS = {"format": _MARK, "qmark": "?", "dollar": "${}"}


@dataclass(frozen=True)
class Within:
    """Selects the rows in which a column has one of the IDs. The column's relation must be declared single. With no IDs, no row matches."""

    column: str
    ids: Sequence[str]


@dataclass(frozen=True)
class Request:
    """The request that produced a filter. check_page uses it to check rows with the same query and options."""

    query: ObjectQuery
    tenant: str
    headers: Headers | None
    consistency: Consistency | None
    contextual_tuples: list[Tuple]


@dataclass(frozen=True)
class _Test:
    is_negated: bool
    column: str
    ids: list[str]


@dataclass(frozen=True)
class _Junction:
    is_or: bool
    operands: list["_Test | _Junction"]


class RowFilter:
    """A predicate that selects the rows that a subject may access. Threads may share it.

    Add it to a query with sql or fold, and pass the rows that you display through the client's check_page. It can contain
    other customers' IDs, so never send it to a browser.

    Attributes:
        consistency_token: The consistency token of the revision that was read.
        fallback_message: Explains why the filter is a plain list of IDs, or is empty if it is not. The filter is still exact.
        missing_context: The caveat parameters that the request lacked. Rows that depend on them do not match.
    """

    def __init__(self, response: wire.GetRowFilterResponse, columns: dict[str, Column], request: Request) -> None:
        if not response.get("consistencyToken"):
            raise _malformed("no consistency token")
        self.consistency_token = response["consistencyToken"]
        self.fallback_message = response.get("message", "")
        self.missing_context = response.get("missingContext", [])
        self._root = _decode_node(response.get("filter"), columns, 1)
        self._columns = columns
        self._request = request

    def sql(
        self, dialect: str, before: Sequence[object] = (), *, paramstyle: Literal["format", "qmark", "dollar"] | None = None,
    ) -> tuple[str, list[Any]]:
        """Returns a parenthesized condition for a WHERE clause, and its parameters. IDs never appear in the text.

        The text uses the table names from your columns, so use it only in queries whose aliases you control. With an ORM, use fold.

        Args:
            dialect: "postgresql", "sqlite", or "mysql", which includes MariaDB. Anything else raises ValueError.
            before: The query's parameters that precede the condition. The returned parameters begin with them.
            paramstyle: "format" writes %s, "qmark" writes ?, and "dollar" writes $1, as asyncpg needs. The default is "qmark" for SQLite,
                and "format" otherwise.
        """
        if dialect not in DIALECTS:
            raise ValueError(f'unknown dialect {dialect!r}; use "postgresql", "mysql" or "sqlite"')
        style = paramstyle or ("qmark" if dialect == "sqlite" else "format")
        if style not in _PLACEHOLDERS:
            raise ValueError(f'unknown paramstyle {style!r}; use "format", "qmark" or "dollar"')
        if isinstance(before, str):
            raise TypeError("before must be a list of parameters, not a string")
        for name, column in self._columns.items():
            if not column.sql:
                raise ValueError(f'the column "{name}" has no SQL expression')

        values = list(before)

        def bind(value: object) -> str:
            values.append(value)
            return _PLACEHOLDERS[style].format(len(values))

        def test(column: str, ids: list[str]) -> str:
            return render_in(dialect, self._columns[column], ids, bind)

        text = self.fold(
            in_=test,
            # Use IS NOT TRUE, because NOT would drop the rows for which the test is NULL.
            not_in=lambda column, ids: f"({test(column, ids)} IS NOT TRUE)",
            or_=lambda operands: f"({' OR '.join(operands)})",
            and_=lambda operands: f"({' AND '.join(operands)})",
        )
        if style == "format":
            text = text.replace("%", "%%").replace(_MARK, "%s")
        return text, values

    def fold(
        self, *, in_: Callable[[str, list[str]], T], not_in: Callable[[str, list[str]], T], or_: Callable[[list[T]], T], and_: Callable[[list[T]], T],
    ) -> T:
        """Translates the filter for a query builder or a search engine, from the leaves up. It raises TypeError if a function returns None.

        Args:
            in_: Matches the rows that have any of the IDs in a column. The IDs are canonical for the column's type. They can be empty only
                for the column "id", and then no row must match.
            not_in: The exact negation of in_. Unlike SQL's NOT IN, it must match NULL. Without IDs, it matches every row.
            or_: Matches if any operand does. It gets at least one.
            and_: Matches if all operands do. It gets at least one.
        """

        def visit(node: _Test | _Junction) -> T:
            if isinstance(node, _Test):
                result = (not_in if node.is_negated else in_)(node.column, list(node.ids))
            else:
                result = (or_ if node.is_or else and_)([visit(operand) for operand in node.operands])
            # Many query builders read None as "no condition".
            if result is None:
                raise TypeError("a function of fold returned None")
            return result

        return visit(self._root)


def encode_within(within: Within) -> dict[str, Any]:
    if not isinstance(within, Within) or isinstance(within.ids, str):
        raise TypeError("within must be a Within with a list of IDs; omit it to filter the whole table")
    ids = list(within.ids)
    if not all(isinstance(id, str) for id in ids):
        raise TypeError("the IDs of within must be strings")
    return {"column": within.column, "ids": ids}


def _malformed(problem: str) -> PembaError:
    return PembaError(f"the node's row filter has {problem}", "internal", reason="INVALID_RESPONSE")


def _decode_node(message: Any, columns: dict[str, Column], depth: int) -> _Test | _Junction:
    if depth > _MAX_DEPTH:
        raise _malformed("too many levels")
    if isinstance(message, dict) and len(message) == 1:
        [(op, body)] = message.items()
        if op in ("isIn", "notIn") and body:
            return _decode_test(op == "notIn", body.get("column", ""), body.get("ids", []), columns)
        if op in ("anyOf", "allOf") and body and body.get("operands"):
            return _Junction(op == "anyOf", [_decode_node(operand, columns, depth + 1) for operand in body["operands"]])
    raise _malformed("a missing, empty or unknown node")


def _decode_test(is_negated: bool, column: str, listed: list[str], columns: dict[str, Column]) -> _Test:
    if column not in columns:
        raise _malformed(f'the unknown column "{column}"')
    if is_negated and not listed:
        raise _malformed("an empty exclusion")
    type = columns[column].type
    ids = [id for id in listed if can_hold(type, id)]
    if is_negated and (misspelled := [id for id in set(listed).difference(ids) if not can_ignore(type, id)]):
        # The application may spell its IDs differently. Ignoring this ID would then remove a ban.
        problem = f'the filter excludes the ID "{min(misspelled)}" from the column "{column}", but that is not a canonical {type}'
        raise PembaError(f"{problem}; correct the tuple or the column's type", "invalid_argument", reason="INVALID_FIELD", field="columns")
    return _Test(is_negated, column if ids else "id", ids)
