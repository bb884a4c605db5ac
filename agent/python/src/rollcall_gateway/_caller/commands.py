"""Device commands: calls that the cluster stores and delivers until the device replies."""

from __future__ import annotations

import dataclasses
import secrets
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from typing import Any, Generic, Literal, TypeVar, cast, get_args

from .. import _arguments as arguments
from .._metadata import Metadata
from .._values import decode_value, encode_value
from ..errors import CallError
from . import limits
from .attempts import Nodes
from .call import Answer, log_index
from .method import Message, MethodRequest, StreamRequest, duration, request_of, time_of
from .results import answer_of, error_of
from .streams import Item, ItemSteps, Page, follow, pages

CommandState = Literal["QUEUED", "SENT", "RUNNING", "SUCCEEDED", "FAILED", "EXPIRED", "CANCELLED"]

T = TypeVar("T")
Sent = TypeVar("Sent", covariant=True)
One = TypeVar("One", covariant=True)
Many = TypeVar("Many", covariant=True)
Counts = TypeVar("Counts", covariant=True)
Cancelled = TypeVar("Cancelled", covariant=True)


@dataclass(frozen=True)
class Command:
    """A snapshot of a device command, which is addressed to one device."""

    command_id: str
    namespace: str
    group: str
    device_id: str
    action: str
    #: The sender's idempotency key.
    key: str
    state: CommandState
    #: The number of deliveries so far. `max_attempts` is the limit.
    attempts: int
    max_attempts: int
    create_time: datetime
    expire_time: datetime
    #: When the command was last sent to the device.
    send_time: datetime | None
    #: When the device last reported that the handler started. A device that replies immediately
    #: does not report this.
    start_time: datetime | None
    #: When the command ended. The result of an expired or cancelled command may still arrive.
    end_time: datetime | None
    #: The device's reply, if there is one.
    answer: Answer | None
    #: The failure, if there is one. Its type indicates whether the device ran the last attempt.
    error: CallError | None
    #: The handler's input. Only `Commands.get` fills in `payload`, `content_type` and `metadata`.
    payload: bytes = b""
    content_type: str = ""
    metadata: dict[str, str] = field(default_factory=dict)
    #: The identity that sent the command, such as `token:shop`.
    sender: str = ""
    #: True if the command is not delivered because its sender is revoked.
    sender_revoked: bool = False
    #: True if the handler may start more than once.
    idempotent: bool = False
    #: True if `answer` has only the first 64 KiB of the reply, or lacks its oversized metadata.
    reply_truncated: bool = False
    #: The rollout that the command belongs to, if any.
    rollout_id: str | None = None
    #: True if the command was cancelled without `force` after it had been sent, and is left to finish.
    cancel_requested: bool = False
    #: The policy rule that keeps the command queued, if any.
    held_by: str | None = None
    #: True if the payloads, the metadata and the error's message are empty, because the caller may not
    #: send this command.
    redacted: bool = False

    @cached_property
    def value(self) -> Any:
        """The decoded `payload`; see `Answer.value`."""
        return decode_value(self.payload, self.content_type)


@dataclass(frozen=True)
class SentCommands:
    """The result of `Commands.send`."""

    #: The stored command, if the request named a single device.
    command: Command | None
    #: The key that all of the commands share.
    key: str
    #: The number of commands.
    count: int
    #: The number of devices that got no command, because their queue is full or a different command
    #: has the same key.
    refused: int
    #: The registry index at which the commands were stored. Can be passed as `min_index`.
    index: int


@dataclass(frozen=True)
class CommandCounts:
    """The result of `Commands.count`: the number of commands in each state."""

    queued: int
    sent: int
    running: int
    succeeded: int
    failed: int
    expired: int
    cancelled: int
    #: The unfinished commands that are in flight or whose device is connected.
    active: int
    #: The commands that may have run but have no reply, plus the expired ones whose device is
    #: connected.
    unanswered: int
    #: The registry index that the counts reflect.
    index: int


@dataclass(frozen=True)
class CancelledCommands:
    """The result of `Commands.cancel_all`."""

    #: The number of commands that the request cancelled. After a lost response, this counts only
    #: what the retry cancelled.
    cancelled: int
    #: The number of commands with the key that the caller may cancel, including ended ones.
    count: int
    #: The registry index of the last cancellation. Can be passed as `min_index`.
    index: int
    #: The number of commands that had been sent, and are left to finish.
    running: int = 0


