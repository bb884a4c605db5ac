"""Stores a device's key in a file that only its owner can read."""

from __future__ import annotations

import hashlib
import os
import re
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

_PLAIN_NAME = re.compile(r"[a-z0-9_-]{1,100}/[a-z0-9_.-]{1,128}")


class KeyFile:
    """The key file of one device.

    Its name is `NAMESPACE.ID.json` if that is valid and unambiguous on every file system, and
    otherwise a digest. The device's learned addresses are in a second such file, with another `suffix`.
    """

    def __init__(self, directory: Path | None, device: str, suffix: str = ".json") -> None:
        if directory is None:
            directory = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state").absolute() / "rollcall"
        is_plain = _PLAIN_NAME.fullmatch(device)
        name = device.replace("/", ".") if is_plain else hashlib.sha256(device.encode()).hexdigest()
        self.path = directory / f"{name}{suffix}"

    def load(self) -> str | None:
        """Returns the file's content, or None if it does not exist."""
        try:
            return self.path.read_text("utf-8-sig", errors="replace")
        except FileNotFoundError:
            return None

    def save(self, text: str) -> None:
        """Replaces the file atomically."""
        with self._staged(text) as temporary:
            temporary.replace(self.path)

    def create(self, text: str) -> None:
        """Creates the file atomically, unless another process has done so."""
        with self._staged(text) as temporary:
            try:
                os.link(temporary, self.path)
            except FileExistsError:
                pass
            except (OSError, AttributeError):
                # FAT and Android have no hard links.
                temporary.replace(self.path)

    @contextmanager
    def _staged(self, text: str) -> Iterator[Path]:
        """Yields a temporary file to move into place, so that a power failure never leaves a partial key."""
        directory = self.path.parent
        created = [missing for missing in (directory, *directory.parents) if not missing.exists()]
        directory.mkdir(0o700, parents=True, exist_ok=True)
        # `mkstemp` sets the mode 0600.
        descriptor, name = tempfile.mkstemp(".tmp", ".", directory)
        try:
            with os.fdopen(descriptor, "wb") as file:
                file.write(text.encode())
                file.flush()
                os.fsync(descriptor)
            yield Path(name)
        finally:
            Path(name).unlink(missing_ok=True)
        for changed in (self.path, *created):
            _sync_directory(changed.parent)


def _sync_directory(path: Path) -> None:
    # Windows and some network file systems cannot sync a directory.
    with suppress(OSError):
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
