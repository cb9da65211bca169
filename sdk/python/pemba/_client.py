"""AsyncClient, which implements all client behavior. Client runs the same code without an event loop."""

import secrets
import ssl
import time
import uuid
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal, TypeVar
from urllib.parse import quote

from . import _codec as codec, _general as general, wire
from ._aiohttp import AsyncIO
from ._codec import Message
from ._columns import Column, validate_columns
from ._errors import LOST_REASONS, PembaError, ended_early, is_conclusive, lost_writes, no_decision, unknown_outcome
from ._headers import Headers, normalize
from ._io import IO
from ._model import (
    UNSET, AtLeast, BatchCheckResponse, BatchCheckResult, Change, Check, CheckResult, Consistency, Context, DeleteMatchingResult, Exactly, Explanation,
    Filter, ListPage, ListResult, Object, ObjectQuery, PermissionQuery, Revision, Subject, SubjectQuery, Tuple, WriteResult, is_valid_id,
)
from ._removal import DeleteObjectResult, decode_removal
from ._row_filter import Request, RowFilter, Within, encode_within
from ._tokens import WriteTokens
from ._transport import Call, Key, RetryMode, Transport

T = TypeVar("T")
Row = TypeVar("Row")

# The default timeouts, in seconds.
_DEFAULT_TIMEOUT, _DELETION_TIMEOUT, _REVIEW_TIMEOUT = 5.0, 20.0, 60.0

# How long a watch waits for a message, in seconds. The node sends a message at least every five seconds.
_WATCH_TIMEOUT = 20.0

# The maximum timeout in seconds, which is close to the longest timeout that a socket accepts.
_MAX_TIMEOUT = 2_000_000


