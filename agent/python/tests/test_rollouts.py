"""Tests rollouts against a mock node, with the failures that a real node cannot produce on demand."""

import json
from datetime import datetime

import pytest
from http_node import Answer, http_node
from test_commands import JSON, STORED, UNAVAILABLE, bodies, both, message, plain, sequence

from rollcall_gateway import Client, NotExecuted, PerhapsExecuted
from rollcall_gateway._caller import attempts, limits
from rollcall_gateway._session.backoff import GRPC_JITTER, Backoff


def rollout(state: str, revision: int, **more: object) -> Answer:
    fields = {"rollout_id": "5", "state": f"ROLLOUT_STATE_{state}", "revision": str(revision), **more}
    return message({"rollout": fields})


def error(status: int, **fields: str) -> Answer:
    return Answer(status, json.dumps(fields).encode(), JSON)


@pytest.fixture(autouse=True)
def _short_backoff(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(attempts, "BACKOFF", Backoff(0.001, 0.001, GRPC_JITTER))


@pytest.mark.parametrize("target", [{}, {"labels": {}}, {"labels": {}, "all_devices": True}])
def test_empty_target_is_refused(target: dict[str, object]) -> None:
    with http_node(sequence()) as node, Client(node.url) as client:
        for send in (client.commands.send, client.rollouts.start):
            with pytest.raises(ValueError, match="to address the whole group"):
                send("g", "a", key="k", **target)
    assert node.requests == []


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"key": ""}, "key must not be empty"),
        ({"waves": []}, "waves must not be empty"),
        ({"waves": "1,10"}, "a wave must be a number"),
        ({"waves": [float("nan")]}, "a wave must be from 0 to 100"),
        ({"max_failed": 0.02}, "max_failed must be an integer"),
        ({"max_failed": 0, "max_failed_percent": 1}, "cannot be combined"),
        ({"start_time": datetime(2030, 1, 1)}, "must have a time zone"),
    ],
)
def test_invalid_plan_is_refused(options: dict[str, object], problem: str) -> None:
    with http_node(sequence()) as node, pytest.raises((TypeError, ValueError), match=problem):
        Client(node.url).rollouts.start("g", "a", **{"key": "k", "all_devices": True, **options})
    assert node.requests == []


@both
@pytest.mark.parametrize("lost", [None, error(409, code="aborted", reason="NO_LEADER", outcome="UNKNOWN")])
def test_resume_is_repeated_only_if_it_had_no_effect(do, lost: Answer | None) -> None:
    with http_node(sequence(UNAVAILABLE, lost, UNAVAILABLE, rollout("RUNNING", 1))) as node:
        with pytest.raises(PerhapsExecuted):
            do(node.url, lambda client: client.rollouts.resume("5"))
        with pytest.raises(PerhapsExecuted):
            do(node.url, lambda client: client.rollouts.resume("5", retry_failed=True))
    assert bodies(node) == [{"rollout_id": "5"}] * 2 + [{"rollout_id": "5", "retry_failed": True}]


@both
def test_wait_outlasts_failures(do) -> None:
    outage = [None, UNAVAILABLE, Answer(502), error(504, code="deadline_exceeded", reason="DEADLINE")] * 15
    with http_node(sequence(rollout("RUNNING", 7), *outage, rollout("PASSED", 9))) as node:
        assert do(node.url, lambda client: client.rollouts.wait("5")).state == "PASSED"
    assert bodies(node) == [{"rollout_id": "5"}] + [{"rollout_id": "5", "min_index": "7", "wait": True}] * 61


def test_wait_fails_after_a_long_outage_or_a_denial(monkeypatch: pytest.MonkeyPatch) -> None:
    denied = error(403, code="permission_denied", reason="PERMISSION_DENIED")
    with http_node(sequence(rollout("RUNNING", 7), denied)) as node, pytest.raises(NotExecuted, match="DENIED"):
        plain(node.url, lambda client: client.rollouts.wait("5", timeout=60))
    monkeypatch.setattr(limits, "ROLLOUT_OUTAGE", 0.05)
    with (
        http_node(lambda request: UNAVAILABLE if b"wait" in request.body else rollout("RUNNING", 7)) as node,
        pytest.raises((NotExecuted, PerhapsExecuted)),
    ):
        plain(node.url, lambda client: client.rollouts.wait("5"))


def test_watch_skips_repeats_and_ends_when_the_sender_is_revoked() -> None:
    running, revoked = rollout("RUNNING", 7), rollout("RUNNING", 7, sender_revoked=True)
    with http_node(sequence(running, running, revoked)) as node, Client(node.url) as client:
        assert [change.sender_revoked for change in client.rollouts.watch("5")] == [False, True]


def test_reads_wait_for_the_clients_own_changes() -> None:
    with http_node(lambda _: rollout("CANCELLED", 7)) as node, Client(node.url) as client:
        client.rollouts.cancel("5", force=True)
        client.rollouts.wait("5")
        client.rollouts.list(min_index=8)
    assert bodies(node) == [
        {"rollout_id": "5", "force": True},
        {"rollout_id": "5", "min_index": "7"},
        {"min_index": "8"},
    ]


def test_command_has_its_sender_and_flags() -> None:
    flags = dict.fromkeys(("sender_revoked", "idempotent", "reply_truncated", "cancel_requested", "redacted"), True)
    fields = {"sender": "token:shop", "rollout_id": "5", "held_by": "night", **flags}
    with http_node(sequence(message({"command": STORED | fields}))) as node, Client(node.url) as client:
        command = client.commands.get("c1")
    assert {name: getattr(command, name) for name in fields} == fields