class Commands(Generic[Sent, One, Many, Counts, Cancelled]):
    """The device command API, available as `client.commands`.

    With an `AsyncClient`, iterate over `list` and `watch` with `async for`, and await the other
    methods. Failed requests raise `CallError`. Invalid arguments raise `TypeError` or
    `ValueError` before anything is sent.
    """

    def __init__(
        self,
        nodes: Nodes,
        send: Callable[[MethodRequest[Any]], Any],
        stream: Callable[[ItemSteps[Command]], Many],
        *,
        has_renewable_token: bool,
    ) -> None:
        self._has_renewable_token = has_renewable_token
        self._nodes, self._send, self._stream = nodes, send, stream

    def send(
        self,
        group: str,
        action: str,
        value: Any = None,
        *,
        device: str | None = None,
        all_devices: bool = False,
        labels: Mapping[str, str] | None = None,
        key: str | None = None,
        ttl: float | None = None,
        idempotent: bool = False,
        concurrent: bool = False,
        max_attempts: int | None = None,
        timeout: float | None = None,
        metadata: Mapping[str, str] | None = None,
        content_type: str | None = None,
        namespace: str | None = None,
    ) -> Sent:
        """Stores a command for one device or for every device of a group, connected or not.

        Returns `SentCommands` once the cluster has stored the commands, without waiting for
        results.

        Args:
            group: The group of the devices.
            action: The name of the action.
            value: The handler's argument: a JSON-serializable value or bytes, at most 64 KiB.
            device: The id of the target device. Required unless `all_devices` or `labels` is given.
            all_devices: Stores a command for every device of the group.
            labels: Selects only devices that have all of these labels. Must not be empty.
            key: An idempotency key: a device gets one command with this key, at least until `ttl` has
                passed. A random key is generated by default.
            ttl: Total time for waiting and running, in seconds. Defaults to one day.
            idempotent: Lets the handler start again after an unknown outcome. By default, it starts at most once.
            concurrent: Lets the command overlap with the device's other concurrent commands.
            max_attempts: Maximum number of deliveries. Defaults to 10.
            timeout: Timeout for each delivery, in seconds. By default, the handler may run for an hour.
            metadata: String key-value pairs, which the handler receives as `Call.metadata`.
            content_type: The media type of `value` if it is bytes. Defaults to `application/octet-stream`.
            namespace: The namespace of the group.

        Raises:
            CallError: The request failed.
        """
        # Always send a key, so that a retry cannot store the command twice.
        name = arguments.optional_name("key", key) or secrets.token_hex(12)
        message = send_message(
            group,
            action,
            value,
            device=device,
            all_devices=all_devices,
            labels=labels,
            key=name,
            ttl=ttl,
            idempotent=idempotent,
            concurrent=concurrent,
            max_attempts=max_attempts,
            timeout=timeout,
            metadata=metadata,
            content_type=content_type,
            namespace=namespace,
        )

        def read(answer: Message) -> SentCommands:
            command = answer.get("command")
            return SentCommands(
                command=None if command is None else _command(command),
                key=name,
                count=int(answer.get("commands", 0)),
                refused=int(answer.get("refused", 0)),
                index=int(answer.get("index", 0)),
            )

        sent: Sent = self._send(_request("SendCommand", message, read))
        return sent

    def get(self, command_id: str, *, min_index: int | None = None) -> One:
        """Returns a `Command`, including its payload and result.

        Args:
            command_id: The id that the cluster assigned to the command.
            min_index: Waits until the node has applied this registry index. Pass `SentCommands.index`
                to read a command that was just sent.

        Raises:
            CallError: The command does not exist, or the request failed.
        """
        message = {"command_id": arguments.name("command_id", command_id), "min_index": log_index(min_index)}
        request = _request("GetCommand", message, lambda answer: _command(answer["command"], answer))
        command: One = self._send(request)
        return command

    def cancel(self, command_id: str) -> One:
        """Cancels a command that has not ended, stops its handler, and returns the updated `Command`.

        Args:
            command_id: The id that the cluster assigned to the command.

        Raises:
            CallError: The request failed.
        """
        message = {"command_id": arguments.name("command_id", command_id)}
        request = _request("CancelCommand", message, lambda answer: _command(answer["command"]))
        command: One = self._send(request)
        return command

    def cancel_all(
        self, key: str, *, group: str | None = None, force: bool = False, namespace: str | None = None
    ) -> Cancelled:
        """Cancels all commands with a key that have not ended, and returns `CancelledCommands`.

        Also cancels the rollouts with that key.

        Args:
            key: The key of the commands; see `SentCommands.key`.
            group: Selects only commands for this group.
            force: Also stops the handlers that are running. This is implied if the key has a single command.
            namespace: The namespace of the commands.

        Raises:
            CallError: The request failed.
        """

        def read(answer: Message) -> CancelledCommands:
            names = ("cancelled", "commands", "index", "running")
            return CancelledCommands(*(int(answer.get(name, 0)) for name in names))

        message = _filter(namespace, group, None, arguments.name("key", key))
        message = {**message, "force": arguments.flag("force", force) or None}
        cancelled: Cancelled = self._send(_request("CancelCommands", message, read))
        return cancelled

    def count(
        self,
        *,
        group: str | None = None,
        device: str | None = None,
        key: str | None = None,
        min_index: int | None = None,
        namespace: str | None = None,
    ) -> Counts:
        """Counts the matching commands by state without listing them, and returns `CommandCounts`.

        Args:
            group: Selects only commands for this group.
            device: Selects only commands for this device.
            key: Selects only commands with this key.
            min_index: Waits until the node has applied this registry index; see `SentCommands.index`.
            namespace: The namespace of the commands.

        Raises:
            CallError: The request failed.
        """

        def read(answer: Message) -> CommandCounts:
            return CommandCounts(*(int(answer.get(count.name, 0)) for count in dataclasses.fields(CommandCounts)))

        message = {**_filter(namespace, group, device, key), "min_index": log_index(min_index)}
        counts: Counts = self._send(_request("CountCommands", message, read))
        return counts

    def list(
        self,
        *,
        group: str | None = None,
        device: str | None = None,
        key: str | None = None,
        states: Iterable[CommandState] = (),
        min_index: int | None = None,
        namespace: str | None = None,
    ) -> Many:
        """Returns a stream of the matching commands, oldest first. Pages are fetched as needed.

        Args:
            group: Selects only commands for this group.
            device: Selects only commands for this device.
            key: Selects only commands with this key.
            states: Selects only commands in these states. Defaults to all states.
            min_index: Waits until the node has applied this registry index; see `SentCommands.index`.
            namespace: The namespace of the commands.
        """
        message = {
            **_filter(namespace, group, device, key),
            "states": [_state(state) for state in arguments.names("states", () if states is None else states)],
            "min_index": log_index(min_index),
        }

        def page(token: str | None) -> MethodRequest[Page[Command]]:
            return _request("ListCommands", {**message, "page_token": token}, read)

        def read(answer: Message) -> Page[Command]:
            token = answer.get("next_page_token")
            commands = [_command(command) for command in answer.get("commands", [])]
            return Page(commands, page(token) if token else None)

        return self._stream(pages(self._nodes, page(None)))

    def watch(
        self,
        *,
        group: str | None = None,
        device: str | None = None,
        key: str | None = None,
        namespace: str | None = None,
    ) -> Many:
        """Returns an endless stream of the matching commands, followed by each change to them.

        After a lost connection, the stream reconnects and starts again with all matching commands.

        Args:
            group: Selects only commands for this group.
            device: Selects only commands for this device.
            key: Selects only commands with this key.
            namespace: The namespace of the commands.
        """

        def read(message: Message, _: bool) -> ItemSteps[Command]:
            # A message without a command marks the end of the initial snapshot.
            if "command" in message:
                yield Item(_command(message["command"]))

        fields = request_of(_filter(namespace, group, device, key), limits.TIMEOUT)
        request = StreamRequest("/rollcall.v1.CommandService/WatchCommands", **fields)
        return self._stream(follow(self._nodes, request, read, has_renewable_token=self._has_renewable_token))


