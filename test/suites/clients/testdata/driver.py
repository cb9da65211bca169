"""The driver for the Python clients. Its argument is Python or AsyncPython. ../go_driver_test.go describes the commands."""
import asyncio
import contextvars
import importlib
import inspect
import itertools
import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

import pemba
from pemba import Check, Filter, Object, ObjectQuery, Subject, SubjectQuery, Tuple
from pemba._tokens import WriteTokens

IS_ASYNC = sys.argv[1] == "AsyncPython"
Client = pemba.AsyncClient if IS_ASYNC else pemba.Client
loop = importlib.import_module("uvloop" if os.environ.get("USE_UVLOOP") else "asyncio").new_event_loop()
real_time = time.time
context_headers = contextvars.ContextVar("context_headers", default=None)
COLUMNS = {"id": pemba.Column("", "text"), "folder@folder": pemba.Column("", "text")}


def matches(filter, row):
    values = dict(zip(COLUMNS, row.split("/")))
    return filter.fold(in_=lambda column, ids: values[column] in ids, not_in=lambda column, ids: values[column] not in ids, or_=any, and_=all)


def wait(result):
    return loop.run_until_complete(result) if IS_ASYNC else result


def take(items, count=None):
    async def collect():
        found = []
        async for item in items:
            found.append(item)
            if len(found) == count:
                await items.aclose()
        return found

    return wait(collect()) if IS_ASYNC else list(itertools.islice(items, count))


def describe(error):
    return f"error {error.reason or ''}".strip()


def outcome(function, *args):
    try:
        return function(*args)
    except pemba.PembaError as error:
        return describe(error)
    except (TypeError, ValueError):
        return "refused"


def check_of(user, text, context=None):
    document, permission = text.split("/")
    return Check(Object("document", document), permission, Subject("user", user), context)


def removal_text(r):
    return f"deleted={','.join(t.object.id for t in r.deleted_tuples)} kept={','.join(k.tuple.object.id for k in r.kept_tuples)} {r.consistency_token}"


def filter_of(message):
    subject = {f"subject_{name}": value for name, value in message.pop("subject", {}).items()}
    return Filter(**{name.replace("idPrefix", "id_prefix"): value for name, value in message.items()}, **subject)


def viewer(document, user):
    return Tuple(Object("document", document), "viewer", Subject("user", user))


