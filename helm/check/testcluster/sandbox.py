"""A pod's network, mount and UTS namespaces, and the root file systems of its containers."""

import asyncio
import contextlib
from dataclasses import dataclass
from pathlib import Path
from subprocess import PIPE

from . import commands


@dataclass(frozen=True)
class Mount:
    """A file or directory that is bind-mounted at `target` in a container."""

    source: Path
    target: str
    read_only: bool = True


class Sandbox:
    """A pod's Linux namespaces, kept alive by an idle process that acts as the pause container."""

    def __init__(self) -> None:
        self._process: asyncio.subprocess.Process | None = None

    async def open(self, hostname: str) -> None:
        """Creates the namespaces."""
        script = 'printf %s "$0" >/proc/sys/kernel/hostname && echo ready && exec sleep infinity'
        command = ["unshare", "--net", "--mount", "--uts", "sh", "-c", script, hostname[:63]]
        self._process = await asyncio.create_subprocess_exec(*command, stdout=PIPE)
        if not self._process.stdout or not await self._process.stdout.readline():
            raise RuntimeError("unshare cannot create the pod's namespaces")

    async def close(self) -> None:
        """Releases the namespaces, and with them all mounts and interfaces."""
        if self._process:
            with contextlib.suppress(ProcessLookupError):
                self._process.kill()
            await self._process.wait()

    @property
    def pid(self) -> int:
        """The PID of the idle process that keeps the namespaces alive."""
        assert self._process
        return self._process.pid

    @property
    def enter(self) -> list[str]:
        """The command prefix that runs a command inside the namespaces."""
        return ["nsenter", f"--target={self.pid}", "--net", "--mount", "--uts"]

    async def mount_root(self, layer: Path, root: Path, mounts: list[Mount], *, read_only: bool) -> None:
        """Mounts the directory `layer` at `root`, then mounts /proc, a few devices and `mounts` inside it."""
        devices = [Mount(Path("/dev", name), f"/dev/{name}", read_only=False) for name in ("null", "zero", "urandom")]
        mounts = sorted([*devices, Mount(Path("/proc"), "/proc"), *mounts], key=lambda mount: mount.target)
        root.mkdir()
        for mount in mounts:
            mount_point = layer / mount.target.lstrip("/")
            mount_point.parent.mkdir(parents=True, exist_ok=True)
            if mount.source.is_dir():
                mount_point.mkdir(exist_ok=True)
            else:
                mount_point.touch()
        fstab = root.with_name("fstab")
        fstab.write_text("".join(_fstab_line(mount, root) for mount in [Mount(layer, "/", read_only), *mounts]))
        await commands.run(*self.enter, "mount", "--no-mtab", "--all", "--fstab", str(fstab))


def _fstab_line(mount: Mount, root: Path) -> str:
    source, target = (str(path).replace(" ", r"\040") for path in (mount.source, root / mount.target.lstrip("/")))
    return f"{source} {target} none bind,{'ro' if mount.read_only else 'rw'}\n"
