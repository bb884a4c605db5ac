"""Simulates container images.

- An image with `missing` in its reference cannot be pulled.
- An image with `rollcall` in its reference contains `rollcall` and `rollcall-agent` but no shell,
  like the real image.
- Any other image is BusyBox.
"""

import functools
import os
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from .config import BINARIES_ANNOTATION
from .sandbox import Mount


@dataclass(frozen=True)
class Image:
    """An image's binaries, and its default entrypoint, arguments and user."""

    programs: list[Mount]
    applets: list[str]
    entrypoint: list[str]
    arguments: list[str]
    user: int

    def unpack(self, layer: Path) -> list[Mount]:
        """Creates the image's files in `layer`, and returns the bind mounts for its binaries and libraries."""
        for directory in ("bin", "etc", "tmp"):
            (layer / directory).mkdir(parents=True)
        (layer / "tmp").chmod(0o1777)
        for applet in self.applets:
            (layer / "bin" / applet).symlink_to("busybox")
        libraries = [Mount(Path(path), path) for path in ("/lib", "/lib64", "/usr/lib") if Path(path).exists()]
        return [*libraries, *self.programs]


def pull(reference: str, namespace_annotations: dict[str, str]) -> Image | None:
    """Resolves an image reference, or returns None if the pull fails."""
    if "missing" in reference:
        return None
    if "rollcall" not in reference:
        busybox = Mount(Path(shutil.which("busybox") or "/bin/busybox"), "/bin/busybox")
        return Image([busybox], _applets(), entrypoint=[], arguments=["sh"], user=0)
    default = namespace_annotations.get(BINARIES_ANNOTATION, os.environ["BINARIES"])
    directory = Path(namespace_annotations.get(f"{BINARIES_ANNOTATION}.{reference.rpartition(':')[2]}", default))
    programs = [Mount(directory / name, f"/usr/local/bin/{name}") for name in ("rollcall", "rollcall-agent")]
    return Image(programs, [], entrypoint=["rollcall"], arguments=["serve"], user=10001)


@functools.cache
def _applets() -> list[str]:
    return [name for name in subprocess.check_output(["busybox", "--list"], text=True).split() if name != "busybox"]