def send_message(
    group: str,
    action: str,
    value: Any,
    *,
    device: str | None,
    all_devices: bool,
    labels: Mapping[str, str] | None,
    key: str,
    ttl: float | None,
    idempotent: bool,
    concurrent: bool,
    max_attempts: int | None,
    timeout: float | None,
    metadata: Mapping[str, str] | None,
    content_type: str | None,
    namespace: str | None,
) -> Message:
    """Validates the arguments of `Commands.send`, and returns them as a `SendCommandRequest`."""
    payload, kind = encode_value(value)
    message = {
        "namespace": arguments.optional_text("namespace", namespace),
        "group": arguments.name("group", group),
        "action": arguments.name("action", action),
        "device_id": arguments.optional_name("device", device),
        "all_devices": arguments.flag("all_devices", all_devices) or None,
        "idempotent": arguments.flag("idempotent", idempotent) or None,
        "concurrent": arguments.flag("concurrent", concurrent) or None,
        "payload": b64encode(payload).decode(),
        "content_type": arguments.optional_text("content_type", content_type) or kind,
        "metadata": arguments.text_map("metadata", metadata),
        "labels": arguments.text_map("labels", labels),
        "key": arguments.name("key", key),
        "ttl": duration(arguments.optional_seconds("ttl", ttl)),
        "max_attempts": arguments.optional_integer("max_attempts", max_attempts),
        "timeout": duration(arguments.optional_seconds("timeout", timeout)),
    }
    # Nodes of 0.3.0 would send a command without a target to the whole group.
    if device is None and not message["labels"]:
        if labels is not None:
            raise ValueError("labels must not be empty; to address the whole group, pass only all_devices=True")
        if not all_devices:
            raise ValueError("no device is selected; to address the whole group, pass all_devices=True")
    if device is not None and all_devices:
        raise ValueError("all_devices cannot be combined with device")
    return message


