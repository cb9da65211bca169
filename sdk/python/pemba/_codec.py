"""Converts the values of _model from and to the JSON of pemba.v1. A node reads null as a missing field."""

import json
from collections.abc import Iterable, Iterator
from datetime import datetime, timezone
from typing import Any

from . import wire
from ._errors import ended_early, item_error, no_decision
from ._model import (
    UNSET, AtLeast, Caveat, Check, Consistency, Context, Decision, Exactly, Filter, ListPage, ListResult, Object, ObjectQuery, Result,
    Subject, SubjectQuery, Tuple,
)

Message = dict[str, Any]

# The maximum number of checks that a node accepts in one batch.
MAX_BATCH = 1000

# The maximum size of the checks in one request. A single larger check is sent alone. This is far below the node's limit, because large
# requests share a memory budget on the node.
_MAX_BATCH_BYTES = 500_000


def encode_time(time: object) -> str:
    if not isinstance(time, datetime):
        raise TypeError(f"a value of the type {type(time).__name__} cannot be written as JSON")
    if time.utcoffset() is None:
        raise ValueError(f"a time needs a time zone, but {time} has none")
    return time.astimezone(timezone.utc).isoformat().replace("+00:00", "Z")


def encode_context(context: Context | None) -> str:
    return "" if context is None else json.dumps(dict(context), allow_nan=False, default=encode_time)


def encode_object(o: Object) -> Message:
    return {"type": o.type, "id": o.id}


def encode_subject(s: Subject) -> Message:
    if not isinstance(s, Subject):
        raise TypeError(f"a subject must be a pemba.Subject(type, id), but got {s!r}")
    return {"type": s.type, "id": s.id, "relation": s.relation}


def encode_check(c: Check) -> Message:
    return {"object": encode_object(c.object), "permission": c.permission, "subject": encode_subject(c.subject), "contextJson": encode_context(c.context)}


def encode_allowed(checks: Iterable[Check], contextual: Iterable[Tuple]) -> list[Message]:
    """Returns the preconditions for the checks of an authorized write. For other writes, checks is UNSET."""
    tuples = [encode_tuple(t) for t in contextual]
    if checks is UNSET:
        if tuples:
            raise ValueError("the contextual tuples of a write need a check in if_allowed")
        return []
    preconditions = [{"allowed": encode_check(check) | {"contextualTuples": tuples}} for check in checks or ()]
    if not preconditions:
        raise ValueError("if_allowed has no checks; omit it to write without a check")
    return preconditions


def encode_filters(name: str, filters: Iterable[Filter] | None) -> list[Message]:
    """Encodes the filters of a write precondition. It rejects an empty list, which would guard nothing and is probably a bug."""
    if filters is None:
        return []
    if encoded := [encode_filter(f) for f in filters]:
        return encoded
    raise ValueError(f"{name} has no filters; omit it to write without that condition")


def split_batch(checks: list[Message]) -> Iterator[list[Message]]:
    """Splits the checks into parts that each fit in one request."""
    part: list[Message] = []
    total = 0
    for check in checks:
        size = len(json.dumps(check))
        if len(part) == MAX_BATCH or (part and total + size > _MAX_BATCH_BYTES):
            yield part
            part, total = [], 0
        part.append(check)
        total += size
    if part:
        yield part


def _encode_id_prefix(prefix: str) -> Message:
    if prefix is UNSET:
        return {}
    if not prefix:
        raise ValueError("id_prefix is empty; omit it to list all IDs")
    return {"idPrefix": prefix}


def encode_object_query(q: ObjectQuery) -> Message:
    return {
        "type": q.type, "permission": q.permission, "subject": encode_subject(q.subject), "contextJson": encode_context(q.context),
        **_encode_id_prefix(q.id_prefix),
    }


def encode_subject_query(q: SubjectQuery) -> Message:
    return {
        "object": encode_object(q.object), "permission": q.permission, "contextJson": encode_context(q.context),
        "subjectType": q.subject_type, "subjectRelation": q.subject_relation, **_encode_id_prefix(q.id_prefix),
    }


