"""HTTP requests to the nodes of a cluster and to an edge, with failover."""

import inspect
import ipaddress
import json
import math
import random
import re
import ssl
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from typing import Any, Literal
from urllib.parse import urlsplit

from ._codec import Message
from ._edge import EDGE_WAIT, Edge
from ._errors import PembaError, failure_error, is_for_cluster, may_have_applied, response_error
from ._headers import USER_AGENT, for_edge
from ._hedge import Hedge, Outcome
from ._io import IO, Attempt, Node, Response
from ._proxy import proxy_for

# The minimum and maximum backoff between two rounds of attempts, in seconds.
_MIN_BACKOFF, _MAX_BACKOFF = 0.02, 1.0

# How often a client that has failed over probes its home node, in seconds.
_HOME_PROBE_INTERVAL = 60.0

# Matches a key that is valid in a header. Other keys are rejected early, because the HTTP library's error would quote them.
_KEY = re.compile(r"[ -~]*[!-~]")

# The prefix of the methods that an edge can serve.
_QUERY_METHOD_PREFIX = "pemba.v1.PermissionService/"

RetryMode = Literal["until_timeout", "once", "forever"]
Key = str | Callable[[], str | Awaitable[str]] | None


@dataclass
class Call:
    """The settings and the state of one call, which may need several requests."""

    # A method such as "pemba.v1.PermissionService/Check".
    method: str
    tenant: str
    # Limits the whole call, or the time that a stream waits for a message, in seconds.
    timeout: float
    headers: dict[str, str]
    # "once" never retries after an attempt that may have taken effect. "forever" applies the timeout to each attempt instead of the whole
    # call.
    retry_mode: RetryMode = "until_timeout"
    # If true, a query goes directly to the cluster, even if there is an edge.
    skips_edge: bool = False
    # The transport sets this once an attempt may have taken effect.
    may_have_applied: bool = False
    deadline: float = field(init=False)

    def __post_init__(self) -> None:
        self.restart()

    def restart(self) -> None:
        self.deadline = math.inf if self.retry_mode == "forever" else time.monotonic() + self.timeout