class AsyncClient:
    """A client for one pemba cluster. Create one for the whole program. Each process and each event loop gets its own connections.

    Failed calls raise PembaError. Every call accepts a tenant, which must not be None, and headers, such as x-request-id.
    Reads accept a consistency, whose default is "any" unless read_your_writes is set. Queries also accept contextual tuples, which
    that call treats as if they were stored.

    Args:
        urls: The URLs of the nodes of one cluster, such as "https://10.0.0.1:50051". The client uses one of them until it fails.
        key: The client's key, as printed by "pemba key create", or a function that returns it for each attempt. With AsyncClient, the function may be
            asynchronous. The client cannot interrupt a blocking function, so such a function needs its own timeout.
        edge: The URL of an edge, which is a read-only node such as a sidecar. PermissionService calls go to the edge first. They fall back to the
            cluster if the edge cannot serve them, is stale or not ready, or times out. Other errors from the edge are final. See docs/guides/edge.md.
        edge_key: The key for the edge, which has its own keys file. By default, no key is sent to the edge. The cluster's key is never sent there,
            and the only headers forwarded are x-request-id, traceparent, tracestate and user-agent.
        edge_tls: Like tls, but for the edge, which must not get the cluster's client certificate. Required if tls is set and the edge uses https.
        headers: A function that returns extra headers for each call, such as traceparent. It runs in the caller's context.
            A call's own headers take precedence.
        tls: The CAs to trust and the certificate to present. By default, the client trusts the system's CAs.
        insecure: Allows sending the key without TLS to another machine.
        tenant: The tenant for calls that do not specify one.
        timeout: Limits a whole call, and the time that a list waits for more results, in seconds. The default is 5, but 20 for
            delete_matching and 60 for review and delete_object.
        read_your_writes: Makes reads that specify no consistency see all of this client's acknowledged writes. If the cluster loses one of
            them, one read fails with CLUSTER_RESTORED, CLUSTER_MISMATCH or CONSISTENCY_TOKEN_IN_FUTURE. In that case, redo your recent writes.
    """

    _io: type[IO] = AsyncIO

    def __init__(
        self, urls: Sequence[str], *, key: Key = None, tls: ssl.SSLContext | None = None, insecure: bool = False, tenant: str = "default",
        headers: Callable[[], Headers | None] | None = None, timeout: float = UNSET, read_your_writes: bool = False,
        edge: str | None = None, edge_key: str | None = None, edge_tls: ssl.SSLContext | None = None,
    ) -> None:
        if headers is not None and not callable(headers):
            raise TypeError("the headers of a client must be a function that returns them")
        self._transport = Transport(self._io, urls, key, tls, insecure, edge, edge_key, edge_tls)
        self._tokens = WriteTokens() if read_your_writes else None
        self._tenant = _validate_tenant(tenant)
        self._headers = headers
        self._timeout = None if timeout is UNSET else _validate_timeout(timeout)
        # How far the cluster's clock is ahead of the local clock, in seconds. The timestamp in a request ID must match the cluster's clock.
        self._clock_offset = 0.0

    async def close(self) -> None:
        """Closes the client's connections in the current process and event loop, which ends any open streams. A later call opens new connections."""
        await self._transport.io.close()

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def check(
        self, check: Check, *,
        tenant: str = UNSET, headers: Headers | None = None, consistency: Consistency | None = None, contextual_tuples: Iterable[Tuple] = (),
    ) -> bool:
        """Reports whether a subject has a permission on an object. It returns False for a conditional decision."""
        return (await self.decide(check, tenant=tenant, headers=headers, consistency=consistency, contextual_tuples=contextual_tuples)).allowed

    async def decide(
        self, check: Check, *,
        tenant: str = UNSET, headers: Headers | None = None, consistency: Consistency | None = None, contextual_tuples: Iterable[Tuple] = (),
    ) -> CheckResult:
        """Like check, but distinguishes a conditional decision from a denial, and also returns the consistency token."""
        call, fields = self._call("PermissionService/Check", tenant, headers), codec.encode_check(check)
        response: wire.CheckResponse = await self._read(call, consistency, contextual_tuples, lambda scope: self._transport.unary(call, scope | fields))
        result = codec.require_decision(response)
        return CheckResult(result.decision, result.missing_context, None, response["consistencyToken"])

    async def batch_check(
        self, checks: Iterable[Check], *,
        tenant: str = UNSET, headers: Headers | None = None, consistency: Consistency | None = None, contextual_tuples: Iterable[Tuple] = (),
    ) -> BatchCheckResponse:
        """Evaluates any number of checks at one revision, and returns the results in order. If one check fails, only its result has an error."""
        call, contextual_tuples = self._call("PermissionService/BatchCheck", tenant, headers), list(contextual_tuples)
        # An empty batch sends no request, but its arguments are still validated.
        _scope(call, contextual_tuples)
        codec.encode_consistency("any" if consistency is None else consistency)

        results: list[BatchCheckResult] = []
        token = ""
        for items in codec.split_batch([codec.encode_check(check) for check in checks]):
            response: wire.BatchCheckResponse = await self._read(
                call, Exactly(token) if results else consistency, contextual_tuples, lambda scope: self._transport.unary(call, scope | {"items": items})
            )
            if len(response.get("results", [])) != len(items):
                raise no_decision()

            for i, result in enumerate(map(codec.decode_result, response["results"])):
                if result.error and result.error.field:
                    result.error.field = result.error.field.replace(f"items[{i}]", f"items[{len(results)}]", 1)
                results.append(BatchCheckResult(result.decision, result.missing_context, result.error))
            token = token or response["consistencyToken"]
        return BatchCheckResponse(results, token)

    async def explain(
        self, check: Check, *, include_remedies: bool = False,
        tenant: str = UNSET, headers: Headers | None = None, consistency: Consistency | None = None, contextual_tuples: Iterable[Tuple] = (),
    ) -> Explanation:
        """Evaluates a check and explains the decision. With include_remedies, it also searches for changes that would reverse the decision."""
        call, fields = self._call("PermissionService/Explain", tenant, headers), codec.encode_check(check)
        details: wire.ExplainResponse = await self._read(
            call, consistency, contextual_tuples, lambda scope: self._transport.unary(call, {"check": scope | fields, "includeRemedies": include_remedies})
        )
        result = codec.decode_result(details if "error" in details else details["result"])
        summary = details["summary"]["text"] if "summary" in details else details["text"]
        return Explanation(result.decision, result.missing_context, result.error, summary, details["text"], details)

    async def list_permissions(
        self, query: PermissionQuery, *,
        tenant: str = UNSET, headers: Headers | None = None, consistency: Consistency | None = None, contextual_tuples: Iterable[Tuple] = (),
    ) -> list[str]:
        """Returns the permissions for which check would be True. It raises PembaError if one cannot be decided."""
        page = await self.list_permissions_page(query, tenant=tenant, headers=headers, consistency=consistency, contextual_tuples=contextual_tuples)
        return [listed.id for listed in page.results if listed.allowed]

    async def list_permissions_page(
        self, query: PermissionQuery, *, include_conditional: bool = False, include_errors: bool = False,
        tenant: str = UNSET, headers: Headers | None = None, consistency: Consistency | None = None, contextual_tuples: Iterable[Tuple] = (),
    ) -> ListPage:
        """Like list_permissions, but reports omitted results, and can include them as list_objects_page does. All permissions fit on one page."""
        call = self._call("PermissionService/ListPermissions", tenant, headers)
        fields: Message = {"object": codec.encode_object(query.object), "subject": codec.encode_subject(query.subject)}
        fields |= {"contextJson": codec.encode_context(query.context)} | codec.encode_include(include_conditional, include_errors)
        return codec.decode_page(await self._page(call, fields, consistency, contextual_tuples), "permissions", include_errors)

    async def review(
        self, target: Object | Subject | Literal["all"], *, permission: str = "", max_rows: int = 0, include_authors: bool = False,
        by_subject: bool = False, removable_relations: Iterable[str] = (),
        tenant: str = UNSET, headers: Headers | None = None, consistency: Consistency | None = None,
    ) -> wire.ReviewResponse:
        """Lists who can access an Object, what a Subject can access, or, for "all", all access in the tenant. See docs/guides/reviews.md.

        Always test "complete" in the result, and the decision of each row. Reviews are beta, and may change in a minor release.

        Args:
            target: The ID "*" selects all objects or subjects of its type.
            permission: Reviews only the permissions or relations with this name.
            max_rows: Stops after this number of rows. The default and the maximum is 250,000.
            include_authors: Looks up who wrote the tuples. The key needs the scope "audit".
            by_subject: Returns "subjects" of an Object instead of "rows", by default up to 1,000; see docs/guides/sharing.md.
            removable_relations: With by_subject, the relations whose tuples "remainingRows" assumes to be deleted. The default is all.
        """
        if isinstance(removable_relations, str):
            raise TypeError("removable_relations must be a list of relation names, not a string")

        call = self._call("ReviewService/Review", tenant, headers, timeout=self._timeout or _REVIEW_TIMEOUT)
        fields = codec.encode_review_target(target) | {"permission": permission, "maxRows": max_rows, "includeAuthors": include_authors}
        fields |= {"bySubject": by_subject, "removableRelations": list(removable_relations)}

        async def run(scope: Message) -> Any:
            try:
                # Prefer a single response, which is either complete or an error. Stream the review only if it is too large for one
                # response.
                return await self._transport.unary(call, scope | fields)
            except PembaError as error:
                if error.reason != "RESPONSE_TOO_LARGE":
                    raise
            return codec.merge_review([part async for part in self._transport.stream(call, lambda: scope | fields, resumes=False)])

        response: wire.ReviewResponse = await self._read(call, consistency, (), run)
        if not response.get("consistencyToken"):
            raise ended_early()
        return response

    async def list_objects(
        self, query: ObjectQuery, *,
        tenant: str = UNSET, headers: Headers | None = None, consistency: Consistency | None = None, contextual_tuples: Iterable[Tuple] = (),
    ) -> AsyncGenerator[str, None]:
        """Yields the IDs of the objects for which check would be True. It raises PembaError if an object cannot be decided."""
        call = self._call("PermissionService/ListObjects", tenant, headers)
        async with aclosing(self._list(call, codec.encode_object_query(query), consistency, contextual_tuples)) as parts:
            async for part in parts:
                for listed in part["objects"]:
                    if codec.require_decision(listed).allowed:
                        yield listed["id"]

    async def list_objects_page(
        self, query: ObjectQuery, *, limit: int = 0, cursor: str = "", include_conditional: bool = False, include_errors: bool = False,
        tenant: str = UNSET, headers: Headers | None = None, consistency: Consistency | None = None, contextual_tuples: Iterable[Tuple] = (),
    ) -> ListPage:
        """Returns one page of the objects for which check would be True, and reports omitted results.

        Args:
            limit: The maximum number of results. By default, the page has the whole list.
            cursor: The cursor of the previous page of the same list. The list continues at that page's revision, and ignores the consistency.
            include_conditional: Also returns the results whose decision is conditional. If you set it, test each result's "allowed".
            include_errors: Returns a result that cannot be evaluated with its error, instead of raising it. If you set it, test "allowed".
        """
        call = self._call("PermissionService/ListObjects", tenant, headers)
        fields = codec.encode_object_query(query) | codec.encode_include(include_conditional, include_errors) | {"limit": limit, "cursor": cursor}
        return codec.decode_page(await self._page(call, fields, consistency, contextual_tuples), "objects", include_errors)

    async def list_subjects(
        self, query: SubjectQuery, *, include_conditional: bool = False, include_errors: bool = False,
        tenant: str = UNSET, headers: Headers | None = None, consistency: Consistency | None = None, contextual_tuples: Iterable[Tuple] = (),
    ) -> AsyncGenerator[ListResult, None]:
        """Yields the subjects for which check would be True. Each is a ListResult, because the ID "*" means all subjects except its excluded_ids.

        See list_objects_page for include_conditional and include_errors.
        """
        call = self._call("PermissionService/ListSubjects", tenant, headers)
        fields = codec.encode_subject_query(query) | codec.encode_include(include_conditional, include_errors)
        async with aclosing(self._list(call, fields, consistency, contextual_tuples)) as parts:
            async for part in parts:
                for listed in part["subjects"]:
                    yield codec.decode_listed(listed, include_errors)

    async def list_subjects_page(
        self, query: SubjectQuery, *, limit: int = 0, cursor: str = "", include_conditional: bool = False, include_errors: bool = False,
        tenant: str = UNSET, headers: Headers | None = None, consistency: Consistency | None = None, contextual_tuples: Iterable[Tuple] = (),
    ) -> ListPage:
        """Returns one page of list_subjects; see list_objects_page. A wildcard result includes all its exceptions, regardless of the limit."""
        call = self._call("PermissionService/ListSubjects", tenant, headers)
        fields = codec.encode_subject_query(query) | codec.encode_include(include_conditional, include_errors) | {"limit": limit, "cursor": cursor}
        return codec.decode_page(await self._page(call, fields, consistency, contextual_tuples), "subjects", include_errors)

    async def read_tuples(
        self, filter: Filter, *, tenant: str = UNSET, headers: Headers | None = None, consistency: Consistency | None = None,
    ) -> AsyncGenerator[Tuple, None]:
        """Yields the stored tuples that match a filter."""
        call = self._call("TupleService/Read", tenant, headers)
        async with aclosing(self._list(call, {"filter": codec.encode_filter(filter)}, consistency, ())) as parts:
            async for part in parts:
                for stored in part["tuples"]:
                    yield codec.decode_tuple(stored)

    async def row_filter(
        self, query: ObjectQuery, *, columns: Mapping[str, Column], within: Within = UNSET, max_values: int = 10_000,
        tenant: str = UNSET, headers: Headers | None = None, consistency: Consistency | None = None, contextual_tuples: Iterable[Tuple] = (),
    ) -> RowFilter:
        """Returns a predicate that your database can use to sort, count and paginate the rows that a subject may access.

        If a row's columns agree with its tuples, the row matches exactly when check is True at the filter's revision. See docs/guides/row-filters.md.
        The structure of a filter, which fold exposes, is beta and may change in a minor release.

        Args:
            columns: "id" is required, and is the ID of a row's object. Every other key is a relation that the table also stores, with one
                subject type, such as "folder@folder", "viewer@team#member" or "private@user:*". These relations must also exist as tuples.
            within: Restricts the filter to a part of the table, such as one organization. None is an error, because it would restrict nothing.
            max_values: The maximum number of values, up to 100,000. If even a plain list of IDs exceeds it, the error's reason is ROW_FILTER_TOO_LARGE.
        """
        if query.id_prefix is not UNSET:
            raise ValueError("a row filter has no id_prefix; restrict it with the argument within")

        request = Request(query, self._tenant if tenant is UNSET else tenant, headers, consistency, list(contextual_tuples))
        columns = validate_columns(columns)
        call = self._call("PermissionService/GetRowFilter", request.tenant, headers)
        fields = codec.encode_object_query(query) | {
            "columns": sorted(columns.keys() - {"id"}), "maxValues": max_values, "within": None if within is UNSET else encode_within(within),
        }

        response: wire.GetRowFilterResponse = await self._read(
            call, request.consistency, request.contextual_tuples, lambda scope: self._transport.unary(call, scope | fields)
        )
        return RowFilter(response, columns, request)

    async def check_page(self, filter: RowFilter, rows: Iterable[Row], *, id: Callable[[Row], str]) -> list[Row]:
        """Rechecks the rows that a filter selected, in one batch, and returns the allowed rows in order. The function id returns a row's
        object ID.

        Call it before you display rows. The filter was computed before your database query, so it can match a new row that has a ban. The
        checks use the filter's query and options, at the filter's revision or later. Rows with a conditional decision or an invalid ID are
        omitted. It raises PembaError if any check fails.
        """
        request, query = filter._request, filter._request.query
        pairs = [(row, id(row)) for row in rows]
        if not all(isinstance(row_id, str) for _, row_id in pairs):
            raise TypeError("the function id must return a string")

        pairs = [(row, row_id) for row, row_id in pairs if is_valid_id(row_id)]
        batch = await self.batch_check(
            [Check(Object(query.type, row_id), query.permission, query.subject, query.context) for _, row_id in pairs],
            tenant=request.tenant, headers=request.headers, contextual_tuples=request.contextual_tuples,
            consistency="latest" if request.consistency == "latest" else AtLeast(filter.consistency_token),
        )

        for result in batch.results:
            if result.error:
                raise result.error
        return [row for (row, _), result in zip(pairs, batch.results, strict=True) if result.allowed]

    async def write(
        self, *, create: Iterable[Tuple] = (), touch: Iterable[Tuple] = (), delete: Iterable[Tuple] = (), replace: Iterable[Tuple] = (),
        if_exists: Iterable[Filter] | None = None, if_absent: Iterable[Filter] | None = None, if_unchanged_since: str = UNSET,
        if_allowed: Iterable[Check] = UNSET, contextual_tuples: Iterable[Tuple] = (),
        metadata: Context | None = None, reason: str = "", request_id: str | None = None, tenant: str = UNSET, headers: Headers | None = None,
    ) -> WriteResult:
        """Changes up to 10,000 tuples atomically and durably.

        A write with no tuples and no preconditions does nothing, and returns no token.

        If a node fails, the client retries with the same request ID, so the write applies only once. After the reason UNKNOWN_OUTCOME,
        and after a cancellation, the change may or may not take effect. After any other error, this call has no effect, but an earlier
        call with the same request ID may have had one.

        Args:
            create: Tuples to add. The write fails if one of them exists.
            touch: Tuples to add or update. An existing tuple gets the new caveat and expiry.
            delete: Tuples to delete. They need not exist.
            replace: Tuples to touch. All other tuples with the same object and relation are deleted.
            if_exists: The write fails unless each of these filters matches a tuple. An empty list is an error.
            if_absent: The write fails if one of these filters matches a tuple. An empty list is an error.
            if_unchanged_since: The write fails if one of its tuples was written or deleted after this consistency token.
            if_allowed: The write commits only if each of these checks is allowed immediately before the write. A denied or conditional check
                raises the reason NOT_ALLOWED. The key needs the scope "check", too. None or an empty list is an error, because it would check nothing.
            contextual_tuples: Tuples that the checks in if_allowed treat as stored. They are not written.
            metadata: A value that watches receive along with the changes.
            reason: A one-line reason to record in the audit trail.
            request_id: A UUIDv7, such as the request_id of an error with the reason UNKNOWN_OUTCOME. By default, the client generates one.
        """
        call = self._call("TupleService/Write", tenant, headers, reason=reason)
        operations = {"OPERATION_CREATE": create, "OPERATION_TOUCH": touch, "OPERATION_DELETE": delete, "OPERATION_REPLACE": replace}
        updates = [{"operation": operation, "tuple": codec.encode_tuple(t)} for operation, tuples in operations.items() for t in tuples]

        preconditions: list[Message] = [{"tuplesExist": f} for f in codec.encode_filters("if_exists", if_exists)]
        preconditions += [{"tuplesAbsent": f} for f in codec.encode_filters("if_absent", if_absent)]
        if not if_unchanged_since:
            raise ValueError("the token in if_unchanged_since is empty")
        if if_unchanged_since is not UNSET:
            preconditions.append({"updatesUnchangedSince": if_unchanged_since})
        preconditions += codec.encode_allowed(if_allowed, contextual_tuples)

        request: Message = {"tenant": call.tenant, "updates": updates, "preconditions": preconditions, "metadataJson": codec.encode_context(metadata)}
        if not updates and not preconditions:
            return WriteResult("", 0, 0, 0, 0)

        may_adjust_clock = not request_id
        while True:
            id = request_id or _new_request_id(time.time() + self._clock_offset)
            try:
                response: wire.WriteResponse = await self._transport.unary(call, request | {"requestId": id})
                if not response.get("consistencyToken") or "counts" not in response:
                    raise ended_early()
                break
            except PembaError as error:
                if call.may_have_applied and not is_conclusive(error):
                    raise unknown_outcome(error, f"retry the write with the request ID {id}", id) from error

                # No attempt took effect, so it is safe to use a new request ID. If the node rejected the ID's timestamp, the error contains
                # the cluster's time.
                if not may_adjust_clock or "cluster_time" not in error.metadata:
                    raise
                self._clock_offset = datetime.fromisoformat(error.metadata["cluster_time"]).timestamp() - time.time()
                may_adjust_clock = False

        self._record(call, response["consistencyToken"])
        counts = response["counts"]
        return WriteResult(response["consistencyToken"], int(counts["created"]), int(counts["changed"]), int(counts["deleted"]), int(counts["unchanged"]))

    async def delete_matching(
        self, filter: Filter, *, allow_broad_filter: bool = False, reason: str = "", tenant: str = UNSET, headers: Headers | None = None,
    ) -> DeleteMatchingResult:
        """Deletes the tuples that match a filter, up to 10,000 of them atomically.

        A filter needs allow_broad_filter if it has a type without an ID, a relation without an object, or an id_prefix that does not end
        in "/", ":" or "|". A prefix that does counts as an ID.

        A deletion has no request ID, so the client never retries once a node may have started it. It raises UNKNOWN_OUTCOME instead.
        """
        call = self._call("TupleService/DeleteMatching", tenant, headers, reason=reason, timeout=self._timeout or _DELETION_TIMEOUT, retry_mode="once")
        request = {"tenant": call.tenant, "filter": codec.encode_filter(filter), "allowBroadFilter": allow_broad_filter}

        last: wire.DeleteMatchingResponse | None = None
        try:
            async for part in self._transport.stream(call, lambda: request):
                last = part
                self._record(call, part["consistencyToken"])
            if last is None or not last["complete"]:
                raise ended_early()
            return DeleteMatchingResult(int(last["deletedCount"]), last["consistencyToken"])
        except PembaError as error:
            if call.may_have_applied:
                raise unknown_outcome(error, "retry the deletion to delete the rest") from error
            raise

    async def delete_object(
        self, object: Object, *, allow_access_gain: bool = False, dry_run: bool = False, reason: str = "", tenant: str = UNSET, headers: Headers | None = None,
    ) -> DeleteObjectResult:
        """Deletes a user or any other object, by deleting the tuples that have it as their object or subject, including as a userset.

        On success, all of its grants are gone. Direct bans of the object are kept and reported. If another object could inherit a ban
        through this one, the call raises INHERITED_BAN. Set allow_access_gain to remove both kinds of bans. The call raises
        MANAGED_RELATION if a sync manages one of the grants.

        After UNKNOWN_OUTCOME or PARTIALLY_DELETED, call it again. A dry run writes nothing. The key needs the scopes read and write.
        """
        if getattr(object, "relation", ""):
            raise TypeError("delete_object takes an object, not a userset; use delete_matching to delete only the tuples of a userset")

        request = {"object": codec.encode_object(object), "allowAccessGain": allow_access_gain, "dryRun": dry_run}
        retry_mode: RetryMode = "until_timeout" if dry_run else "once"
        call = self._call("TupleService/DeleteObject", tenant, headers, reason=reason, timeout=self._timeout or _REVIEW_TIMEOUT, retry_mode=retry_mode)

        try:
            parts: list[Any] = [part async for part in self._transport.stream(call, lambda: request | {"tenant": call.tenant}, resumes=False)]
            if not parts or not parts[-1].get("consistencyToken"):
                raise ended_early()
        except PembaError as error:
            if call.may_have_applied and not dry_run:
                raise unknown_outcome(error, "retry the deletion to delete the rest") from error
            raise

        self._record(call, parts[-1]["consistencyToken"])
        return decode_removal(parts, parts[-1]["consistencyToken"])

    async def watch(
        self, *, start_token: str | None = None, filter: Filter | None = None, heartbeats: bool = False, tenant: str = UNSET, headers: Headers | None = None,
    ) -> AsyncGenerator[Revision, None]:
        """Yields complete revisions in order and without gaps, starting after start_token or else now. It resumes after a failure.

        With heartbeats, it also yields a revision without changes every few seconds.
        """
        call = self._call("TupleService/Watch", tenant, headers, timeout=_WATCH_TIMEOUT, retry_mode="forever")
        if start_token == "":
            raise ValueError("start_token is empty; omit it to watch from now")

        # A revision may span several messages, and only the last one has a token. A resumed stream resends the whole revision.
        parts: list[wire.WatchResponse] = []

        def resume() -> Message:
            parts.clear()
            return {"tenant": call.tenant, "startToken": start_token, "filter": filter and codec.encode_filter(filter)}

        async with aclosing(self._transport.stream(call, resume)) as stream:
            async for part in stream:
                parts.append(part)
                if not part["consistencyToken"]:
                    continue

                changes = [Change(c["operation"] == "OPERATION_DELETED", codec.decode_tuple(c["tuple"])) for p in parts for c in p["changes"]]
                schema_changed = any(p["schemaChanged"] for p in parts)
                revision = Revision(part["consistencyToken"], changes, schema_changed, codec.decode_context(part["metadataJson"]))
                start_token = revision.consistency_token
                parts.clear()

                if revision.changes or revision.schema_changed or heartbeats:
                    yield revision

    async def call(
        self, method: str, request: Mapping[str, Any] | None = None, *,
        tenant: str = UNSET, headers: Headers | None = None, consistency: Consistency | None = None, reason: str = "", timeout: float = UNSET,
    ) -> Any:
        """Calls any API method, such as "SchemaService/ReadSchema", with the JSON described in docs/reference/api.md.

        The module pemba.wire defines the response types. A streaming method's messages are merged into one response. Only read-only methods
        are retried. Other methods raise UNKNOWN_OUTCOME if a node may have started them.
        """
        if method.endswith("TupleService/Watch"):
            raise ValueError("a watch has no end, so use watch or stream")
        general_call = self._general_call(method, request, tenant, headers, consistency, reason, timeout)
        call, description = general_call.call, general_call.method
        with general_call.reporting_outcome():
            response = await self._send_general(general_call, lambda message: self._transport.unary(call, message))
        self._record(call, general.lookup(response, description.token))
        return response

    async def stream(
        self, method: str, request: Mapping[str, Any] | None = None, *,
        tenant: str = UNSET, headers: Headers | None = None, consistency: Consistency | None = None, reason: str = "", timeout: float = UNSET,
    ) -> AsyncGenerator[Any, None]:
        """Like call, but yields the messages of a stream. A failure after the first message is not retried, and raises an error."""
        general_call = self._general_call(method, request, tenant, headers, consistency, reason, timeout)
        call, description = general_call.call, general_call.method
        if not description.streams:
            raise ValueError(f"the method {method} has no stream, so use call")
        with general_call.reporting_outcome():
            begun = await self._send_general(general_call, lambda message: _Begun.first_of(self._transport.stream(call, lambda: message, resumes=False)))
            async with aclosing(begun.messages()) as parts:
                async for part in parts:
                    self._record(call, general.lookup(part, description.token))
                    yield part

    def _general_call(
        self, name: str, request: Mapping[str, Any] | None, tenant: str, headers: Headers | None, consistency: Consistency | None, reason: str, timeout: float,
    ) -> general.GeneralCall:
        method, request = general.describe(name), request or {}
        tenant = general.choose_tenant(method, request, tenant)
        general.validate_consistency(method, request, consistency)
        call = self._call(
            name, tenant, headers, reason=reason, timeout=None if timeout is UNSET else _validate_timeout(timeout),
            retry_mode="until_timeout" if method.only_reads else "once",
        )
        return general.GeneralCall(call, method, general.with_value(request, method.tenant, call.tenant), consistency)

    async def _send_general(self, general_call: general.GeneralCall, send: Callable[[Message], Awaitable[T]]) -> T:
        path, request = general_call.method.consistency, general_call.request
        if not path or general.lookup(request, path) is not UNSET:
            return await send(request)
        return await self._read(general_call.call, general_call.consistency, (), lambda scope: send(general.with_value(request, path, scope["consistency"])))

    def _call(
        self, method: str, tenant: str, headers: Headers | None, *, reason: str = "", timeout: float | None = None, retry_mode: RetryMode = "until_timeout",
    ) -> Call:
        tenant = self._tenant if tenant is UNSET else _validate_tenant(tenant)
        call = Call(method if "." in method else f"pemba.v1.{method}", tenant, timeout or self._timeout or _DEFAULT_TIMEOUT, {}, retry_mode)
        call.headers = normalize(self._headers() if self._headers else None) | normalize(headers)
        if reason:
            call.headers["pemba-change-reason"] = quote(reason, safe="")
        return call

    def _record(self, call: Call, token: object) -> None:
        if self._tokens and isinstance(token, str) and token:
            self._tokens.record(call.tenant, token)

    async def _read(self, call: Call, consistency: Consistency | None, contextual: Iterable[Tuple], run: Callable[[Message], Awaitable[T]]) -> T:
        """Runs a read with the given consistency. If that is None, it uses the tokens of this client's writes (read-your-writes).

        Usually there is one token. After a failover, there may also be an older token, whose write may have been lost. The read then runs
        with the older token first, only to find out whether the cluster accepts it.
        """
        scope = _scope(call, contextual)

        def run_at(at: Consistency) -> Awaitable[T]:
            return run(scope | {"consistency": codec.encode_consistency(at)})

        if consistency is not None:
            return await run_at(consistency)

        without_token: Consistency = "any"
        unconfirmed = 0
        while self._tokens and (tokens := self._tokens.of(call.tenant)):
            token, *newer = tokens[unconfirmed:] or tokens[-1:]
            # Bypass the edge while testing an old token. An edge that still has the old history would accept it, which would delay
            # reporting lost writes.
            call.skips_edge = bool(newer)

            try:
                result = await run_at(AtLeast(token))
            except PembaError as error:
                # TENANT_MISMATCH is not data loss. It means that someone deleted the tenant on purpose.
                if error.reason not in LOST_REASONS and error.reason != "TENANT_MISMATCH":
                    raise
                if self._tokens.forget(call.tenant, token) and error.reason in LOST_REASONS:
                    raise lost_writes(error) from error
            else:
                if not newer:
                    return result
                if not self._tokens.confirm(call.tenant, token, _token_of(result)):
                    unconfirmed += 1
                if isinstance(result, _Begun):
                    await result.rest.aclose()
            without_token = "latest"

        call.skips_edge = False
        return await run_at(without_token)

    async def _page(self, call: Call, fields: Message, consistency: Consistency | None, contextual: Iterable[Tuple]) -> Any:
        """Reads one page of a list as a single response, which is either complete or an error."""

        async def run(scope: Message) -> Any:
            try:
                return await self._transport.unary(call, scope | fields)
            except PembaError as error:
                if error.reason != "RESPONSE_TOO_LARGE" or "subjectType" not in fields:
                    raise

            # No limit divides the exceptions to a wildcard, so their page may have to be streamed.
            parts: list[Any] = [part async for part in self._transport.stream(call, lambda: scope | fields, resumes=False)]
            if not parts:
                raise ended_early()
            return parts[-1] | {"subjects": [subject for part in parts for subject in part["subjects"]]}

        return await self._read(call, "any" if fields.get("cursor") else consistency, contextual, run)

    async def _list(self, call: Call, fields: Message, consistency: Consistency | None, contextual: Iterable[Tuple]) -> AsyncGenerator[Any, None]:
        """Yields the messages of a list. After a failure, the cursor resumes it on another node at the same revision."""
        cursor: str | None = None

        # The node can reject the consistency only before the first message. After that, requests use the cursor instead.
        def begin(scope: Message) -> Awaitable[_Begun]:
            return _Begun.first_of(self._transport.stream(call, lambda: None if cursor == "" else scope | fields | {"cursor": cursor}))

        async with aclosing((await self._read(call, consistency, contextual, begin)).messages()) as parts:
            async for part in parts:
                cursor = part["cursor"]
                yield part
        if cursor != "":
            raise ended_early()


