"""Compares two ways to fetch a page and a total from PostgreSQL: listing all allowed IDs, and a row filter.

row_filter_test.go starts the servers and runs this script. It prints Markdown tables, and fails if an answer is wrong.
bench/results/row-filters.md describes the method.
"""

import argparse
import ctypes
import gc
import http.client
import io
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, NamedTuple, TypeVar

import pemba
import psycopg2
from dataset import ADMIN, MEMBER, STATUSES, Customer, Row, grant_to_member, member_tuples

T = TypeVar("T")

PAGE_SIZE = 25
OFFSET = 2 * PAGE_SIZE
TIMEOUT_SECONDS = 600
COLUMNS = {
    "id": pemba.Column("id", "integer"),
    "project@project": pemba.Column("project_id", "integer"),
    "folder@folder": pemba.Column("folder_id", "integer"),
}


class Setting(NamedTuple):
    """The size of a run. The first three fields describe the largest customer."""

    users: int
    projects: int
    documents: int
    other_customers: int
    other_documents: int
    turns: int
    burst: int


SETTINGS = {
    "full": Setting(users=2000, projects=600, documents=300_000, other_customers=999, other_documents=200_000, turns=5, burst=500),
    "smoke": Setting(users=40, projects=60, documents=3000, other_customers=9, other_documents=200, turns=1, burst=5),
}


class Page(NamedTuple):
    ids: list[int]
    total: int


def cpu_clock(pid: int) -> int:
    """Returns the ID of the clock that counts the CPU time of all threads of a process."""
    clock = ctypes.c_int()
    error = ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock))
    if error:
        raise OSError(error, f"find the CPU clock of process {pid}")
    return clock.value


def readable_by(user: str) -> pemba.ObjectQuery:
    return pemba.ObjectQuery("document", "read", pemba.Subject("user", user))


class Application:
    """A list page with its connections to pemba and PostgreSQL."""

    def __init__(self, args: argparse.Namespace) -> None:
        self.binary, self.addr = args.binary, args.addr
        self.client = pemba.Client([f"http://{args.addr}"], timeout=TIMEOUT_SECONDS)
        connection = psycopg2.connect(args.database)
        connection.autocommit = True
        self.cursor = connection.cursor()
        self.clocks = [cpu_clock(pid) for pid in (os.getpid(), args.pid, connection.get_backend_pid())]

    def import_tuples(self, tuples: Iterable[str]) -> None:
        with tempfile.NamedTemporaryFile("w") as file:
            file.writelines(line + "\n" for line in tuples)
            file.flush()
            result = subprocess.run([self.binary, "import", file.name, "--addr", self.addr, "--timeout", f"{TIMEOUT_SECONDS}s"], capture_output=True, text=True)
        if result.returncode != 0:
            sys.exit(f"import tuples: {result.stderr}")

    def create_table(self, rows: Iterable[Row]) -> None:
        self.cursor.execute("CREATE TABLE documents (id bigint, project_id bigint NOT NULL, folder_id bigint, status text, modified bigint, title text)")
        # In order of time, the rows of all customers and projects are interleaved, as they are in a real table.
        lines = ("\t".join(map(str, row)) + "\n" for row in sorted(rows, key=lambda row: row.modified))
        self.cursor.copy_from(io.StringIO("".join(lines)), "documents")
        self.cursor.execute("ALTER TABLE documents ADD PRIMARY KEY (id)")
        for columns in ("project_id", "folder_id", "status, modified, id"):
            self.cursor.execute(f"CREATE INDEX ON documents ({columns})")
        self.cursor.execute("VACUUM ANALYZE documents")

    def add_composite_indexes(self) -> None:
        """Lets both methods test the status without reading the table."""
        for column in COLUMNS.values():
            self.cursor.execute(f"CREATE INDEX ON documents ({column.sql}, status)")

    def select(self, where: str, params: Sequence[Any], status: str) -> Page:
        """Runs the two queries of a paginator."""
        matches = f"FROM documents WHERE {where} AND status = %s"
        self.cursor.execute(f"SELECT count(*) {matches}", [*params, status])
        (total,) = self.cursor.fetchone()
        self.cursor.execute(f"SELECT id, title {matches} ORDER BY modified DESC, id DESC LIMIT {PAGE_SIZE} OFFSET {OFFSET}", [*params, status])
        return Page([row[0] for row in self.cursor], total)

    def page_from_all_ids(self, user: str, status: str) -> Page:
        # One array literal is much cheaper than a parameter for each ID. The listed IDs need no further check.
        ids = ",".join(self.client.list_objects(readable_by(user)))
        return self.select("id = ANY(%s::bigint[])", ["{" + ids + "}"], status)

    def page_from_filter(self, user: str, status: str) -> Page:
        row_filter = self.client.row_filter(readable_by(user), columns=COLUMNS)
        where, params = row_filter.sql("postgresql")
        ids, total = self.select(where, params, status)
        return Page(self.client.check_page(row_filter, ids, id=str), total)

    def filter_size(self, user: str) -> int:
        row_filter = self.client.row_filter(readable_by(user), columns=COLUMNS)
        if row_filter.fallback_message:
            sys.exit(f"the filter of user {user} fell back to a list of IDs: {row_filter.fallback_message}")
        return row_filter.fold(in_=lambda _, ids: len(ids), not_in=lambda _, ids: len(ids), or_=sum, and_=sum)

    def measure(self, action: Callable[[], T]) -> tuple[T, list[float]]:
        """Returns the result of an action, and the CPU milliseconds that Python, pemba and PostgreSQL used meanwhile."""
        before = [time.clock_gettime(clock) for clock in self.clocks]
        result = action()
        return result, [1000 * (time.clock_gettime(clock) - start) for clock, start in zip(self.clocks, before)]