class Transport:
    def __init__(
        self, io: type[IO], urls: Sequence[str], key: Key, tls: ssl.SSLContext | None, insecure: bool, edge: str | None, edge_key: str | None,
        edge_tls: ssl.SSLContext | None,
    ) -> None:
        if isinstance(urls, str) or not urls:
            raise ValueError('urls must be a list such as ["http://127.0.0.1:50051"]')
        if key and not callable(key) and not _KEY.fullmatch(key):
            raise ValueError("the key has a line break or another invalid character")

        has_key = callable(key) or bool(key)
        self.nodes = [_parse_node(url, has_secret=has_key and insecure is not True, has_tls=tls is not None) for url in urls]
        self.edge = _parse_edge(edge, edge_key, has_secret=bool(edge_key) and insecure is not True, has_tls=edge_tls is not None) if edge else None
        if self.edge and self.edge.node.url.startswith("https:") and tls and not edge_tls:
            raise ValueError("tls applies only to the cluster; also set edge_tls to a context that trusts the edge's certificate")

        # "preferred" is the index of the node that calls try first. It changes when that node fails, and returns to _home after a
        # successful probe.
        self.preferred = self._home = random.randrange(len(urls))
        # The time of the last failover or probe.
        self.probe_wait_start = 0.0
        self.io = io(tls, edge_tls)
        self.key = key
        # These errors end an attempt. A ValueError or a KeyError means that the response is not a node's JSON.
        self._failures: tuple[type[Exception], ...] = (PembaError, ValueError, KeyError, *io.failures)

    async def unary(self, call: Call, request: Message) -> Any:
        """Sends a request with retries and failover, and returns the first successful response."""
        body = json.dumps(request).encode()
        rounds = _Rounds(self, call)
        while True:
            outcome = await self._race(rounds, await self._prepare(rounds, body, is_stream=False))
            if outcome.error is None:
                return outcome.value
            await rounds.retry(outcome.attempt, outcome.error)

    async def stream(self, call: Call, next_request: Callable[[], Message | None], *, resumes: bool = True) -> AsyncGenerator[Any, None]:
        """Yields the messages of a stream, and reopens the stream after a failure.

        Before each attempt, next_request returns the request that continues after the last message, or None if everything has been
        received. If resumes is false, the stream is not retried once it has delivered a message.
        """
        rounds = _Rounds(self, call)
        while request := next_request():
            outcome = await self._race(rounds, await self._prepare(rounds, json.dumps(request).encode(), is_stream=True))
            attempt, response = outcome.attempt, outcome.response
            if outcome.error:
                await rounds.retry(attempt, outcome.error)
                continue

            assert response is not None
            try:
                with closing(response):
                    lines, rest = outcome.value
                    while lines:
                        for line in lines:
                            result = _result_of(attempt, line)
                            attempt.has_delivered = True
                            yield result
                            rounds.restart()
                            attempt.deadline = rounds.attempt_deadline()
                        lines, rest = await _read_lines(response, rest)

                if not rest and call.retry_mode != "forever":
                    return
                raise PembaError("the node has ended the stream", "unavailable", url=attempt.node.url)
            except self._failures as error:
                await rounds.retry(attempt, _explain(attempt, error), resumes=resumes)

    async def _prepare(self, rounds: "_Rounds", body: bytes, *, is_stream: bool) -> Attempt:
        call = rounds.call
        if call.retry_mode == "once":
            # Yield to the event loop first. If it was stopped for a while, it has not yet noticed connections that a node has closed.
            await self.io.sleep(0)

        edge = await rounds.choose()
        headers = {
            "user-agent": USER_AGENT, **(for_edge(call.headers) if edge else call.headers), "content-type": "application/json",
            "accept": "application/x-ndjson" if is_stream else "application/json", "accept-encoding": "identity",
        }

        source = edge.key if edge else self.key
        if key := await self._call_key_function(source, call) if callable(source) else source:
            headers["authorization"] = f"Bearer {key}"
        # Proxies route by this header. If the tenant name is not valid in a header, omit it and let the node report the invalid name.
        if re.fullmatch(r"[!-~]{1,256}", call.tenant):
            headers["pemba-tenant"] = call.tenant

        return Attempt(rounds.node, f"/{call.method}", headers, body, rounds.attempt_deadline(), is_stream)

    async def _call_key_function(self, function: Callable[[], str | Awaitable[str]], call: Call) -> str:
        deadline = min(call.deadline, time.monotonic() + call.timeout)
        try:
            key = function()
            if inspect.isawaitable(key):
                key = await self.io.await_key(key, deadline - time.monotonic())
        except Exception as error:
            if isinstance(error, TimeoutError) and time.monotonic() >= deadline - _MIN_BACKOFF:
                raise PembaError("timeout waiting for the key function", "deadline_exceeded") from error
            raise PembaError(f"the key function has raised {type(error).__name__}", "unauthenticated") from error
        if not isinstance(key, str) or not _KEY.fullmatch(key):
            raise PembaError("the key function must return a string that is not empty, and has no line break or other invalid character", "unauthenticated")
        return key

    def _probe_home(self, call: Call, attempt: Attempt) -> None:
        """If a probe is due, sends a copy of a query to the home node in the background. If the copy succeeds in time, the home node
        becomes preferred again.
        """
        if self.preferred == self._home or attempt.node.is_edge or not call.method.startswith(_QUERY_METHOD_PREFIX):
            return
        now = time.monotonic()
        # Use abs, because an unpickled client may run on a machine whose clock is behind.
        if abs(now - self.probe_wait_start) < _HOME_PROBE_INTERVAL:
            return
        self.probe_wait_start = now

        # Give the probe half of the remaining time, because calls to a slower node would be hedged.
        copy = Attempt(self.nodes[self._home], attempt.path, attempt.headers, attempt.body, (now + attempt.deadline) / 2, attempt.is_stream)

        async def probe() -> None:
            outcome = await self._perform(replace(call), copy)
            if outcome.response:
                outcome.response.close()
            if outcome.error is None:
                self.preferred = self._home

        self.io.spawn(probe())

    async def _race(self, rounds: "_Rounds", first: Attempt) -> Outcome:
        """Makes an attempt. If the call is safe to retry, it is hedged after half of the remaining time."""
        call = rounds.call
        self._probe_home(call, first)
        if call.retry_mode != "until_timeout" or first.node.is_edge or len(self.nodes) == 1:
            return await self._perform(call, first)

        hedges: list[Hedge] = []
        first.slow_at = (time.monotonic() + first.deadline) / 2
        first.on_slow = lambda: hedges.append(Hedge(self.io, first, rounds.other_nodes(), lambda second: self._perform(call, second), rounds.next_backoff))

        try:
            outcome = await self._perform(call, first)
            for hedge in hedges:
                outcome = await hedge.finish(outcome)
                rounds.continue_after(hedge, outcome.attempt.node)
        except BaseException:
            for hedge in hedges:
                hedge.abandon()
            raise
        finally:
            first.on_slow = None

        outcome.attempt.slow_at = math.inf
        return outcome

    async def _perform(self, call: Call, attempt: Attempt) -> Outcome:
        """Performs one attempt, until the response is complete or a stream delivers its first message."""
        response, stays_open = None, False
        try:
            response = await self.io.post(attempt)
            if response.status != 200:
                raise response_error(attempt.node.url, response.status, response.retry_after, await response.read_all())
            call.may_have_applied = attempt.may_have_applied = True

            if not attempt.is_stream:
                return Outcome(attempt, value=json.loads(await response.read_all()))
            lines, rest = await _read_lines(response, b"")
            if lines:
                _result_of(attempt, lines[0])
            stays_open = True
            return Outcome(attempt, value=(lines, rest), response=response)
        except self._failures as cause:
            error = _explain(attempt, cause)
            if attempt.is_sent and may_have_applied(error):
                call.may_have_applied = attempt.may_have_applied = True
            return Outcome(attempt, error)
        finally:
            if response and not stays_open:
                response.close()


