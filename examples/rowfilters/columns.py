"""Describes the tables in tables.sql for the Python recipes."""

from pemba import Column

COLUMNS = {
    "id": Column("documents.id", "integer"),
    "folder@folder": Column("documents.folder_id", "integer"),
    "private@user:*": Column("documents.private", "boolean"),
}
