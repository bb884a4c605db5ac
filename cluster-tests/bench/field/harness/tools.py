"""Finds external programs, and installs the dependencies of the Rollcall packages and the NATS clients."""

import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from harness.errors import BenchmarkError

FIELD = Path(__file__).resolve().parents[1]
REPOSITORY = FIELD.parents[2]
CACHE = REPOSITORY / "target/field"
VENV_PYTHON = CACHE / "venv/bin/python"

NATS_SERVER = CACHE / "nats-server"
NATS_PYTHON = "nats-py==2.17.0"
NATS_JAVASCRIPT = "nats@2.29.3"

_DEBIAN_PACKAGES = {
    "go": "golang-go",
    "ip": "iproute2",
    "java": "default-jdk-headless",
    "javac": "default-jdk-headless",
    "node": "nodejs",
    "nsenter": "util-linux",
    "setpriv": "util-linux",
    "ssh": "openssh-client",
    "ssh-keygen": "openssh-client",
    "sshd": "openssh-server",
    "unshare": "util-linux",
}


def find(name: str) -> str:
    """Returns the path of a program, which may be one of the servers that `.ci/run` unpacks."""
    unpacked = REPOSITORY.glob("target/ci/*/usr/sbin")
    path = shutil.which(name, path=os.pathsep.join([*os.get_exec_path(), "/usr/sbin", *map(str, unpacked)]))
    if path is None:
        raise BenchmarkError(f"`{name}` is not installed (Debian package: {_DEBIAN_PACKAGES.get(name, name)})")
    return path


def binaries() -> Path:
    """Returns the directory with the binaries under test."""
    directory = os.environ.get("ROLLCALL_BINARIES")
    if not directory:
        raise BenchmarkError("set ROLLCALL_BINARIES to the directory with `rollcall` and `rollcall-agent`")
    for name in ("rollcall", "rollcall-agent"):
        if not Path(directory, name).is_file():
            raise BenchmarkError(f"{Path(directory, name)} does not exist: build it, or correct ROLLCALL_BINARIES")
    return Path(directory).resolve()


def environment() -> dict[str, str]:
    """Returns an environment without the user's proxies, log filters and `ROLLCALL_` settings."""
    return {name: os.environ[name] for name in ("PATH", "HOME") if name in os.environ}


def run(*command: object, env: dict[str, str] | None = None) -> str:
    """Runs a command to completion, and returns its output."""
    words = [str(word) for word in command]
    result = subprocess.run(words, env=env or environment(), capture_output=True, text=True)
    if result.returncode != 0:
        raise BenchmarkError(f"`{' '.join(words)}` failed: {(result.stderr or result.stdout).strip()}")
    return result.stdout


def install_nats() -> None:
    """Builds the latest NATS server, unless `CACHE` has one."""
    if not NATS_SERVER.is_file():
        run(find("go"), "install", "github.com/nats-io/nats-server/v2@latest", env={**os.environ, "GOBIN": str(CACHE)})


def install_dependencies() -> None:
    """Fills `CACHE`, unless it is up to date. The packages themselves are loaded from the checkout."""
    manifest = REPOSITORY / "agent/python/pyproject.toml"
    requirements = [NATS_PYTHON, *tomllib.loads(manifest.read_text())["project"]["dependencies"]]
    wanted = "\n".join([sys.version, NATS_JAVASCRIPT, *requirements])
    stamp = CACHE / "installed"
    if stamp.is_file() and stamp.read_text() == wanted:
        return

    print(f"installing dependencies in {CACHE}", file=sys.stderr)
    inherited = dict(os.environ)
    run(sys.executable, "-m", "venv", "--clear", CACHE / "venv", env=inherited)
    run(VENV_PYTHON, "-m", "pip", "install", *requirements, env=inherited)
    run(find("npm"), "install", "--prefix", CACHE, "--no-audit", "--no-fund", NATS_JAVASCRIPT, env=inherited)
    stamp.write_text(wanted)
