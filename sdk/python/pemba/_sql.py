"""Renders the leaves of a row filter as SQL.

client/row_filter_sql.go renders the same text, and explains the casts, the collations and the two forms of UUIDs.
"""

import json
from collections.abc import Callable

from ._columns import Column, ColumnType

# Adds a parameter, and returns its placeholder.
Bind = Callable[[object], str]

# Maps the integer column types to their names in PostgreSQL.
_INTEGER_TYPES = {"integer": "bigint", "int32": "integer"}


def _postgresql(value: str, type: ColumnType, ids: list[str], bind: Bind) -> str:
    # The other clients send an array literal, but asyncpg accepts only lists.
    if type in _INTEGER_TYPES:
        return f"{value} = ANY (CAST({bind([int(id) for id in ids])} AS {_INTEGER_TYPES[type]}[]))"
    if type == "uuid":
        return f"{value} = ANY (CAST({bind(ids)} AS uuid[]))"
    return f'{value} = ANY (CAST({bind(ids)} AS text[]) COLLATE "default")'


def _mysql(value: str, type: ColumnType, ids: list[str], bind: Bind) -> str:
    items = [f"CAST({bind(id)} AS SIGNED)" if type in _INTEGER_TYPES else bind(id) for id in ids]
    if type != "text":
        return f"{value} IN ({', '.join(items)})"
    items[0] = f"CONVERT({items[0]} USING utf8mb4) COLLATE utf8mb4_bin"
    return f"({value} IN ({', '.join(items)}) AND LENGTH({value}) = LENGTH(RTRIM({value})))"


def _sqlite(value: str, type: ColumnType, ids: list[str], bind: Bind) -> str:
    array = f"[{','.join(ids)}]" if type in _INTEGER_TYPES else json.dumps(ids, ensure_ascii=False, separators=(",", ":"))
    return f"{value}{' COLLATE BINARY' if type == 'text' else ''} IN (SELECT +value FROM json_each({bind(array)}))"


DIALECTS = {"postgresql": _postgresql, "mysql": _mysql, "sqlite": _sqlite}


def render_in(dialect: str, column: Column, ids: list[str], bind: Bind) -> str:
    """Returns a parenthesized SQL condition that is true if the column has one of the IDs."""
    if not ids:
        return "(1 = 0)"
    if column.type == "uuid" and dialect != "postgresql":
        ids = ids + [id.replace("-", "") for id in ids]
    value = f"({column.sql})"
    test = value if column.type == "boolean" else DIALECTS[dialect](value, column.type, ids, bind)
    return "(" + column.template.replace("{}", test) + ")"
