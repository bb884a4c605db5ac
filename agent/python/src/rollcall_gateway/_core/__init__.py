"""The device's state machine.

`Core.handle` takes an input, the current time and a random number, and returns the effects to
perform. It has no clock, I/O or randomness of its own, so it is deterministic; `_worker` drives it.
It is the single-device equivalent of the Rust agent's `agent/src/core`, and passes the same golden
scripts.
"""
