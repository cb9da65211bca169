"""Describes an application's table for a row filter, as client/row_filter_columns.go does."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

ColumnType = Literal["text", "integer", "int32", "uuid", "boolean"]

_INTEGER = re.compile(r"0|-?[1-9][0-9]*")
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


@dataclass(frozen=True)
class Column:
    """Describes where and how a table stores IDs. Its SQL becomes part of the query verbatim, so it must never come from user input.

    Attributes:
        sql: The expression for the value, such as "documents.folder_id". It may be empty if you only use RowFilter.fold.
        type: An "integer" has 64 bits and no leading zeros, and a "uuid" is in lowercase with hyphens. Other IDs match no row, and a
            filter that excludes one is an error. "boolean" is the type of wildcard columns, such as "private@user:*". Use "int32" for
            PostgreSQL's integer and serial, where it is many times faster than "integer". It ignores IDs outside its range.
        template: A condition in which {} is replaced by the test on the sql expression. Use it for a join table, as in
            "documents.id IN (SELECT document_id FROM shares WHERE {})", or for a polymorphic column, as in "parent_type = 'folder' AND {}".
    """

    sql: str
    type: ColumnType
    template: str = "{}"


def validate_columns(columns: Mapping[str, Column]) -> dict[str, Column]:
    """Returns a copy of the columns, or raises TypeError or ValueError."""
    if not isinstance(columns, Mapping) or not all(isinstance(c, Column) and isinstance(c.sql, str) for c in columns.values()):
        raise TypeError('columns must be a mapping such as {"id": Column("documents.id", "integer")}')
    if "id" not in columns:
        raise ValueError("the column \"id\" is missing; map it to the column that holds the object's ID")
    for name, column in columns.items():
        types = ["boolean"] if name.endswith(":*") else ["text", "integer", "int32", "uuid"]
        if column.type not in types:
            raise ValueError(f'the type of the column "{name}" must be {" or ".join(types)}, but is {column.type!r}')
        if column.template.count("{}") != 1:
            raise ValueError(f'the template of the column "{name}" must contain {{}} exactly once')
    return dict(columns)


def can_ignore(type: ColumnType, id: str) -> bool:
    """Reports whether it is safe to ignore an ID that the column type cannot hold. It is safe unless the ID could be another spelling of a valid value."""
    return type == "int32" and _INTEGER.fullmatch(id) is not None


def can_hold(type: ColumnType, id: str) -> bool:
    if type in ("integer", "int32"):
        bound = 1 << 31 if type == "int32" else 1 << 63
        return len(id) <= 20 and _INTEGER.fullmatch(id) is not None and -bound <= int(id) < bound
    if type == "uuid":
        return _UUID.fullmatch(id) is not None
    return type == "text" or id == "*"