def _filter(namespace: str | None, group: str | None, device: str | None, key: str | None) -> Message:
    return {
        "namespace": arguments.optional_text("namespace", namespace),
        "group": arguments.optional_name("group", group),
        "device_id": arguments.optional_name("device", device),
        "key": arguments.optional_name("key", key),
    }


def _state(state: str) -> str:
    if state not in get_args(CommandState):
        raise ValueError(f"states has {state!r}; expected any of {', '.join(get_args(CommandState))}")
    return f"COMMAND_STATE_{state}"


def _request(method: str, message: Message, take: Callable[[Message], T]) -> MethodRequest[T]:
    return MethodRequest(f"/rollcall.v1.CommandService/{method}", take=take, **request_of(message, limits.TIMEOUT))


def _command(command: Message, sent: Message | None = None) -> Command:
    """Decodes a command from `command`, and its payload and metadata from `sent` if given."""
    sent = sent or {}
    response, failure = command.get("response"), command.get("failure")
    return Command(
        command_id=command["command_id"],
        namespace=command.get("namespace", ""),
        group=command.get("group", ""),
        device_id=command.get("device_id", ""),
        action=command.get("action", ""),
        key=command.get("key", ""),
        state=cast(CommandState, command.get("state", "").removeprefix("COMMAND_STATE_")),
        attempts=command.get("attempts", 0),
        max_attempts=command.get("max_attempts", 0),
        create_time=cast(datetime, time_of(command.get("create_time"))),
        expire_time=cast(datetime, time_of(command.get("expire_time"))),
        send_time=time_of(command.get("send_time")),
        start_time=time_of(command.get("start_time")),
        end_time=time_of(command.get("end_time")),
        answer=None if response is None else answer_of(response),
        error=None if failure is None else error_of(failure),
        payload=b64decode(sent.get("payload", "")),
        content_type=sent.get("content_type", ""),
        metadata=Metadata(sent.get("metadata", {})),
        sender=command.get("sender", ""),
        sender_revoked=command.get("sender_revoked", False),
        idempotent=command.get("idempotent", False),
        reply_truncated=command.get("reply_truncated", False),
        rollout_id=command.get("rollout_id") or None,
        cancel_requested=command.get("cancel_requested", False),
        held_by=command.get("held_by") or None,
        redacted=command.get("redacted", False),
    )
