#!/usr/bin/env python3
"""Prints the documents that a user may view, newest first, from SQLite and pemba's JSON API.

Usage: search.py USER. docs/search.md explains it.
"""
import json
import os
import sqlite3
import sys
import urllib.request


def call(method, request):
    """Returns the response of a method of the PermissionService, or raises HTTPError."""
    url = f"http://{os.environ.get('PEMBA_ADDR', '127.0.0.1:50051')}/pemba.v1.PermissionService/{method}"
    with urllib.request.urlopen(url, json.dumps(request).encode(), timeout=5) as response:
        return json.load(response)


def fetch(db, after, limit, candidates):
    """Returns the next rows as (created, id)."""
    where, values = ["true"], []
    if after:
        where.append("(created, id) < (?, ?)")
        values += after
    if candidates is not None:
        where.append("(folder_id IN (SELECT value FROM json_each(?)) OR id IN (SELECT value FROM json_each(?)))")
        values += [json.dumps([c["subject"]["id"] for c in candidates if c.get("relation", "") == r]) for r in ("folder", "")]
    query = f"SELECT created, id FROM documents WHERE {' AND '.join(where)} ORDER BY created DESC, id DESC LIMIT ?"
    return db.execute(query, values + [limit]).fetchall()


def search(db, user, size, after=None, max_checks=20_000):
    """Returns a page of rows, and the row after which the next page begins, or None."""
    question = {"permission": "view", "subject": {"type": "user", "id": user}}
    page, view, candidates, asked, limit = [], None, None, False, min(2 * size, 1000)
    while max_checks > 0:
        limit = min(limit, max_checks)
        rows = fetch(db, after, limit, candidates)
        if not rows:
            return page, None
        items = [{"object": {"type": "document", "id": row[1]}, **question} for row in rows]
        answer = call("BatchCheck", {"items": items, "consistency": view})
        view, max_checks = {"exactly": answer["token"]}, max_checks - len(rows)
        for after, result in zip(rows, answer["results"]):
            if result.get("error") and result["error"]["field"].endswith("object.id"):
                continue  # no tuple can have this ID, so nobody may view the row
            if result.get("error"):
                raise RuntimeError(result["error"]["message"])
            if result["decision"] == "DECISION_ALLOWED":
                page.append(after)
            if len(page) == size:
                return page, after
        if len(rows) < limit:
            return page, None
        if asked:
            limit = min(2 * limit, 1000)
        else:
            asked, found = True, call("ListObjects", {"type": "document", "through": ["folder"], "consistency": view, **question})
            if not found["tooManyCandidates"]:
                candidates = found["candidates"]
    return page, after  # incomplete: the user may not see this row


def main():
    db = sqlite3.connect(":memory:")
    db.execute("CREATE TABLE documents (id TEXT PRIMARY KEY, folder_id TEXT, created INTEGER)")
    db.executemany("INSERT INTO documents VALUES (?, ?, ?)", [("welcome", "handbook", 1), ("poster", None, 2), ("budget", "plans", 3)])
    db.executemany("INSERT INTO documents VALUES (?, 'archive', 4)", [(f"old{i}",) for i in range(1000)])
    after = None
    while True:
        page, after = search(db, sys.argv[1], 2, after)
        if page:
            print(*(row[1] for row in page))
        if after is None:
            return


if __name__ == "__main__":
    main()