def encode_include(conditional: bool, errors: bool) -> Message:
    return {"includeConditional": conditional, "includeErrors": errors}


def encode_review_target(target: object) -> Message:
    if isinstance(target, Subject):
        return {"target": encode_subject(target), "asSubject": True}
    if isinstance(target, Object):
        return {"target": encode_object(target)}
    if target == "all":
        return {"wholeTenant": True}
    raise ValueError('the target of a review must be an Object, a Subject or "all"')


def encode_tuple(t: Tuple) -> Message:
    message: Message = {"object": encode_object(t.object), "relation": t.relation, "subject": encode_subject(t.subject)}
    if t.caveat is not None:
        message["caveat"] = {"name": t.caveat.name, "contextJson": encode_context(t.caveat.context)}
    if t.expire_time is not None:
        message["expireTime"] = encode_time(t.expire_time)
    return message


def encode_filter(f: Filter) -> Message:
    def given(**fields: Any) -> Message:
        return {name: value for name, value in fields.items() if value is not UNSET}

    subject = given(type=f.subject_type, id=f.subject_id, relation=f.subject_relation)
    return given(type=f.type, id=f.id, idPrefix=f.id_prefix, relation=f.relation, subject=subject or UNSET)


def encode_consistency(consistency: Consistency) -> Message:
    if isinstance(consistency, AtLeast) and consistency.token:
        return {"atLeast": consistency.token}
    if isinstance(consistency, Exactly) and consistency.token:
        return {"exactly": consistency.token}
    if consistency in ("any", "latest"):
        return {str(consistency): {}}
    raise ValueError('a consistency must be "any", "latest", AtLeast(TOKEN) or Exactly(TOKEN), and the token must not be empty')


def decode_context(text: str) -> Context | None:
    return json.loads(text) if text else None


def decode_subject(s: wire.Subject) -> Subject:
    return Subject(s["type"], s["id"], s["relation"])


def decode_tuple(t: wire.Tuple) -> Tuple:
    caveat = Caveat(t["caveat"]["name"], decode_context(t["caveat"]["contextJson"])) if "caveat" in t else None
    expires = datetime.fromisoformat(t["expireTime"]) if "expireTime" in t else None
    return Tuple(Object(t["object"]["type"], t["object"]["id"]), t["relation"], decode_subject(t["subject"]), caveat, expires)


def merge_review(parts: list[Message]) -> Message:
    """Merges the messages of a streamed review into the single response that a node would return."""
    merged: Message = {}
    for part in parts:
        for name, value in part.items():
            if isinstance(value, list):
                merged.setdefault(name, []).extend(value)
            elif not merged.get(name):
                merged[name] = value
    return merged


_DECISIONS: dict[wire.Decision, Decision] = {"DECISION_ALLOWED": "allowed", "DECISION_DENIED": "denied", "DECISION_CONDITIONAL": "conditional"}


def decode_result(message: Any) -> Result:
    """Decodes a message that has a decision. An unknown decision becomes an error."""
    if message.get("error"):
        return Result(None, [], item_error(message["error"]))
    if message.get("decision") not in _DECISIONS:
        return Result(None, [], no_decision())
    return Result(_DECISIONS[message["decision"]], message.get("missingContext", []), None)


def require_decision(message: Any) -> Result:
    result = decode_result(message)
    if result.error:
        raise result.error
    return result


def decode_listed(message: Any, include_errors: bool) -> ListResult:
    """Decodes one list result. It raises the result's error, unless include_errors is set."""
    result = decode_result(message) if include_errors else require_decision(message)
    excluded_ids = message.get("excludedIds", [])
    return ListResult(result.decision, result.missing_context, result.error, message.get("id") or message["name"], excluded_ids)


def decode_page(response: Any, field: str, include_errors: bool) -> ListPage:
    """Decodes a list response, whose results are in the given field."""
    if not response.get("consistencyToken"):
        raise ended_early()
    results = [decode_listed(message, include_errors) for message in response[field]]
    return ListPage(results, response.get("cursor", ""), response["consistencyToken"], int(response["omittedCount"]), response["missingContext"])
