"""The mapping type for the metadata of calls, replies and commands."""

from __future__ import annotations

from typing import Any


class Metadata(dict[str, str]):
    """A `dict` whose lookups fall back to a name that differs only in case.

    `rollcall-meta-*` headers convert names to lower case. The fallback lets a program find an item
    whether or not its case was preserved. It does not affect iteration or equality.
    """

    def __missing__(self, name: str) -> str:
        stored = self._stored_name(name)
        if not super().__contains__(stored):
            raise KeyError(name)
        return self[stored]

    def __contains__(self, name: object) -> bool:
        return super().__contains__(self._stored_name(name))

    def __delitem__(self, name: str) -> None:
        super().__delitem__(self._stored_name(name))

    def get(self, name: str, default: Any = None, /) -> Any:
        """Like `dict.get`, with the case-insensitive fallback."""
        return super().get(self._stored_name(name), default)

    def pop(self, name: str, /, *default: Any) -> Any:
        """Like `dict.pop`, with the case-insensitive fallback."""
        return super().pop(self._stored_name(name), *default)

    def copy(self) -> Metadata:
        """Returns a shallow copy that is also a `Metadata`."""
        return Metadata(self)

    def _stored_name(self, name: Any) -> Any:
        if super().__contains__(name) or not isinstance(name, str):
            return name
        lower = name.lower()
        return next((stored for stored in self if isinstance(stored, str) and stored.lower() == lower), name)
