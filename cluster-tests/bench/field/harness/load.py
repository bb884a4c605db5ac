"""Generates load with `rollcall bench`."""

import json
from collections.abc import Sequence

from harness import tools
from harness.nodes import LOOPBACK, Node
from harness.processes import Lab


async def echo_rate(lab: Lab, node: Node, group: str, arguments: Sequence[object], seconds: float) -> float:
    """Returns the echoes per second through `node`. `arguments` select the payload, transport and concurrency."""
    command = [lab.binaries / "rollcall", "bench", group, "echo", *arguments]
    command += ["--duration", f"{seconds * 1000:.0f}ms", "--warm-up", f"{seconds * 500:.0f}ms"]
    command += ["--addr", f"http://{LOOPBACK}:{node.api_port}"]
    report = json.loads(tools.run(*command, "--expect", "failed<1", "--yes", "--output", "json"))
    return float(report["answered_by_end"] / report["seconds"])
