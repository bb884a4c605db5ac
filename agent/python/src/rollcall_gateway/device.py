"""The device API: serves Python functions as actions that callers invoke through the cluster."""

from __future__ import annotations

import asyncio
import math
import re
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Any, TypeVar, overload

from . import _arguments as arguments
from ._caller.call import Answer
from ._caller.limits import TIMEOUT
from ._core.connections import Session
from ._core.core import Core
from ._core.events import AttachedTo, Stopped
from ._credentials import AsyncTokenSource, File, Tls, Token
from ._random import RANDOM
from ._session.limits import (
    ACTIONS,
    DESCRIPTION_BYTES,
    DESCRIPTIONS_BYTES,
    EVENT_BYTES,
    EVENT_TYPE_BYTES,
    GROUPS,
    LABELS,
    NAME_BYTES,
    TOPIC_BYTES,
)
from ._session.messages import Event, Profile
from ._values import encode_value
from ._worker.action import Action
from ._worker.dial import ATTACH_PATH
from ._worker.services import Services
from ._worker.signals import on_sigterm
from ._worker.worker import Options, Worker
from .enrolment import Enrolment

if TYPE_CHECKING:
    from ._enrolment.device_key import DeviceKey

F = TypeVar("F", bound=Callable[..., Any])

#: Control and bidirectional formatting characters, which nodes reject in new names.
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]")
#: Distinguishes an omitted name from `None`, which is a mistake.
_UNNAMED = object()
#: The key with which selectors match the agent's name and version.
_AGENT_LABEL = "rollcall.agent"
#: Makes checking and changing labels atomic. It is reentrant for signal handlers, and shared so that
#: a `Device` can be pickled.
_LABELS_LOCK = threading.RLock()