@dataclass
class _Begun:
    """A stream whose first message has arrived, which proves that the node accepted the requested consistency."""

    # The first message, or None if the stream ended without one.
    first: Any
    rest: AsyncGenerator[Any, None]

    @staticmethod
    async def first_of(stream: AsyncGenerator[Any, None]) -> "_Begun":
        return _Begun(await anext(stream, None), stream)

    async def messages(self) -> AsyncGenerator[Any, None]:
        async with aclosing(self.rest):
            if self.first is not None:
                yield self.first
            async for message in self.rest:
                yield message


def _token_of(result: Any) -> object:
    """Returns the consistency token from a response, an explanation or a _Begun stream."""
    message = (result.first or {}) if isinstance(result, _Begun) else result
    return message.get("result", message).get("consistencyToken")


def _scope(call: Call, contextual: Iterable[Tuple]) -> Message:
    scope: Message = {"tenant": call.tenant}
    if tuples := [codec.encode_tuple(t) for t in contextual]:
        scope["contextualTuples"] = tuples
    return scope


def _validate_tenant(tenant: object) -> str:
    if not isinstance(tenant, str):
        raise TypeError(f"the tenant is {tenant!r}; pass its name, or omit the argument to use the default")
    if not tenant:
        raise ValueError("the name of the tenant is empty")
    return tenant


def _validate_timeout(seconds: float) -> float:
    if not 0 < seconds <= _MAX_TIMEOUT:
        raise ValueError(f"the timeout must be positive and at most {_MAX_TIMEOUT:,} seconds, but is {seconds}")
    return seconds


def _new_request_id(unix_time: float) -> str:
    """Returns a UUIDv7: 48 bits of milliseconds, the version, 12 random bits, the variant and 62 random bits."""
    return str(uuid.UUID(int=int(unix_time * 1000) << 80 | 7 << 76 | secrets.randbits(12) << 64 | 2 << 62 | secrets.randbits(62)))
