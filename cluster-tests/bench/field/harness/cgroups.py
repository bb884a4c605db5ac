"""Limits the memory and the CPU time of a process, as a container runtime would."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

_ROOT = Path("/sys/fs/cgroup")
_PERIOD_US = 100_000


@contextmanager
def limited(name: str, memory_bytes: int, cores: float) -> Iterator[list[object]]:
    """Creates a cgroup, and yields the prefix of a command that runs in it. The process must end in the block."""
    name = f"rollcall-{name}-{time.time_ns()}"
    quota = round(cores * _PERIOD_US)
    if (_ROOT / "cgroup.controllers").exists():
        limits = {_ROOT / name / "memory.max": memory_bytes, _ROOT / name / "cpu.max": quota}
    else:
        limits = {
            _ROOT / "memory" / name / "memory.limit_in_bytes": memory_bytes,
            _ROOT / "cpu" / name / "cpu.cfs_quota_us": quota,
        }
    groups = {path.parent for path in limits}
    try:
        for path, value in limits.items():
            path.parent.mkdir(exist_ok=True)
            path.write_text(str(value))
        enter = "".join(f"echo 0 >{group}/cgroup.procs && " for group in groups)
        yield ["sh", "-c", f'{enter}exec "$@"', "sh"]
    finally:
        for group in filter(Path.exists, groups):
            group.rmdir()
