"""AsyncClient, which has all the rules. Client runs the same code without an event loop."""

import secrets
import ssl
import time
import uuid
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Sequence
from contextlib import aclosing
from datetime import datetime
from typing import Any, TypeVar
from urllib.parse import quote

from . import _codec as codec, wire
from ._aiohttp import AsyncIO
from ._codec import Message
from ._errors import PembaError, ended_early, is_conclusive, no_decision, unknown_outcome
from ._io import IO
from ._model import (
    Answer, AtLeast, BatchAnswer, Candidates, Change, Check, Consistency, Context, Deletion, Exactly, Explanation, Filter, ListedSubject, Object,
    ObjectQuery, Revision, Subject, SubjectQuery, Tuple, WriteResult, is_valid_id,
)
from ._search import MAX_BATCH, Row, RowQuery, SearchPage, fill
from ._tokens import WriteTokens
from ._transport import Call, Transport

T = TypeVar("T")

# How long a watch or a deletion waits for a message, in seconds. A watch gets one at least every five seconds.
_IDLE_TIMEOUT = 20.0


class AsyncClient:
    """A client for one pemba cluster. Create one for the whole program. Each process and each event loop gets connections of its own.

    Calls that get no answer raise PembaError. Every call takes a tenant. Reads take a consistency, whose default is "any" unless
    read_your_writes is set. Questions also take contextual tuples, which count as stored for that call.

    Args:
        urls: The nodes of one cluster, such as "https://10.0.0.1:50051". The client uses one of them until it fails.
        key: The client's key, as printed by "pemba key create".
        tls: The authorities to trust and the certificate to present. By default, the client trusts those of the system.
        insecure: Allows sending the key without TLS to another machine.
        tenant: The tenant of calls that name none.
        timeout: Limits a call with all its attempts, and the time that a list waits for more results, in seconds.
        read_your_writes: Makes reads without a consistency include all acknowledged writes of this client.
    """

    _io: type[IO] = AsyncIO

    def __init__(
        self, urls: Sequence[str], *, key: str | None = None, tls: ssl.SSLContext | None = None, insecure: bool = False,
        tenant: str = "default", timeout: float = 5.0, read_your_writes: bool = False,
    ) -> None:
        if not timeout > 0:
            raise ValueError(f"the timeout must be positive, but is {timeout}")
        self._transport = Transport(self._io, urls, key, tls, insecure)
        self._tokens = WriteTokens() if read_your_writes else None
        self._tenant = tenant
        self._timeout = timeout
        # How far the cluster's clock is ahead of this machine's, in seconds. A request ID must have the cluster's time.
        self._clock_offset = 0.0

    async def close(self) -> None:
        """Closes the connections of this process and this event loop, and ends their streams. A later call opens new connections."""
        await self._transport.io.close()

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def check(self, check: Check, *, tenant: str | None = None, consistency: Consistency | None = None, contextual: Iterable[Tuple] = ()) -> bool:
        """Reports whether a subject has a permission. A conditional decision is False."""
        return (await self.decide(check, tenant=tenant, consistency=consistency, contextual=contextual)).allowed

    async def decide(self, check: Check, *, tenant: str | None = None, consistency: Consistency | None = None, contextual: Iterable[Tuple] = ()) -> Answer:
        """Is like check, but also tells a conditional decision from a denial, and returns the consistency token."""
        call, fields = self._call("PermissionService/Check", tenant), codec.encode_check(check)
        response: wire.CheckResponse = await self._read(call, consistency, contextual, lambda scope: self._transport.unary(call, scope | fields))
        result = codec.require_decision(response)
        return Answer(result.decision, result.missing, None, response["token"])

    async def batch_check(
        self, checks: Iterable[Check], *, tenant: str | None = None, consistency: Consistency | None = None, contextual: Iterable[Tuple] = (),
    ) -> BatchAnswer:
        """Answers 1 to 1,000 checks at one revision, in their order. If a single check fails, only its result has an error."""
        call, items = self._call("PermissionService/BatchCheck", tenant), [codec.encode_check(check) for check in checks]
        response: wire.BatchCheckResponse = await self._read(call, consistency, contextual, lambda scope: self._transport.unary(call, scope | {"items": items}))
        if len(response.get("results", [])) != len(items):
            raise no_decision()
        return BatchAnswer([codec.decode_result(result) for result in response["results"]], response["token"])

    async def explain(
        self, check: Check, *, remedies: bool = False, tenant: str | None = None, consistency: Consistency | None = None, contextual: Iterable[Tuple] = (),
    ) -> Explanation:
        """Answers a check and says why. With remedies, it also searches for changes that would reverse the decision."""
        call, fields = self._call("PermissionService/Explain", tenant), codec.encode_check(check)
        details: wire.ExplainResponse = await self._read(
            call, consistency, contextual, lambda scope: self._transport.unary(call, {"check": scope | fields, "remedies": remedies})
        )
        result = codec.decode_result(details if "error" in details else details["answer"])
        return Explanation(result.decision, result.missing, result.error, details["text"], details)

    async def list_objects(
        self, query: ObjectQuery, *, tenant: str | None = None, consistency: Consistency | None = None, contextual: Iterable[Tuple] = (),
    ) -> AsyncGenerator[str, None]:
        """Yields the IDs of the objects for which check would be True. It raises PembaError if an object cannot be decided."""
        call = self._call("PermissionService/ListObjects", tenant)
        async with aclosing(self._list(call, codec.encode_object_query(query), consistency, contextual)) as parts:
            async for part in parts:
                for listed in part["objects"]:
                    if codec.require_decision(listed).allowed:
                        yield listed["id"]

    async def list_subjects(
        self, query: SubjectQuery, *, tenant: str | None = None, consistency: Consistency | None = None, contextual: Iterable[Tuple] = (),
    ) -> AsyncGenerator[ListedSubject, None]:
        """Yields subjects with their decisions. Being listed does not imply access, so test "allowed"."""
        call = self._call("PermissionService/ListSubjects", tenant)
        async with aclosing(self._list(call, codec.encode_subject_query(query), consistency, contextual)) as parts:
            async for part in parts:
                for listed in part["subjects"]:
                    result = codec.require_decision(listed)
                    yield ListedSubject(result.decision, result.missing, None, listed["id"])

    async def read_tuples(self, filter: Filter, *, tenant: str | None = None, consistency: Consistency | None = None) -> AsyncGenerator[Tuple, None]:
        """Yields the stored tuples that match a filter."""
        call = self._call("TupleService/Read", tenant)
        async with aclosing(self._list(call, {"filter": codec.encode_filter(filter)}, consistency, ())) as parts:
            async for part in parts:
                for stored in part["tuples"]:
                    yield codec.decode_tuple(stored)

    async def list_candidates(
        self, query: ObjectQuery, *, through: Sequence[str] = (), limit: int = 10_000,
        tenant: str | None = None, consistency: Consistency | None = None, contextual: Iterable[Tuple] = (),
    ) -> Candidates | None:
        """Returns a filter that matches at least the permitted objects, or None if it would exceed the limit. Most programs use search."""
        call = self._call("PermissionService/ListObjects", tenant)
        fields = codec.encode_object_query(query) | {"through": list(through), "limit": limit}
        try:
            # One document is either complete or an error. A stream of candidates has no end mark, so a proxy could shorten it unnoticed.
            found: wire.ListObjectsResponse = await self._read(call, consistency, contextual, lambda scope: self._transport.unary(call, scope | fields))
        except PembaError as error:
            if error.reason == "RESPONSE_TOO_LARGE":
                return None
            raise
        # Without "through", the node sends a plain list, and a cursor at its end means that the limit has cut it short.
        if found["tooManyCandidates"] or found["cursor"]:
            return None

        def subjects_of(relation: str) -> list[Subject]:
            return [codec.decode_subject(c["subject"]) for c in found["candidates"] if c["relation"] == relation]

        ids = [listed["id"] for listed in found["objects"]] + [subject.id for subject in subjects_of("")]
        return Candidates(ids, {relation: subjects_of(relation) for relation in through})

    async def search(
        self, query: ObjectQuery, *, rows: Callable[[RowQuery[Row]], Awaitable[Sequence[Row]]], id: Callable[[Row], str], page_size: int,
        after: Row | None = None, through: Sequence[str] = (), max_checks: int = 20_000, max_candidates: int = 10_000,
        tenant: str | None = None, consistency: Consistency | None = None, contextual: Iterable[Tuple] = (),
    ) -> SearchPage[Row]:
        """Returns one page of the rows of your database on which a subject has a permission; see docs/guides/search.md.

        Args:
            rows: Reads the next rows in a total order, so use the ID as the last sort key. Fewer rows than the limit signal the end.
            id: Returns the ID of the object that a row stands for.
            after: The "next" of the previous page.
            through: The relations that the rows also store as columns, such as "folder".
            max_checks: Limits the rows that are checked for one page.
            max_candidates: With more candidates than this, rows are read without a filter.
        """
        if page_size <= 0 or max_checks <= 0:
            raise ValueError("page_size and max_checks must be positive")
        page: SearchPage[Row] = SearchPage(rows=[], next=after)
        contextual = list(contextual)
        # Round 0 reads two pages without a filter. Round 1 fetches the candidates, and each later round doubles the rows.
        round, size, budget, candidates = 0, min(2 * page_size, MAX_BATCH), max_checks, None
        while len(page.rows) < page_size:
            if budget == 0:
                page.incomplete = True
                break
            if round == 1:
                candidates = await self.list_candidates(
                    query, through=through, limit=max_candidates, tenant=tenant, consistency=consistency, contextual=contextual
                )
                if candidates is not None and not candidates.ids and not any(candidates.subjects.values()):
                    page.next = None
                    break
            if round > 1:
                size = min(2 * size, MAX_BATCH)
            limit = min(size, budget)
            found = [(row, id(row)) for row in (await rows(RowQuery(page.next, limit, candidates)))[:limit]]
            budget -= len(found)
            checks = [Check(Object(query.type, text), query.permission, query.subject, query.context) for _, text in found if is_valid_id(text)]
            results = []
            if checks:
                answer = await self.batch_check(checks, tenant=tenant, consistency=consistency, contextual=contextual)
                # All later calls read the same revision.
                results, page.token, consistency = answer.results, answer.token, Exactly(answer.token)
            has_consumed_all = fill(page, page_size, found, iter(results))
            if has_consumed_all and len(found) < limit:
                page.next = None
                break
            round += 1
        return page

    async def write(
        self, *, create: Iterable[Tuple] = (), touch: Iterable[Tuple] = (), delete: Iterable[Tuple] = (), replace: Iterable[Tuple] = (),
        if_match: Iterable[Filter] = (), if_absent: Iterable[Filter] = (), if_unchanged_since: str | None = None,
        metadata: Context | None = None, reason: str = "", request_id: str | None = None, tenant: str | None = None,
    ) -> WriteResult:
        """Changes up to 10,000 tuples atomically and durably.

        If a node fails, the client repeats the request with the same request ID, so it takes effect once. After the reason UNKNOWN_OUTCOME,
        and after a cancellation, the change may or may not take effect. After any other error, this call has no effect, but an earlier
        call with the same request ID may have had one.

        Args:
            create: Tuples to add. The write fails if one of them exists.
            touch: Tuples to add, or whose caveat and expiry to replace.
            delete: Tuples to delete. They need not exist.
            replace: Tuples to touch. All other tuples with the same object and relation are deleted.
            if_match: The write fails unless each of these filters matches a tuple.
            if_absent: The write fails if one of these filters matches a tuple.
            if_unchanged_since: The write fails if one of its tuples was written or deleted after this consistency token.
            metadata: Watches return this value with the changes.
            reason: One line for the audit trail.
            request_id: A UUIDv7, such as the request_id of an error with the reason UNKNOWN_OUTCOME. By default, the client makes one.
        """
        call = self._call("TupleService/Write", tenant, reason)
        operations = {"OPERATION_CREATE": create, "OPERATION_TOUCH": touch, "OPERATION_DELETE": delete, "OPERATION_REPLACE": replace}
        updates = [{"operation": operation, "tuple": codec.encode_tuple(t)} for operation, tuples in operations.items() for t in tuples]
        preconditions: list[Message] = [{"tuplesMatch": codec.encode_filter(f)} for f in if_match]
        preconditions += [{"tuplesAbsent": codec.encode_filter(f)} for f in if_absent]
        if if_unchanged_since is not None:
            preconditions.append({"updatesUnchanged": if_unchanged_since})
        request: Message = {"tenant": call.tenant, "updates": updates, "preconditions": preconditions, "metadataJson": codec.encode_context(metadata)}
        may_adjust_clock = not request_id
        while True:
            id = request_id or _new_request_id(time.time() + self._clock_offset)
            try:
                response: wire.WriteResponse = await self._transport.unary(call, request | {"requestId": id})
                if not response.get("token") or "counts" not in response:
                    raise ended_early()
                break
            except PembaError as error:
                if call.may_have_applied and not is_conclusive(error):
                    raise unknown_outcome(error, f"repeat the write with the request ID {id}", id) from error
                # No attempt has taken effect, so a new ID is safe. The error has a time if the node has refused the time in the ID.
                if not may_adjust_clock or "time" not in error.metadata:
                    raise
                self._clock_offset = datetime.fromisoformat(error.metadata["time"]).timestamp() - time.time()
                may_adjust_clock = False
        if self._tokens:
            self._tokens.record(call.tenant, response["token"])
        counts = response["counts"]
        return WriteResult(response["token"], int(counts["created"]), int(counts["changed"]), int(counts["deleted"]), int(counts["unchanged"]))

    async def delete_matching(self, filter: Filter, *, all: bool = False, reason: str = "", tenant: str | None = None) -> Deletion:
        """Deletes the tuples that match a filter, up to 10,000 of them atomically. A filter with a type but no ID needs "all".

        A deletion has no request ID, so the client never repeats one that a node may have begun. It raises UNKNOWN_OUTCOME instead.
        """
        call = self._call("TupleService/DeleteMatching", tenant, reason)
        call.repeat, call.timeout = "once", max(call.timeout, _IDLE_TIMEOUT)
        request = {"tenant": call.tenant, "filter": codec.encode_filter(filter), "all": all}
        deleted = 0
        try:
            # A node limits the tuples of one call, so a very large deletion takes several.
            while True:
                last: wire.DeleteMatchingResponse | None = None
                async for part in self._transport.stream(call, lambda: request):
                    last = part
                    if self._tokens and part["token"]:
                        self._tokens.record(call.tenant, part["token"])
                if last is None or not last["complete"] and last["deleted"] == "0":
                    raise ended_early()
                deleted += int(last["deleted"])
                if last["complete"]:
                    return Deletion(deleted, last["token"])
        except PembaError as error:
            if call.may_have_applied:
                raise unknown_outcome(error, "repeat the deletion to delete the rest") from error
            raise

    async def watch(
        self, *, after: str | None = None, filter: Filter | None = None, heartbeats: bool = False, tenant: str | None = None,
    ) -> AsyncGenerator[Revision, None]:
        """Yields whole revisions in order and without gaps, after a consistency token or from now. It resumes after a failure.

        With heartbeats, it also yields a revision without changes every few seconds.
        """
        call = self._call("TupleService/Watch", tenant)
        call.repeat, call.timeout = "forever", _IDLE_TIMEOUT
        # A revision may span several messages, and only the last one has a token. A resumed stream sends it from its beginning.
        parts: list[wire.WatchResponse] = []

        def resume() -> Message:
            parts.clear()
            return {"tenant": call.tenant, "from": after, "filter": filter and codec.encode_filter(filter)}

        async with aclosing(self._transport.stream(call, resume)) as stream:
            async for part in stream:
                parts.append(part)
                if not part["token"]:
                    continue
                changes = [Change(c["operation"] == "OPERATION_DELETED", codec.decode_tuple(c["tuple"])) for p in parts for c in p["changes"]]
                revision = Revision(part["token"], changes, any(p["schemaChanged"] for p in parts), codec.decode_context(part["metadataJson"]))
                after = revision.token
                parts.clear()
                if revision.changes or revision.schema_changed or heartbeats:
                    yield revision

    def _call(self, method: str, tenant: str | None, reason: str = "") -> Call:
        tenant = self._tenant if tenant is None else tenant
        if not tenant:
            raise ValueError("the name of the tenant is empty")
        return Call(method, tenant, self._timeout, {"pemba-reason": quote(reason, safe="")} if reason else {})

    async def _read(self, call: Call, consistency: Consistency | None, contextual: Iterable[Tuple], run: Callable[[Message], Awaitable[T]]) -> T:
        """Runs a read with its consistency. If that is the token of a write and the cluster refuses it, the read runs again with "latest"."""
        scope: Message = {"tenant": call.tenant}
        if tuples := [codec.encode_tuple(t) for t in contextual]:
            scope["contextualTuples"] = tuples

        def run_at(at: Consistency) -> Awaitable[T]:
            return run(scope | {"consistency": codec.encode_consistency(at)})

        if consistency is not None:
            return await run_at(consistency)
        if not self._tokens or not (token := self._tokens.newest(call.tenant)):
            return await run_at("any")
        try:
            return await run_at(AtLeast(token))
        except PembaError as error:
            if not self._tokens.drop_if_refused(call.tenant, token, error):
                raise
        return await run_at("latest")

    async def _list(self, call: Call, fields: Message, consistency: Consistency | None, contextual: Iterable[Tuple]) -> AsyncGenerator[Any, None]:
        """Yields the messages of a list. After a failure, the cursor resumes it on another node at the same revision."""
        cursor: str | None = None

        # Only the first message can refuse the consistency, because the cursor replaces it afterwards.
        async def begin(scope: Message) -> tuple[AsyncGenerator[Any, None], Any]:
            stream = self._transport.stream(call, lambda: None if cursor == "" else scope | fields | {"cursor": cursor})
            return stream, await anext(stream, None)

        stream, part = await self._read(call, consistency, contextual, begin)
        async with aclosing(stream):
            while part is not None:
                cursor = part["cursor"]
                yield part
                part = await anext(stream, None)
        if cursor != "":
            raise ended_early()


def _new_request_id(unix_time: float) -> str:
    """Returns a UUIDv7: 48 bits of milliseconds, the version, 12 random bits, the variant and 62 random bits."""
    return str(uuid.UUID(int=int(unix_time * 1000) << 80 | 7 << 76 | secrets.randbits(12) << 64 | 2 << 62 | secrets.randbits(62)))
