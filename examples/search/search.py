#!/usr/bin/env python3
"""Prints the documents that a user may view, newest first, from SQLite and pemba.

Usage: search.py USER. docs/guides/search.md explains it.
"""
import json
import os
import sqlite3
import sys
from typing import NamedTuple

import pemba


class Document(NamedTuple):
    created: int
    id: str


def newest(db: sqlite3.Connection, query: pemba.RowQuery[Document]) -> list[Document]:
    where = ["true"]
    values: list[int | str] = []
    if query.after:
        where.append("(created, id) < (?, ?)")
        values += [query.after.created, query.after.id]
    if query.candidates:
        where.append("(folder_id IN (SELECT value FROM json_each(?)) OR id IN (SELECT value FROM json_each(?)))")
        values += [json.dumps([folder.id for folder in query.candidates.subjects["folder"]]), json.dumps(query.candidates.ids)]
    sql = f"SELECT created, id FROM documents WHERE {' AND '.join(where)} ORDER BY created DESC, id DESC LIMIT ?"
    return [Document(*row) for row in db.execute(sql, [*values, query.limit])]


def visible_page(client: pemba.Client, db: sqlite3.Connection, user: str, after: Document | None) -> pemba.SearchPage[Document]:
    query = pemba.ObjectQuery("document", "view", pemba.Subject("user", user))
    return client.search(query, through=["folder"], page_size=2, after=after, id=lambda document: document.id, rows=lambda q: newest(db, q))


def main() -> None:
    client = pemba.Client([f"http://{os.environ.get('PEMBA_ADDR', '127.0.0.1:50051')}"], timeout=30)
    db = sqlite3.connect(":memory:")
    db.execute("CREATE TABLE documents (id TEXT PRIMARY KEY, folder_id TEXT, created INTEGER)")
    db.executemany("INSERT INTO documents VALUES (?, ?, ?)", [("welcome", "handbook", 1), ("poster", None, 2), ("budget", "plans", 3)])
    db.executemany("INSERT INTO documents VALUES (?, 'archive', 4)", [(f"old{i}",) for i in range(1000)])
    after = None
    while True:
        page = visible_page(client, db, sys.argv[1], after)
        if page.rows:
            print(*(document.id for document in page.rows))
        after = page.next
        if after is None:
            return


if __name__ == "__main__":
    main()
