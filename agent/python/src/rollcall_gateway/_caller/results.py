"""Decodes the reply or failure of a call that the node has made, for a device command or a broadcast."""

from __future__ import annotations

from base64 import b64decode

from .._metadata import Metadata
from ..errors import CallError
from .call import Answer
from .failure import of_json
from .method import Message


def answer_of(response: Message) -> Answer:
    """Decodes an `InvokeResponse`."""
    return Answer(
        payload=b64decode(response.get("payload", "")),
        content_type=response.get("content_type", ""),
        metadata=Metadata(response.get("metadata", {})),
        device_id=response.get("device_id", ""),
        node=response.get("node", ""),
        request_id=response.get("request_id", ""),
        index=int(response.get("index", 0)),
    )


def error_of(failure: Message) -> CallError:
    """Decodes a `Failure`."""
    names = {
        # Drop the code: it is numeric in this message, whereas `CallError.code` is a name.
        "code": "",
        "reason": failure.get("reason", "").removeprefix("REASON_"),
        "outcome": failure.get("outcome", "UNKNOWN").removeprefix("OUTCOME_"),
        # Drop the retry delay: it applied to the node's redelivery, not to this caller.
        "retry_after": None,
    }
    return of_json({**failure, **names})