class DeviceRefused(Exception):
    """The cluster rejected the device permanently, or it cannot enrol. Retrying cannot help."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(f"{code}: {message}")
        #: The close code, such as `INVALID`. `UNAUTHENTICATED` means that the device's key was revoked.
        self.code = code


def _servers(servers: Iterable[object]) -> list[str]:
    urls = arguments.urls("server", servers, ("wss", "ws", "https", "http"))
    return [url._replace(path=url.path.removesuffix(ATTACH_PATH)).geturl() for url in urls]


def _check_profile(device_id: str, namespace: str, groups: list[str], labels: Mapping[str, str]) -> None:
    """Raises `ValueError` if the profile exceeds limits that every node enforces."""
    if len(groups) > GROUPS or len(labels) > LABELS:
        raise ValueError(f"a device can have at most {GROUPS} groups and {LABELS} labels")
    for name in (device_id, namespace, *groups, *labels, *labels.values()):
        if len(name.encode()) > NAME_BYTES:
            raise ValueError(f"ids, namespaces, groups and labels must be at most {NAME_BYTES} bytes: {name!r}")


def _description(value: object) -> str:
    line = arguments.optional_text("description", value) or ""
    if (size := len(line.encode())) > DESCRIPTION_BYTES:
        raise ValueError(f"description must be at most {DESCRIPTION_BYTES} bytes, not {size}")
    if _CONTROL.search(line):
        raise ValueError(f"description must be one line without control characters: {line!r}")
    return line


class Device:
    """A device that serves actions. Register handlers with `action`, then await `serve`.

    Args:
        device_id: The device's id, unique in its namespace. At most 128 bytes.
        group: The group through which callers reach the device, or up to 16 groups.
        labels: Up to 32 key-value pairs by which callers can select the device. See also `set_label`.
        capacity: Maximum concurrent calls, and the size of the thread pool for plain functions.
            Defaults to 16. Further calls are refused and routed to other devices.
        namespace: The namespace of the device and its groups. Empty means `default`.

    Raises:
        TypeError: An argument has the wrong type.
        ValueError: An argument is empty or exceeds a limit.
    """

    def __init__(
        self,
        device_id: str,
        *,
        group: str | Iterable[str],
        labels: Mapping[str, str] | None = None,
        capacity: int = 16,
        namespace: str = "",
    ) -> None:
        self.device_id = arguments.name("device_id", device_id)
        self._namespace = arguments.optional_text("namespace", namespace) or ""
        self._groups = arguments.names("group", group)
        if not self._groups:
            raise ValueError("group must name at least one group")
        self._labels = arguments.text_map("labels", labels)
        _check_profile(self.device_id, self._namespace, self._groups, self._labels)
        if isinstance(capacity, float) and math.isfinite(capacity):
            # Accept a fractional capacity, such as `os.cpu_count() / 2`.
            capacity = int(capacity)
        self._capacity = arguments.integer("capacity", capacity, 1)
        self._actions: dict[str, Action] = {}
        self._worker: Worker | None = None
        self._services = Services()
        self._grace: float | None = None
        self._was_served = self._was_stopped = False

    @overload
    def action(self, function: F, /, *, description: str | None = None) -> F: ...
    @overload
    def action(self, name: str = ..., /, *, description: str | None = None) -> Callable[[F], F]: ...

    def action(self, function_or_name: object = _UNNAMED, /, *, description: str | None = None) -> Any:
        """Registers a handler, as `@device.action` under the function's name or as `@device.action("NAME")`.

        The handler receives the caller's value and, if it has a second required parameter, the
        `Call`. Its return value is the reply: a JSON-serializable value, bytes or a `Reply`. An
        exception fails only that call; raise `HandlerError` to name the error, or `Rejected` for an
        invalid request. Coroutine functions run in the event loop, and plain functions in threads.
        A handler that is a generator, or returns one, streams its reply.

        If the first parameter's type hint is or contains a dataclass or a Pydantic model, the value is
        converted to that type, and a mismatch rejects the call with the code `INVALID_PAYLOAD`.

        The action `*` receives calls for all actions that have no handler. Actions may be added
        from any thread, even while the device is being served.

        Args:
            function_or_name: The handler, or the name of the action. Omit it to pass only a description.
            description: One line of at most 256 bytes, which the console and `rollcall devices get` show.
                A device's descriptions may have 16 KiB in total.

        Raises:
            TypeError: The handler has no name, or requires more than two arguments.
            ValueError: The name or description is invalid, the name is already registered, or the
                device has 256 actions.
        """
        line = _description(description)
        if function_or_name is _UNNAMED:
            return lambda function: self.action(function, description=line)
        if not callable(function_or_name):
            name = arguments.name("the name of an action", function_or_name)
            return lambda function: self._add(name, function, line)
        if not hasattr(function_or_name, "__name__"):
            raise TypeError(f'{function_or_name!r} has no name: use device.action("NAME")(function)')
        return self._add(arguments.name("the name of an action", function_or_name.__name__), function_or_name, line)

    def _add(self, name: str, function: F, description: str) -> F:
        action = Action(function, description)
        if name in self._actions:
            raise ValueError(f"the action {name!r} is already registered")
        # Validate the action here, because a node ends the session if a device announces an invalid
        # one.
        if len(name.encode()) > NAME_BYTES:
            raise ValueError(f"the name of an action must be at most {NAME_BYTES} bytes: {name!r}")
        if len(self._actions) >= ACTIONS:
            raise ValueError(f'a device can have at most {ACTIONS} actions; use the wildcard action "*" for more')
        total = sum(len(each.description.encode()) for each in (*self._actions.values(), action))
        if total > DESCRIPTIONS_BYTES:
            raise ValueError(
                f"a device's descriptions must be at most {DESCRIPTIONS_BYTES} bytes in total, not {total}"
            )
        # Before `serve`, leave this check to the node, which accepts such a name if it has already
        # stored it.
        if self._worker and _CONTROL.search(name):
            raise ValueError(f"the name of an action must not have control characters: {name!r}")
        self._actions[name] = action
        if worker := self._worker:
            worker.profile_changed()
        return function

    def set_label(self, key: str, value: str) -> None:
        """Adds or changes a label. May be called from any thread, before or during `serve`.

        The cluster receives the label in the background, or when the device next attaches. A stopping
        device no longer sends changes.

        Args:
            key: 1 to 128 bytes. `rollcall.agent` is reserved.
            value: At most 128 bytes.

        Raises:
            TypeError: An argument has the wrong type.
            ValueError: An argument is invalid, or the device already has 32 other labels.
        """
        key = arguments.name("the key of a label", key)
        value = arguments.text_map("labels", {key: value})[key]
        if key == _AGENT_LABEL:
            raise ValueError(f"the label {key!r} is reserved for the agent's version; use another key")
        # The constructor leaves this check to the node, which accepts a label that it has already stored.
        if _CONTROL.search(key + value):
            raise ValueError(f"a label must not have control characters: {key!r}={value!r}")
        with _LABELS_LOCK:
            _check_profile(self.device_id, self._namespace, self._groups, {**self._labels, key: value})
            self._labels[key] = value
        if worker := self._worker:
            worker.profile_changed()

    def remove_label(self, key: str) -> None:
        """Removes a label if the device has it. The change is sent as for `set_label`."""
        key = arguments.name("the key of a label", key)
        with _LABELS_LOCK:
            self._labels.pop(key, None)
        if worker := self._worker:
            worker.profile_changed()

    @property
    def is_attached(self) -> bool:
        """True while the device is attached to a node and can receive calls."""
        worker = self._worker
        return worker is not None and isinstance(worker.state, AttachedTo)

    def emit(self, topic: str, value: Any = None, *, content_type: str | None = None) -> bool:
        """Publishes an event, which each subscriber receives once or is told to have missed. Thread-safe, never blocks.

        Args:
            topic: The topic, of 1 to 128 bytes. The prefix `rollcall.` is reserved.
            value: A JSON-serializable value or bytes, at most 64 KiB when encoded.
            content_type: The media type of `value` if it is bytes, at most 512 bytes. Defaults to
                `application/octet-stream`.

        Returns:
            True if the event was queued. False if it was dropped because the device is disconnected or the
            send queue is full.

        Raises:
            TypeError: An argument has a type that cannot be sent.
            ValueError: The topic or value is invalid, or exceeds its size limit.
        """
        topic = arguments.text("topic", topic)
        payload, kind = encode_value(value)
        event = Event(topic, payload, arguments.optional_text("content_type", content_type) or kind)
        if not 0 < len(topic.encode()) <= TOPIC_BYTES or topic.startswith("rollcall."):
            raise ValueError(
                f"invalid topic {topic!r}: must be 1 to {TOPIC_BYTES} bytes and not start with 'rollcall.'"
            )
        if len(event.content_type.encode()) > EVENT_TYPE_BYTES:
            raise ValueError(f"content_type must be at most {EVENT_TYPE_BYTES} bytes")
        if len(payload) > EVENT_BYTES:
            raise ValueError(f"an event's payload must be at most {EVENT_BYTES} bytes, not {len(payload)}")
        worker = self._worker
        return worker is not None and worker.emit(event)

    async def call(
        self,
        group: str,
        action: str,
        value: Any = None,
        *,
        device: str | None = None,
        timeout: float | None = None,
        connect_wait: float | None = None,
        labels: Mapping[str, str] | None = None,
        affinity_key: str | None = None,
        request_id: str | None = None,
        idempotent: bool = False,
        namespace: str | None = None,
        metadata: Mapping[str, str] | None = None,
        content_type: str | None = None,
    ) -> Answer:
        """Calls a service as this device, with the arguments, retries and exceptions of `AsyncClient.call`.

        The access rules must grant `call`. `namespace` defaults to that of the device. If the device is
        not attached, the call waits within `timeout`. A thread can use `asyncio.run(device.call(...))`.
        """
        deadline = time.monotonic() + (TIMEOUT if timeout is None else arguments.seconds("timeout", timeout))
        client = await self._services.client(deadline)
        return await client.call(
            group,
            action,
            value,
            device=device,
            timeout=max(deadline - time.monotonic(), 0),
            connect_wait=connect_wait,
            labels=labels,
            affinity_key=affinity_key,
            request_id=request_id,
            idempotent=idempotent,
            namespace=namespace,
            metadata=metadata,
            content_type=content_type,
        )

    async def serve(
        self,
        *servers: str | Iterable[str],
        token: AsyncTokenSource | None = None,
        token_file: File | None = None,
        enrolment: Enrolment | None = None,
        ca: File | None = None,
        cert: File | None = None,
        key: File | None = None,
        grace: float | None = None,
        stop_on_sigterm: bool = False,
        heartbeat: float | None = None,
        compression: bool = True,
    ) -> None:
        """Connects and serves calls until `stop` is called, reconnecting automatically.

        Args:
            servers: Device port addresses such as `wss://HOST:PORT`, individually or in a list. The
                device learns the addresses of other nodes from the cluster.
            token: A bearer token, or a plain or async function that returns one. The function is called
                for each connection, and again before the token expires.
            token_file: A file that contains the token and is read for each connection and renewal.
                Conflicts with `token`.
            enrolment: Makes the device register a key of its own and authenticate with that. Conflicts
                with `token` and `token_file`.
            ca: A PEM file with the CA of the nodes' certificates. Defaults to the system trust store.
            cert: A PEM file with a client certificate. Requires `key`.
            key: A PEM file with the private key of `cert`.
            grace: How long running handlers may continue after `stop`, in seconds. By default, each
                call may run until its deadline, and streams for 10 s after the last call.
            stop_on_sigterm: If True, SIGTERM calls `stop`. Works only in the main thread.
            heartbeat: The heartbeat interval to request, in seconds. A long one saves battery and
                traffic. The node limits it to the range that its operator has set.
            compression: If True, text replies are compressed for callers that accept it.

        Raises:
            DeviceRefused: The cluster rejected the device permanently, or the device cannot enrol.
            RuntimeError: The device is already being served, or `stop_on_sigterm` was set outside the
                main thread.
            TypeError: An argument has the wrong type.
            ValueError: An address or `heartbeat` is invalid, or the credential arguments are inconsistent.
        """
        if self._worker is not None:
            raise RuntimeError(f"device {self.device_id!r} is already being served")
        urls = _servers(servers)
        # Spread devices that share a server list over its nodes.
        RANDOM.shuffle(urls)
        self._grace = arguments.optional_seconds("grace", grace)
        stop_on_sigterm = arguments.flag("stop_on_sigterm", stop_on_sigterm)
        heartbeat = arguments.optional_seconds("heartbeat", heartbeat)
        if heartbeat is not None and heartbeat <= 0:
            raise ValueError(f"heartbeat must be a positive number of seconds, not {heartbeat:g}")
        compression = arguments.flag("compression", compression)
        if enrolment is not None and (token is not None or token_file is not None):
            raise ValueError("pass either a token or enrolment, not both; an enrolment token belongs in Enrolment()")
        tls = Tls(ca, cert, key)
        bearer = Token(token, token_file)
        options = Options(bearer, tls, heartbeat, compression, urls, self._services, self._device_key(enrolment, tls))
        profile = Profile(self._groups, self._labels.copy(), list(self._actions), self._capacity)
        core = Core(RANDOM.getrandbits(63) + 1, urls, Session(self._namespace, self.device_id, profile))
        self._worker = worker = Worker(core, self._actions, self._labels, options)
        # `stop` sets `_was_stopped` before reading `_worker`, and this method does the reverse, so
        # a concurrent stop is never missed, even without a lock.
        if self._was_stopped and not self._was_served:
            worker.stop(0)
        self._was_served = True
        try:
            with ExitStack() as stack:
                if stop_on_sigterm:
                    stack.enter_context(on_sigterm(self.stop))
                await worker.run()
        finally:
            self._worker = None
        if isinstance(worker.state, Stopped) and worker.state.code is not None:
            raise DeviceRefused(worker.state.code.name, worker.state.message)

    def _device_key(self, enrolment: Enrolment | None, tls: Tls) -> DeviceKey | None:
        if enrolment is None:
            return None
        if not isinstance(enrolment, Enrolment):
            raise TypeError(f"enrolment must be an Enrolment, not {type(enrolment).__name__}")
        # Imported here because it needs the optional dependency `cryptography`.
        from ._enrolment.device_key import DeviceKey

        return DeviceKey(enrolment, self._namespace, self.device_id, tls)

    def stop(self) -> None:
        """Starts a graceful shutdown: refuses new calls, lets running ones finish, and makes `serve` return.

        Returns immediately, and may be called from any thread, a handler or a signal handler. If it
        is called before the first `serve`, that `serve` returns as soon as it starts.
        """
        self._was_stopped = True
        if not self._stop_worker():
            with suppress(RuntimeError):
                # Try again from the event loop, in case a task for `serve` was just created. That
                # task starts before this callback runs.
                asyncio.get_running_loop().call_soon_threadsafe(self._stop_worker)

    def _stop_worker(self) -> bool:
        worker = self._worker
        if worker:
            worker.stop(self._grace)
        return worker is not None