async def _read_lines(response: Response, rest: bytes) -> tuple[list[Any], bytes]:
    """Returns the next lines of a stream as JSON values, and the incomplete line after them. The list is empty only at the end."""
    # Join the chunks only once, because a line that holds a wildcard and its exceptions can be many megabytes long.
    chunks = [rest]
    while b"\n" not in chunks[-1] and (chunk := await response.read()):
        chunks.append(chunk)
    *lines, rest = b"".join(chunks).split(b"\n")
    return [json.loads(line) for line in lines], rest


def _result_of(attempt: Attempt, line: Any) -> Any:
    if "result" not in line:
        raise failure_error(attempt.node.url, line["error"])
    return line["result"]


def _explain(attempt: Attempt, cause: Exception) -> PembaError:
    if isinstance(cause, PembaError):
        return cause
    url = attempt.node.url
    if isinstance(cause, TimeoutError):
        return PembaError(f"timeout waiting for {url}", "deadline_exceeded", url=url)
    # Avoid repr, which for some errors includes the request headers and therefore the key.
    error = PembaError(f"{url}: {type(cause).__name__}: {cause}", "unavailable", url=url)
    error.__context__ = cause
    return error


def _parse_edge(text: str, key: str | None, *, has_secret: bool, has_tls: bool) -> Edge:
    if not isinstance(text, str):
        raise TypeError('edge must be one URL, such as "http://127.0.0.1:50051"')
    if key and not (isinstance(key, str) and _KEY.fullmatch(key)):
        raise ValueError("edge_key must be a string without a line break or another invalid character")
    # A sidecar needs no TLS even if the cluster does, and a proxy on another machine cannot reach it.
    is_sidecar = _is_loopback(urlsplit(text).hostname or "")
    return Edge(replace(_parse_node(text, has_secret=has_secret, has_tls=has_tls, is_direct=is_sidecar), is_edge=True), key or None)


def _parse_node(text: str, *, has_secret: bool, has_tls: bool, is_direct: bool = False) -> Node:
    url = urlsplit(text)
    if url.scheme not in ("http", "https") or not url.hostname or url.port == 0 or re.search(r"[@?#\\\x00- ]", text):
        raise ValueError("each URL must look like https://pemba.example.com:50051")
    if url.scheme == "http" and has_tls:
        raise ValueError(f"tls is set, but the URL of {url.hostname} does not begin with https")
    if url.scheme == "http" and has_secret and not _is_loopback(url.hostname):
        raise ValueError(f"refusing to send the key without TLS to {url.hostname}; use https, or set insecure to allow it")
    # Bypass the proxy if the key would be sent without TLS, because the proxy may be on another machine.
    return Node(url.geturl().rstrip("/"), None if is_direct or (url.scheme == "http" and has_secret) else proxy_for(url))


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


