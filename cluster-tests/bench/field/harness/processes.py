"""Starts and observes the processes of a benchmark."""

import asyncio
import itertools
import resource
import shutil
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from harness import tools
from harness.errors import BenchmarkError


def _cpu_seconds(pid: int) -> float:
    # This is the clock ID that clock_getcpuclockid(3) returns on Linux. Unlike the times in /proc,
    # it is not rounded to 10 ms.
    return time.clock_gettime(~pid << 3 | 2)


def _tree(pid: int) -> list[int]:
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return [pid, *(descendant for child in children for descendant in _tree(int(child)))]


@dataclass(frozen=True)
class Process:
    """A running process, whose output goes to `log`."""

    name: str
    popen: subprocess.Popen[bytes]
    log: Path

    def cpu_seconds(self) -> float:
        """Returns the user and system time of all threads, including those that have exited."""
        return _cpu_seconds(self.popen.pid)

    def tree_cpu_seconds(self) -> float:
        """Returns the CPU time of a single-threaded process and its running descendants."""
        return sum(map(_cpu_seconds, _tree(self.popen.pid)))

    def status_bytes(self, field: str) -> int:
        """Returns a size in /proc/PID/status, such as `VmRSS`."""
        status = Path(f"/proc/{self.popen.pid}/status").read_text()
        return int(status.partition(f"\n{field}:")[2].split()[0]) * 1024

    def anonymous_bytes(self) -> int:
        """Returns the resident memory without mapped files, whose pages the kernel may drop at any time."""
        _, resident, shared, *_ = Path(f"/proc/{self.popen.pid}/statm").read_text().split()
        return (int(resident) - int(shared)) * resource.getpagesize()

    def check(self) -> None:
        """Fails if the process has exited."""
        if self.popen.poll() is not None:
            tail = "\n".join(self.log.read_text(errors="replace").splitlines()[-15:])
            raise BenchmarkError(f"{self.name} exited with code {self.popen.returncode}:\n{tail}")

    async def read_line(self) -> str:
        """Returns the next line from a process that was started with `pipe`."""
        assert self.popen.stdout is not None
        line = await asyncio.to_thread(self.popen.stdout.readline)
        if not line:
            self.popen.wait()
            self.check()
        return line.decode().strip()

    def write_line(self, line: str) -> None:
        """Sends a line to a process that was started with `is_controlled`."""
        assert self.popen.stdin is not None
        self.popen.stdin.write(f"{line}\n".encode())
        self.popen.stdin.flush()


class Lab:
    """The processes and files of one run, with the binaries in `binaries`."""

    def __init__(self, scratch: Path, binaries: Path) -> None:
        self.scratch = scratch
        self.binaries = binaries
        self._running: list[Process] = []
        self._numbers = itertools.count(1)

    def start(
        self,
        name: str,
        command: Sequence[object],
        *,
        env: dict[str, str] | None = None,
        pipe: bool = False,
        is_controlled: bool = False,
        pass_fds: Sequence[int] = (),
    ) -> Process:
        """Starts a process that must keep running until `stop` or the end of the benchmark."""
        log = self.scratch / f"{next(self._numbers):03}-{name}.log"
        python_path = f"{tools.FIELD}:{tools.REPOSITORY / 'agent/python/src'}"
        with log.open("wb") as output:
            popen = subprocess.Popen(
                [str(word) for word in command],
                env={**tools.environment(), "PYTHONPATH": python_path, **(env or {})},
                cwd=self.scratch,
                stdin=subprocess.PIPE if is_controlled else subprocess.DEVNULL,
                stdout=subprocess.PIPE if pipe else output,
                stderr=output,
                pass_fds=pass_fds,
            )
        self._running.append(Process(name, popen, log))
        return self._running[-1]

    def stop(self, process: Process) -> None:
        """Kills a process."""
        self._running.remove(process)
        process.popen.kill()
        process.popen.wait()

    def stop_all(self) -> None:
        """Kills all processes."""
        while self._running:
            self.stop(self._running[-1])

    def check(self) -> None:
        """Fails if any process has exited."""
        for process in self._running:
            process.check()

    async def until(self, description: str, condition: Callable[[], Awaitable[bool]], seconds: float = 60) -> None:
        """Polls `condition` until it holds. A refused or broken connection counts as false."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            self.check()
            try:
                if await condition():
                    return
            except ConnectionError:
                pass
            await asyncio.sleep(0.1)
        raise BenchmarkError(f"timed out after {seconds:.0f} s waiting for {description}")

    async def listening(self, host: str, port: int) -> None:
        """Waits until a server accepts connections."""

        async def accepts() -> bool:
            _, writer = await asyncio.open_connection(host, port)
            writer.close()
            return True

        await self.until(f"a server on {host}:{port}", accepts)

    def helper(self, program: str) -> list[object]:
        """Returns the command for a module in `programs` that needs only the standard library."""
        return [sys.executable, "-m", f"programs.{program}"]

    def python(self, program: str) -> list[object]:
        """Returns the command for a module in `programs` that uses the Python packages."""
        return [tools.VENV_PYTHON, "-m", f"programs.{program}"]

    def javascript(self, program: str) -> list[object]:
        """Returns the command for a script in `programs` that uses the JavaScript packages."""
        # Node.js resolves imports relative to the script, so the scripts run from a copy.
        modules = self.scratch / "node_modules"
        if not modules.exists():
            modules.mkdir()
            (modules / "nats").symlink_to(tools.CACHE / "node_modules/nats")
            (modules / "rollcall-gateway").symlink_to(tools.REPOSITORY / "agent/js")
            for script in tools.FIELD.glob("programs/*.mjs"):
                shutil.copy(script, self.scratch)
        return [tools.find("node"), self.scratch / f"{program}.mjs"]