class Driver:
    edge_config = {}

    def edge(self, addr, key):
        self.edge_config = {"edge": None if addr == "-" else f"http://{addr}", "edge_key": key.strip("-")}
        return "ok"

    def gateway(self, token):
        context_headers.set({"X-Gateway-Token": token})
        return "ok"

    def expand(self, document):
        wait(self.client.call("PermissionService/Expand", {"object": {"type": "document", "id": document}, "permission": "view"}))
        return "ok"

    def connect(self, tenant, seconds, key, *addrs):
        urls = [addr if "/" in addr else f"http://{addr}" for addr in addrs]
        credential = (lambda: Path(key[1:]).read_text().strip()) if key.startswith("@") else key.strip("-")
        self.client = Client(
            urls, tenant=tenant, timeout=float(seconds), key=credential, headers=context_headers.get, read_your_writes=True, **self.edge_config
        )
        return "ok"

    def check(self, document, permission, user, hour=None):
        response = wait(self.client.decide(check_of(user, f"{document}/{permission}", hour and {"hour": int(hour)})))
        return f"{response.decision} {json.dumps(bool(response))}"

    def checks(self, user, *texts):
        return self.check_at_once([(check_of(user, text), None) for text in texts])

    def tagged(self, user, *documents):
        return self.check_at_once([(check_of(user, f"{id}/view"), {"x-request-id": f"req-{id}"}) for id in documents])

    def check_at_once(self, calls):
        async def gather():
            return await asyncio.gather(*(self.client.check(check, headers=headers) for check, headers in calls), return_exceptions=True)

        if IS_ASYNC:
            results = wait(gather())
        else:
            with ThreadPoolExecutor(8) as pool:
                futures = [pool.submit(self.client.check, check, headers=headers) for check, headers in calls]
            results = [future.exception() or future.result() for future in futures]
        return ", ".join(describe(result) if isinstance(result, Exception) else json.dumps(result) for result in results)

    def traced(self, traceparent, document, user):
        context = contextvars.copy_context()
        context.run(context_headers.set, {"traceparent": traceparent})
        return json.dumps(context.run(lambda: wait(self.client.check(check_of(user, f"{document}/view")))))

    def empty(self):
        batch, written = wait(self.client.batch_check([])), wait(self.client.write(touch=[]))
        guarded = outcome(lambda: wait(self.client.write(if_absent=[Filter(type="document", id="none")])))
        counts = f"+{written.created} -{written.deleted}"
        return f"{len(batch.results)} {batch.consistency_token or 'none'}, {counts} {written.consistency_token or 'none'}, {guarded}"

    def many(self, user, count):
        response = wait(self.client.batch_check(check_of(user, f"d{i}/view") for i in range(int(count))))
        return f"{len(response.results)} {sum(map(bool, response.results))} {response.consistency_token or 'none'}"

    def batch(self, user, *texts):
        response = wait(self.client.batch_check(check_of(user, text) for text in texts))
        return ", ".join(describe(result.error) if result.error and not result else json.dumps(result.allowed) for result in response.results)

    def explain(self, document, user):
        explanation = wait(self.client.explain(check_of(user, f"{document}/view")))
        return f"{explanation.decision} {explanation.text.splitlines()[0]}"

    def authorized(self, operation, document, user, actor, hour, contextual, *texts):
        updates = {} if operation == "-" else {operation: [viewer(document, user)]}
        # Iterators can be read only once, but every check and every attempt needs their values.
        checks = (check_of(actor, text, None if hour == "-" else {"hour": int(hour)}) for text in texts)
        tuples = iter([] if contextual == "-" else [viewer(contextual, actor)])
        try:
            result = wait(self.client.write(**updates, if_allowed=checks, contextual_tuples=tuples))
        except pemba.PembaError as error:
            if error.reason != "NOT_ALLOWED":
                raise
            return f"{describe(error)} {error.field}"
        return f"+{result.created} -{result.deleted} {result.consistency_token}"

    def write(self, operation, document, user, *absent):
        updates = {operation: [viewer(document, user)]}
        result = wait(self.client.write(**updates, if_absent=[Filter(type="document", id=id) for id in absent] or None))
        return f"+{result.created} -{result.deleted} {result.consistency_token}"

    def purge(self, id=None):
        deletion = wait(self.client.delete_matching(Filter(type="document", id=id) if id else Filter(type="document")))
        return f"-{deletion.deleted_count} {deletion.consistency_token}"

    def request(self, method, text):
        request = json.loads(text)
        if "null" in text or "allowEpochExpiry" in request:
            wait(self.client.call(f"{'Permission' if method == 'Check' else 'Tuple'}Service/{method}", request))
        elif method == "Write":
            operation, t = request["updates"][0]["operation"], request["updates"][0]["tuple"]
            ban = Tuple(Object(**t["object"]), t["relation"], Subject(**t["subject"]), expire_time=datetime.fromisoformat(t["expireTime"]))
            wait(self.client.write(**{operation.removeprefix("OPERATION_").lower(): [ban]}))
        elif method == "Watch":
            take(self.client.watch(filter=filter_of(request["filter"]), heartbeats=True), 1)
        else:
            wait(self.client.delete_matching(filter_of(request["filter"]), allow_broad_filter="allowBroadFilter" in request))
        return "ok"

    def remove(self, type, id, mode):
        return removal_text(wait(self.client.delete_object(Object(type, id), dry_run=mode == "dry", allow_access_gain=mode == "gain")))

    def objects(self, user):
        return " ".join(sorted(take(self.client.list_objects(ObjectQuery("document", "view", Subject("user", user))))))

    def subjects(self, id):
        subjects = take(self.client.list_subjects(SubjectQuery(Object("document", id), "view", "user")))
        return " ".join(sorted(f"{'-'.join([s.id, *s.excluded_ids])}={s.decision}" for s in subjects))

    def list(self, text):
        q = json.loads(text)
        object, subject = Object(q["type"], q["id"]), Subject(q["subjectType"], q["subjectId"])
        if not object.id:
            method, query = "list_objects", [ObjectQuery(object.type, q["permission"], subject, q["context"])]
        elif not subject.id:
            method, query = "list_subjects", [SubjectQuery(object, q["permission"], subject.type, q["context"])]
        else:
            method, query = "list_permissions", [pemba.PermissionQuery(object, subject, q["context"])]
        include = {"include_conditional": q["conditional"], "include_errors": q["errors"]} if q["conditional"] or q["errors"] else {}
        options = {"tenant": q["tenant"], "consistency": pemba.AtLeast(q["token"])} | include

        def encode(r):
            return {"id": r, "outcome": "allowed"} if isinstance(r, str) else {"id": r.id, "outcome": r.decision or "error", "excluded": r.excluded_ids}

        if not q["limit"] and not (include and subject.id):
            results = getattr(self.client, method)(*query, **options)
            return json.dumps({"results": [encode(r) for r in (take(results) if q["permission"] else wait(results))]})
        pages = []
        while not pages or pages[-1].cursor:
            position = {"limit": q["limit"], "cursor": pages[-1].cursor if pages else ""} if q["permission"] else {}
            pages.append(wait(getattr(self.client, method + "_page")(*query, **options, **position)))
        return json.dumps({
            "results": [encode(r) for page in pages for r in page.results],
            "omitted": sum(page.omitted_count for page in pages), "missing": [name for page in pages for name in page.missing_context],
        })

    def read(self, id):
        tuples = take(self.client.read_tuples(Filter(type="document", id=id)))
        return " ".join(sorted(f"{t.relation}/{t.subject.id}/{t.caveat.name if t.caveat else ''}" for t in tuples))

    def filter(self, user, context, *rows):
        query = ObjectQuery("document", "view", Subject("user", user), json.loads(context))
        contextual = iter([Tuple(Object("document", "lent"), "viewer", query.subject)])
        self.last_filter = wait(self.client.row_filter(query, columns=COLUMNS, contextual_tuples=contextual))
        return " ".join([row for row in rows if matches(self.last_filter, row)] + [f"{name}?" for name in self.last_filter.missing_context])

    def page(self, *rows):
        return " ".join(wait(self.client.check_page(self.last_filter, iter(rows), id=lambda row: row.split("/")[0])))

    def watch(self, token, count):
        revisions = take(self.client.watch(start_token=token), int(count))
        return ", ".join(f"+{sum(not c.deleted for c in r.changes)} -{sum(c.deleted for c in r.changes)}" for r in revisions)

    def skew(self, seconds):
        time.time = lambda: real_time() + int(seconds)
        return "ok"

    def elapse(self, seconds):
        monotonic = time.monotonic
        time.monotonic = lambda: monotonic() + int(seconds)
        return "ok"

    def newest(self, *recorded):
        tokens = WriteTokens()
        for token in recorded:
            tokens.record("tenant", token)
        return " ".join(tokens.of("tenant"))

    def invalid(self):
        client, check = self.client, check_of("ann", "plan/view")
        for misuse in [
            lambda: Client(["http://127.0.0.1:1"], read_your_write=True),
            lambda: Client(["127.0.0.1:1"]),
            lambda: Client(["http://127.0.0.1.example.com"], key="secret"),
            lambda: Client(["http://127.0.0.1:1"], edge="127.0.0.1:2"),
            lambda: Client(["http://127.0.0.1:1"], edge=["http://127.0.0.1:2"]),
            lambda: Client(["http://127.0.0.1:1"], edge="http://127.0.0.1:2", edge_key="a\nb"),
            lambda: wait(client.check(check, consistancy="latest")),
            lambda: wait(client.check(check, consistency="pt1_token")),
            lambda: wait(client.check(check, consistency=pemba.AtLeast(None))),
            lambda: wait(client.check(check, tenant="")),
            lambda: Client(["http://127.0.0.1:1"], tenant=None),
            lambda: Client(["http://192.0.2.1"], key=lambda: "secret"),
            lambda: wait(client.check(check, tenant=None)),
            lambda: wait(client.batch_check([], tenant=None)),
            lambda: wait(client.write(tenant=None)),
            lambda: wait(client.write(touch=[viewer("plan", "ann")], if_allowed=None)),
            lambda: wait(client.write(touch=[viewer("plan", "ann")], if_allowed=iter([]))),
            lambda: wait(client.write(touch=[viewer("plan", "ann")], if_allowed=check)),
            lambda: wait(client.write(touch=[viewer("plan", "ann")], if_exists=[])),
            lambda: wait(client.write(touch=[viewer("plan", "ann")], if_absent=iter([]))),
            lambda: wait(client.write(touch=[viewer("plan", "ann")], if_unchanged_since=None)),
            lambda: wait(client.write(touch=[viewer("plan", "ann")], contextual_tuples=[viewer("plan", "ann")])),
            lambda: wait(client.row_filter(ObjectQuery("document", "view", check.subject), columns=COLUMNS, tenant=None)),
            lambda: take(client.watch(tenant=None), 1),
            lambda: wait(client.check(check, consistency=pemba.AtLeast(wait(client.write()).consistency_token))),
            lambda: wait(client.batch_check([], consistency=wait(client.write()).consistency_token)),
            lambda: wait(client.write(if_unchanged_since=wait(client.batch_check([])).consistency_token)),
            lambda: wait(client.check(check, headers={"Authorization": "Bearer other"})),
            lambda: wait(client.check(check, headers={"pemba-tenant": "other"})),
            lambda: wait(client.check(check, headers={"content-length": "0"})),
            lambda: wait(client.check(check, headers={"x-request-id": "a\r\nb: c"})),
            lambda: wait(client.check(check, headers={"a b": "c"})),
            lambda: wait(client.check(check_of("ann", "plan/view", {"hour": float("nan")}))),
            lambda: wait(client.write(touch=[Tuple(check.object, "viewer", check.subject, expire_time=datetime(2200, 1, 1))])),
            lambda: wait(client.write(touch=[Tuple(check.object, "viewer", check.subject, expire_time=2_000_000_000)])),
            lambda: wait(client.write(touch=[Tuple(check.object, "viewer", check.subject, expire_time=0)])),
            lambda: wait(client.delete_matching(Filter(type="document", id="plan", relation=None))),
        ]:
            if outcome(misuse) != "refused":
                return f"accepted {inspect.getsource(misuse).strip()}"
        return "refused"


driver = Driver()
for line in sys.stdin:
    name, *arguments = line.split()
    print(outcome(getattr(driver, name), *arguments), flush=True)
