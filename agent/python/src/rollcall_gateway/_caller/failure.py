"""Converts error responses from nodes and proxies to `CallError` exceptions."""

from __future__ import annotations

import json
from typing import Any

from .._values import JSON
from ..errors import OUTCOMES, CallError, NotExecuted, PerhapsExecuted
from .http1 import Response

#: Error codes after which a request other than a call may still have taken effect.
_UNKNOWN_OUTCOME_CODES = ("aborted", "internal", "unknown")
#: Statuses for a request whose URL or headers are too long. No server forwards or executes such a request.
_HEAD_TOO_LARGE = (414, 431)


def of_call(response: Response) -> CallError:
    """Decodes a failed call. A response without an outcome header comes from a proxy, so the outcome is unknown."""
    outcome = response.headers.get("rollcall-outcome")
    fields = _json_body(response) if outcome else None
    if fields is None and response.status in _HEAD_TOO_LARGE:
        problem = f"the metadata, labels or token are too large (HTTP {response.status})"
        limit = "a call's metadata is limited to 64 items and 8 KiB in total"
        return NotExecuted(f"{problem}; {limit}", reason="INVALID_ARGUMENT", code="invalid_argument")
    if fields is None:
        return _unexpected_response(response, OUTCOMES.get(outcome or "", PerhapsExecuted))
    return of_json({**fields, "outcome": outcome})


def of_request(response: Response) -> CallError:
    """Decodes the failure of a request other than a call."""
    fields = _json_body(response)
    if fields is not None and isinstance(fields.get("code"), str):
        return of_json(fields)
    # A proxy responds with 5xx when it cannot reach or loses the node, so the outcome is unknown.
    return _unexpected_response(response, NotExecuted if response.status < 500 else PerhapsExecuted)


def of_json(fields: dict[str, Any]) -> CallError:
    """Decodes a node's JSON error. Only calls have an outcome; for other requests it is derived from the code."""
    code, outcome, retry_after = str(fields.get("code", "")), fields.get("outcome"), fields.get("retry_after")
    kind = (
        (PerhapsExecuted if code in _UNKNOWN_OUTCOME_CODES else NotExecuted)
        if outcome is None
        else OUTCOMES.get(outcome)
    )
    return (kind or PerhapsExecuted)(
        str(fields.get("message", "")),
        reason=str(fields.get("reason", "")),
        code=code,
        device_id=fields.get("device_id"),
        node=fields.get("node"),
        stage=fields.get("stage"),
        retry_after=float(retry_after) if isinstance(retry_after, (int, float)) else None,
        error_code=fields.get("error_code") or None,
    )


def json_object(body: bytes) -> dict[str, Any] | None:
    """Parses `body` as a JSON object. Returns None if it is anything else."""
    try:
        value = json.loads(body)
    except (ValueError, RecursionError):
        return None
    return value if isinstance(value, dict) else None


def _json_body(response: Response) -> dict[str, Any] | None:
    return json_object(response.body) if response.headers.get("content-type", "").startswith(JSON) else None


def _unexpected_response(response: Response, kind: type[CallError]) -> CallError:
    return kind(
        f"unexpected HTTP {response.status} response, not from a Rollcall node; check the address and any proxy"
    )
