"""Checks, stores, reads and writes back each value in the table of values_test.go."""

import json
import sys
from collections import UserDict
from concurrent.futures import Future
from datetime import datetime, timedelta, timezone
from decimal import Decimal

from pemba import Caveat, Check, Client, Filter, Object, PembaError, Subject, Tuple

TABLE_TYPES = {t.__name__: t for t in (UserDict, Future, datetime, timedelta, timezone, Decimal)}

url, rows = sys.argv[1:]
client = Client([url], timeout=120, read_your_writes=True)
subject = Subject("user", "ida")


def outcome(call, argument):
    try:
        return str(call(argument)).lower()
    except (TypeError, ValueError):
        return "error"
    except PembaError as error:
        if error.code in ("invalid_argument", "failed_precondition"):
            return "error"
        raise


def store(grant):
    client.write(touch=[grant])
    return client.check(Check(grant.object, "has", subject))


results = {}
for row, source in json.loads(rows):
    context = {"v": eval(source, TABLE_TYPES)}
    asked = outcome(client.check, Check(Object(row, "asked"), "has", subject, context))
    stored = outcome(store, Tuple(Object(row, "python"), "has", subject, Caveat(f"{row}_holds", context)))

    rewritten = "error"
    for grant in client.read_tuples(Filter(type=row, id="python")):
        rewritten = outcome(store, grant)

    results[row] = f"{asked} {stored} {rewritten}"
print(json.dumps(results))