def expected_page(visible: list[Row], status: str) -> Page:
    matches = sorted(((row.modified, row.id) for row in visible if row.status == status), reverse=True)
    return Page([document for _, document in matches[OFFSET:OFFSET + PAGE_SIZE]], len(matches))


def compare_pages(app: Application, name: str, user: str, visible: list[Row], turns: int) -> None:
    """Alternates between the two methods, and prints the median turn of each."""
    methods = {"list all IDs": app.page_from_all_ids, "row filter": app.page_from_filter}
    costs: dict[str, list[list[float]]] = {method: [] for method in methods}
    for turn in range(turns):
        status = STATUSES[turn % len(STATUSES)]
        want = expected_page(visible, status)
        for method, fetch in methods.items():
            got, cost = app.measure(partial(fetch, user, status))
            if got != want or len(got.ids) != PAGE_SIZE:
                sys.exit(f"{name}, {method}, status {status}: got {got}, want the full page {want}")
            costs[method].append(cost)
    medians = [sorted(costs[method], key=sum)[turns // 2] for method in methods]
    for method, cost in zip(methods, medians):
        cells = " | ".join(f"{ms:,.1f} ms" for ms in [*cost, sum(cost)])
        print(f"| {name} who sees {len(visible):,} | {method} | {cells} | {sum(medians[0]) / sum(cost):.1f} |")


def report_pages(app: Application, title: str, largest: Customer, turns: int) -> None:
    print(f"\n{title}:\n\n| User | Method | Python | pemba | PostgreSQL | Total CPU time | Speedup |\n|---|---|---:|---:|---:|---:|---:|")
    compare_pages(app, "an admin", ADMIN, largest.rows, turns)
    compare_pages(app, "a member", MEMBER, [row for row in largest.rows if grant_to_member(row)], turns)


def describe_filter(app: Application, other_customers: int, turns: int) -> str:
    """Returns a table row about the member's filter. It takes the cheapest request, because a node has background work after an import."""
    results = [app.measure(partial(app.filter_size, MEMBER)) for _ in range(10 * turns)]
    return f"| {other_customers} | {results[0][0]:,} | {min(server for _, (_, server, _) in results):.1f} ms |"


def count_rejected_lists(addr: str, users: list[str]) -> int:
    """Sends one list request for each user at once. It uses plain HTTP, because the client would hide rejections by retrying."""
    connections = [http.client.HTTPConnection(addr, timeout=TIMEOUT_SECONDS) for _ in users]
    for connection in connections:
        connection.connect()
    for connection, user in zip(connections, users):
        body = {"type": "document", "permission": "read", "subject": {"type": "user", "id": user}}
        connection.request("POST", "/pemba.v1.PermissionService/ListObjects", json.dumps(body))
    return sum(connection.getresponse().status != 200 for connection in connections)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--setting", required=True, choices=SETTINGS)
    parser.add_argument("--database", required=True, help="URL of an empty PostgreSQL database on this machine")
    parser.add_argument("--binary", required=True, help="path of the pemba binary")
    parser.add_argument("--addr", required=True, help="address of a node that has loaded examples/saas.yaml")
    parser.add_argument("--pid", required=True, type=int, help="process ID of that node")
    args = parser.parse_args()
    setting, app = SETTINGS[args.setting], Application(args)

    largest = Customer(0, setting.users, setting.projects, setting.documents)
    others = [Customer(i + 1, 20, 4, (setting.other_documents + i) // setting.other_customers) for i in range(setting.other_customers)]
    few = len(others) // 100 + 1
    app.import_tuples(line for customer in [largest, *others[:few]] for line in customer.tuples())
    app.import_tuples(member_tuples(largest))
    with_few = describe_filter(app, few, setting.turns)
    app.import_tuples(line for customer in others[few:] for line in customer.tuples())
    app.create_table(row for customer in [largest, *others] for row in customer.rows)
    with_all = describe_filter(app, len(others), setting.turns)
    # Otherwise, Python's garbage collector would scan the generated rows during the measurements.
    gc.freeze()

    report_pages(app, "With an index on each foreign key", largest, setting.turns)
    app.add_composite_indexes()
    report_pages(app, "With indexes that also contain the status", largest, setting.turns)
    print("\nThe member's filter, before and after the number of other customers grows:")
    print(f"\n| Other customers | Values in the member's filter | pemba's CPU time |\n|---:|---:|---:|\n{with_few}\n{with_all}")
    rejected = count_rejected_lists(args.addr, [f"{customer.number}/0" for customer in others[:setting.burst]])
    print(f"\nIn a burst of {setting.burst} small lists, {rejected} were rejected.\n")


if __name__ == "__main__":
    main()
