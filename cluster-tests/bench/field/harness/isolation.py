"""Runs the benchmark in new network and PID namespaces.

The network namespace makes every port available and keeps the emulated links off the host. The
benchmark is PID 1 of its PID namespace, so the kernel ends all of its processes when it exits.
"""

import os
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from harness import tools
from harness.errors import BenchmarkError

_SCRATCH_VARIABLE = "FIELD_BENCHMARK_SCRATCH"


def run_again() -> int:
    """Runs this program in the namespaces, and returns its exit code. A failed run keeps its logs."""
    unshare = [tools.find("unshare"), "--net", "--pid", "--mount-proc", "--kill-child"]
    probe = subprocess.run([*unshare, "true"], capture_output=True, text=True)
    if probe.returncode != 0:
        raise BenchmarkError(f"cannot create namespaces (a container needs CAP_SYS_ADMIN): {probe.stderr.strip()}")

    # `unshare` ignores SIGTERM, but `subprocess.run` kills it when an exception is raised.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    scratch = tempfile.mkdtemp(prefix="rollcall-field-")
    failed = False
    try:
        environment = {**os.environ, _SCRATCH_VARIABLE: scratch}
        failed = subprocess.run([*unshare, sys.executable, *sys.argv], env=environment).returncode != 0
    finally:
        if failed:
            print(f"the logs are in {scratch}", file=sys.stderr)
        else:
            shutil.rmtree(scratch, ignore_errors=True)
    return int(failed)


def scratch_directory() -> Path | None:
    """Returns the directory for logs and data, or `None` outside the namespaces."""
    directory = os.environ.get(_SCRATCH_VARIABLE)
    return Path(directory) if directory and os.getpid() == 1 else None


def configure() -> None:
    """Enables the loopback interface, and raises the limit on open files to its maximum."""
    tools.run(tools.find("ip"), "link", "set", "lo", "up")
    _, maximum = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (maximum, maximum))
