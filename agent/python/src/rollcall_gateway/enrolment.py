"""The settings with which a device enrols and keeps its own key."""

from __future__ import annotations

import json
import os
from importlib import import_module
from pathlib import Path
from typing import Protocol

from ._awaitables import is_async
from ._core import limits
from ._credentials import AsyncTokenSource, File, Token, TokenError


class KeyStore(Protocol):
    """Keeps the key of one device somewhere other than in a file, such as in a keyring.

    The text contains the private key. The methods are plain functions, and run in a thread. If one
    fails while the device has no usable key, the device stops.

    If several processes may enrol with one store at the same time, add a method `create(text)`,
    which is like `save` but does nothing if a text is already saved.

    To keep the node addresses that the device has learned across restarts, add `load_servers()` and
    `save_servers(text)`, which store a second text. They run in another thread, and their failures
    are only logged.
    """

    def load(self) -> str | None:
        """Returns the saved text, or None if there is none."""

    def save(self, text: str, /) -> None:
        """Replaces the saved text. It must be stored durably when this returns."""


class Enrolment:
    """Makes a device register a key of its own and authenticate with that. Pass it to `Device.serve`.

    Args:
        token: The enrolment token, or a plain or async function that returns one. It is used only if
            the device has no key, or the cluster rejects its key.
        token_file: A file that contains the enrolment token. Conflicts with `token`.
        key_dir: The directory for key files, which is created if necessary. Several devices can share
            it. Defaults to `rollcall` in `$XDG_STATE_HOME` or `~/.local/state`.
        store: Replaces the key file. Conflicts with `key_dir`.

    Raises:
        ImportError: The package `cryptography` is not installed.
        TypeError: An argument has the wrong type.
        ValueError: The arguments conflict, or `token` is malformed.
    """

    def __init__(
        self,
        *,
        token: AsyncTokenSource | None = None,
        token_file: File | None = None,
        key_dir: File | None = None,
        store: KeyStore | None = None,
    ) -> None:
        try:
            import_module("._enrolment.keys", __package__)
        except ImportError as error:
            raise ImportError(
                "enrolment needs the package `cryptography`: run `pip install cryptography`, "
                f"or install rollcall-gateway with the extra `enrolment` ({error})",
                name="cryptography",
            ) from error
        if key_dir is not None and store is not None:
            raise ValueError("pass either key_dir or store, not both")
        if store is not None:
            _check_methods(store, "load", "save")
        if hasattr(store, "load_servers") or hasattr(store, "save_servers"):
            _check_methods(store, "load_servers", "save_servers")
        # An environment variable that is only set for the first start may be empty afterwards.
        token = None if token == "" else token
        self.token = EnrolmentToken(token, _path("token_file", token_file))
        self.key_dir = _path("key_dir", key_dir)
        self.store = store


class EnrolmentToken(Token):
    """An enrolment token, which may have been pasted with quotes or a `Bearer` prefix."""

    @property
    def is_configured(self) -> bool:
        """True if a token, a function or a file was given."""
        return self._source is not None or self._file is not None

    def _read(self, file: Path) -> str:
        with file.open("rb") as opened:
            data = opened.read(limits.ENROL_BYTES)
        try:
            # Windows PowerShell redirects output as UTF-16.
            return self._checked(data.decode(json.detect_encoding(data), errors="replace"))
        except TokenError as error:
            raise TokenError(f"{file}: {error}") from None

    @staticmethod
    def _checked(token: object) -> str:
        if not isinstance(token, str):
            return Token._checked(token)
        words = token.replace('"', " ").replace("'", " ").split()
        token = " ".join(word for word in words if word.lower() not in ("authorization:", "bearer"))
        if not token:
            raise TokenError("the enrolment token is empty")
        if " " in token or token.startswith("{") or not (token.isascii() and token.isprintable()):
            raise TokenError("expected only the enrolment token, as one line of printable ASCII without spaces")
        return token


def _check_methods(store: object, load: str, save: str) -> None:
    methods = [getattr(store, name, None) for name in (load, save)]
    if not all(callable(method) and not is_async(method) for method in methods):
        raise TypeError(f"store must have the methods {load}() and {save}(text), which must not be async")


def _path(argument: str, path: File | None) -> Path | None:
    if path is None:
        return None
    if not isinstance(path, (str, os.PathLike)):
        raise TypeError(f"{argument} must be a path, not {type(path).__name__}")
    if path == "":
        raise ValueError(f"{argument} must not be empty")
    # Make the path absolute, because a handler may change the working directory.
    return Path(path).expanduser().absolute()