class _Rounds:
    """Chooses the node for each attempt of a call. Each round tries every node once, and the backoff between rounds grows.

    For a query, each round starts with the edge, so a call that is waiting for the cluster also notices when the edge recovers.
    """

    def __init__(self, transport: Transport, call: Call) -> None:
        self.call = call
        self._transport = transport
        self._index = transport.preferred
        # The edge, or None if this call does not use it or has stopped using it.
        self._edge = transport.edge if call.method.startswith(_QUERY_METHOD_PREFIX) and not call.skips_edge else None
        # Where the next attempt goes. It is "only the edge" once the edge has sent part of a list, because cluster nodes reject an edge's
        # cursors.
        self._turn: Literal["edge", "only the edge", "cluster"] = "edge" if self._edge else "cluster"
        self._edge_wait = EDGE_WAIT
        # Whether the edge has told the client to back off. Later attempts on the edge then get the full timeout, so that its load does not
        # spill over to the cluster.
        self._has_edge_rejected = False
        self._forget_failures()

    def restart(self) -> None:
        """Restarts the timeout after a stream has made progress. From then on, the stream does not switch between the edge and the cluster."""
        self.call.restart()
        self._forget_failures()
        if self._turn == "cluster":
            self._edge = None
        else:
            self._turn = "only the edge"

    def _forget_failures(self) -> None:
        self._failures = 0
        self._backoff = _MIN_BACKOFF
        # The most recent error that has a reason. It is reported in preference to a connection error, which is less informative.
        self._last_rejection: PembaError | None = None

    async def choose(self) -> Edge | None:
        """Returns the edge if the next attempt should go to it, and None otherwise."""
        if self._turn == "edge" and self._edge and self._edge.is_down:
            await self._edge.probe(self._transport.io, self.call.deadline)
            if self._edge.is_down:
                self._turn = "cluster"
        return None if self._turn == "cluster" else self._edge

    @property
    def node(self) -> Node:
        return self._edge.node if self._edge and self._turn != "cluster" else self._transport.nodes[self._index]

    def other_nodes(self) -> list[Node]:
        nodes = self._transport.nodes
        return nodes[self._index + 1 :] + nodes[: self._index]

    def continue_after(self, hedge: Hedge, winner: Node) -> None:
        self._last_rejection = hedge.last_rejection or self._last_rejection
        if winner is not self.node:
            self._move_to(self._transport.nodes.index(winner))

    def _move_to(self, index: int) -> None:
        """Switches to the node at index. If the current node was the preferred one, later calls switch too."""
        if self._transport.preferred == self._index:
            self._transport.preferred = index
            self._transport.probe_wait_start = time.monotonic()
        self._index = index

    def attempt_deadline(self) -> float:
        """Returns the deadline of the next attempt. A cluster node gets all the remaining time, but an edge may get less, to leave time for the cluster."""
        now = time.monotonic()
        if self.call.retry_mode == "forever":
            return now + self.call.timeout
        if self._turn == "edge" and not self._has_edge_rejected:
            return min((now + self.call.deadline) / 2, now + self._edge_wait)
        return self.call.deadline

    async def retry(self, attempt: Attempt, error: PembaError, *, resumes: bool = True) -> None:
        """Waits until the next attempt may begin. It raises a PembaError if the call must not be retried."""
        transport, call = self._transport, self.call
        if self._turn == "edge" and await self._leave_edge(error):
            return

        is_final = (attempt.has_delivered and not resumes) or (call.retry_mode == "once" and attempt.may_have_applied)
        if attempt.has_delivered and error.code == "deadline_exceeded" and self._turn == "cluster" and len(transport.nodes) > 1:
            # A stream that stalls midway is not hedged, so the other nodes get one more timeout.
            call.restart()
        if error.reason == "RATE_LIMIT_EXCEEDED" and not is_final:
            return await self._await_rate_limit(error)

        # A node ends a stream when its key expires. Retry, because the key function may return a new key.
        needs_new_key = attempt.has_delivered and error.code == "unauthenticated" and callable(transport.key)
        if not error.is_temporary and not needs_new_key:
            raise error
        ends_round = self._turn != "cluster" or self._skip_node()
        if is_final:
            raise error

        if error.reason:
            self._last_rejection = error
        backoff = self.next_backoff() if ends_round else 0.0
        if call.deadline - time.monotonic() <= backoff + _MIN_BACKOFF:
            raise self._last_rejection or error
        await transport.io.sleep(backoff)

    def _skip_node(self) -> bool:
        """Advances past a failed node, and reports whether that completes the round."""
        transport = self._transport
        self._move_to((self._index + 1) % len(transport.nodes))
        self._failures += 1
        ends_round = self._failures % len(transport.nodes) == 0
        if ends_round and self._edge:
            self._turn = "edge"
        return ends_round

    async def _leave_edge(self, error: PembaError) -> bool:
        """Handles an error from the edge, and reports whether the call falls back to the cluster. If not, the error is handled as if the
        edge were the only node.
        """
        # The call returns to the edge only if the cluster fails too. Remove the limit, so that an expensive query then gets more time.
        self._edge_wait = math.inf
        if is_for_cluster(error):
            self._edge = None
        elif not error.is_temporary or error.code == "resource_exhausted":
            self._has_edge_rejected = True
            return False
        elif error.reason:
            self._last_rejection = error
        elif self._edge:
            await self._edge.probe(self._transport.io, self.call.deadline)
        self._turn = "cluster"
        return True

    async def _await_rate_limit(self, error: PembaError) -> None:
        """Waits before retrying on the same node. A rate-limited call was not started, so any call may be retried."""
        delay = error.retry_delay or self.next_backoff()
        spare = self.call.deadline - time.monotonic() - delay - _MIN_BACKOFF
        if spare <= 0:
            raise error
        self._last_rejection = error
        # Jitter keeps callers from retrying at the same time. It grows with each rejection.
        await self._transport.io.sleep(delay + random.uniform(0, min(delay / 4 + self.next_backoff(), spare / 2)))

    def next_backoff(self) -> float:
        backoff, self._backoff = self._backoff, min(2 * self._backoff, _MAX_BACKOFF)
        return random.uniform(backoff / 2, backoff)
