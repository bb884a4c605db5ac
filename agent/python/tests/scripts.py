"""Reads the golden scripts of `proto/session/scripts`, as its `src/script.rs` does."""

from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).parents[3]


def check(name: str, run: Callable[[list[str]], str]) -> None:
    """Runs a script. `run` takes the words of an input and returns its effects, one per line."""
    script = (ROOT / "proto/session/scripts" / name).read_text()
    blocks = [block.split("\n---", 1) for block in script.rstrip("\n").split("\n\n") if "\n---" in block]
    assert blocks, f"{name} has no test blocks"
    for inputs, expected in blocks:
        effects = [run(line.split()) for line in inputs.splitlines() if not line.startswith("#")]
        assert "".join(f"\n{effect}" for effect in effects if effect) == expected, f"{name}, after:\n{inputs}"
