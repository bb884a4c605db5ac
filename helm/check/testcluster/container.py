"""A container's processes: start, probes, restarts and graceful termination."""

import asyncio
import contextlib
import os
import signal
from asyncio.subprocess import Process
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from subprocess import DEVNULL, STDOUT
from typing import IO

from . import probes
from .api import timestamp
from .config import Json
from .inputs import expand
from .journal import Journal

# The maximum restart backoff in seconds. The real kubelet's default of five minutes would only slow
# the scenarios down.
MAX_BACKOFF = 10
# Seconds between SIGTERM and SIGKILL if the grace period has already expired.
MIN_GRACE = 2


@dataclass(frozen=True)
class Runtime:
    """The command line, environment and pod address used to run processes in a container."""

    enter: list[str]
    command: list[str]
    environment: dict[str, str]
    address: str


class Container:
    """One container of a pod. Calls `on_change` whenever the container's status changes."""

    def __init__(self, spec: Json, grace_period: int, journal: Journal, on_change: Callable[[], None]) -> None:
        self.spec, self.name = spec, str(spec["name"])
        self._grace_period, self._journal, self._on_change = grace_period, journal, on_change
        self.runtime: Runtime | None = None
        self.state: Json = {"waiting": {"reason": "ContainerCreating"}}
        self.exit_code: int | None = None
        self.restarts = 0
        self.ready = False
        self.started = asyncio.Event()
        # Scenarios clear this to keep a crashed container down.
        self.may_restart = asyncio.Event()
        self.may_restart.set()
        self._last_state: Json = {}
        self._processes: list[Process] = []  # The main process comes first.
        self._exited = asyncio.Event()
        self._stopping = False
        self._watcher: asyncio.Task[None] | None = None

    @property
    def running(self) -> bool:
        """Whether the main process is running."""
        return "running" in self.state

    def status(self) -> Json:
        """Returns the Kubernetes ContainerStatus."""
        return {
            "name": self.name,
            "image": self.spec["image"],
            "imageID": "",
            "restartCount": self.restarts,
            "ready": self.ready,
            "started": self.started.is_set(),
            "state": self.state,
            "lastState": self._last_state,
        }

    def log_file(self, *, previous: bool = False) -> Path:
        """Returns the log file of the latest run or, with `previous`, of the latest run that has exited."""
        return self._journal.log_file(self.name, self.restarts - (previous and self.running))

    def set_waiting(self, reason: str, message: str = "") -> None:
        """Sets the container's state to `waiting`, with the reason why it is not running."""
        if self.state != (state := {"waiting": {"reason": reason, "message": message}}):
            self.state = state
            self._journal.record(self.name, "waiting", message=f"{reason} {message}")
            self._on_change()

    async def supervise(self, restart_policy: str) -> None:
        """Runs the container until `restart_policy` no longer restarts it."""
        while True:
            await self._start()
            await self._exited.wait()
            if restart_policy == "Never" or (restart_policy == "OnFailure" and self.exit_code == 0):
                return
            self._last_state = self.state
            self.set_waiting("CrashLoopBackOff")
            await asyncio.sleep(min(2**self.restarts, MAX_BACKOFF))
            await self.may_restart.wait()
            self.restarts += 1

    async def spawn(self, command: list[str], stdin: int, stdout: int | IO[bytes], stderr: int) -> Process:
        """Starts a process in the container, to be killed when the main process exits."""
        assert self.runtime
        process = await asyncio.create_subprocess_exec(
            *self.runtime.enter, *command, env=self.runtime.environment, stdin=stdin, stdout=stdout, stderr=stderr
        )
        self._processes.append(process)
        return process

    async def kill(self) -> None:
        """Sends SIGKILL to the main process and waits for it to exit."""
        if self.running:
            _signal(self._processes[0], signal.SIGKILL)
            await self._exited.wait()

    async def stop(self, grace_expired: asyncio.Event) -> None:
        """Runs the preStop hook, sends SIGTERM, and sends SIGKILL when the grace period has expired."""
        if not self.running:
            return
        self._stopping = True
        await _first(self._run_prestop(), grace_expired.wait(), self._exited.wait())
        if self.running:
            _signal(self._processes[0], signal.SIGTERM)
        await _first(self._exited.wait(), asyncio.sleep(MIN_GRACE))
        await _first(self._exited.wait(), grace_expired.wait())
        if self.running:
            self._journal.record(self.name, "killed", message="the grace period expired")
            await self.kill()

    async def _start(self) -> None:
        assert self.runtime
        command = [expand(word, self.runtime.environment) for word in self.runtime.command]
        with self._journal.log_file(self.name, self.restarts).open("wb") as log:
            self._processes = [await self.spawn(command, DEVNULL, log, STDOUT)]
        self._exited.clear()
        self._stopping = False
        self.state = {"running": {"startedAt": timestamp()}}
        self._journal.record(self.name, "started")
        self._on_change()
        self._watcher = asyncio.create_task(self._watch(self._processes[0]))

    async def _watch(self, process: Process) -> None:
        probing = asyncio.create_task(self._probe())
        code = await process.wait()
        probing.cancel()
        for other in self._processes[1:]:
            _signal(other, signal.SIGKILL)
        self.exit_code = code if code >= 0 else 128 - code
        result = {"exitCode": self.exit_code, "reason": "Error" if code else "Completed", "finishedAt": timestamp()}
        self.state = {"terminated": self.state["running"] | result}
        self.ready = False
        self.started.clear()
        self._journal.record(self.name, "exited", self.exit_code)
        self._exited.set()
        self._on_change()

    async def _probe(self) -> None:
        assert self.runtime
        if probe := self.spec.get("startupProbe"):
            success, response = await anext(probes.verdicts(probe, self.spec, self.runtime.address))
            if not success:
                await self._stop_unhealthy(probe, response)
                return
        self.started.set()
        self._on_change()
        await asyncio.gather(self._probe_readiness(self.runtime.address), self._probe_liveness(self.runtime.address))

    async def _probe_readiness(self, address: str) -> None:
        if not (probe := self.spec.get("readinessProbe")):
            self.ready = True
            self._on_change()
            return
        async for success, response in probes.verdicts(probe, self.spec, address):
            if success != self.ready:
                self.ready = success
                self._journal.record(self.name, "ready" if success else "unready", message=response)
                self._on_change()

    async def _probe_liveness(self, address: str) -> None:
        if probe := self.spec.get("livenessProbe"):
            async for success, response in probes.verdicts(probe, self.spec, address):
                if not success:
                    await self._stop_unhealthy(probe, response)

    async def _stop_unhealthy(self, probe: Json, response: str) -> None:
        if not self._stopping:
            self._journal.record(self.name, "unhealthy", message=response)
            expired = asyncio.Event()
            asyncio.get_running_loop().call_later(
                probe.get("terminationGracePeriodSeconds", self._grace_period), expired.set
            )
            await self.stop(expired)

    async def _run_prestop(self) -> None:
        hook = self.spec.get("lifecycle", {}).get("preStop", {})
        if "sleep" in hook:
            await asyncio.sleep(hook["sleep"]["seconds"])
        elif "exec" in hook:
            with self._journal.log_file(self.name, "prestop").open("ab") as log:
                process = await self.spawn(hook["exec"]["command"], DEVNULL, log, STDOUT)
            self._journal.record(self.name, "prestop", await process.wait())


def _signal(process: Process, number: signal.Signals) -> None:
    if process.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process.pid, number)


async def _first(*awaitables: Awaitable[object]) -> None:
    """Waits for the first of `awaitables` to finish, and cancels the others."""
    tasks = [asyncio.ensure_future(awaitable) for awaitable in awaitables]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        done.pop().result()
    finally:
        for task in tasks:
            task.cancel()
