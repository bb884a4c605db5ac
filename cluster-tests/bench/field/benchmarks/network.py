"""Latency over a slow and lossy link, beside plain HTTP over the same link.

The node and the caller are at the near end. At the far end are a Rust agent, a Python device and an
HTTP/1.1 server with the same handlers, which use the link by turns. Loss makes single calls vary
widely, so several independent links run concurrently and their samples are pooled.
"""

import argparse
import asyncio
import dataclasses
import gzip
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass

from harness.devices import HTTP_SERVER_PORT, Library, start_device
from harness.http_client import HttpClient
from harness.links import Shape, start_link
from harness.nodes import Node, start_node
from harness.options import positive_int
from harness.processes import Lab
from harness.table import Goal, Table, percentile
from programs import content, http_server

ROUNDS = 3
TOOLS = ()
USES_PACKAGES = True

SHAPE = Shape(loss=0.01)
LIBRARIES = (Library.RUST, Library.PYTHON)
HTTP = "HTTP"
HTTP_GZIP = "HTTP with gzip"

SMALL = b"random 100"
JSON = b"json 500000"
# The name of a row, its request, and the samples per link and round.
REPLIES = (
    ("100 B", SMALL, 10),
    ("10 KB", b"random 10000", 8),
    ("70 KB", b"random 70000", 4),
    ("500 KB", b"random 500000", 2),
    ("500 KB of JSON", JSON, 2),
)

# The mixed load is sent on a fixed schedule, so every contender receives the same calls.
MIXED_SECONDS = 8
SMALL_INTERVAL_SECONDS = 0.1
JSON_INTERVAL_SECONDS = 2
LONG_CALLS = 2
LONG_CALL_SECONDS = b"20"
MIXED_SMALL = "mixed small"
MIXED_JSON = "mixed JSON"

# Enough for the mixed load, so that no measured HTTP call waits for a TCP handshake.
WARM_CONNECTIONS = 24

Samples = defaultdict[tuple[str, str], list[float]]
"""Latencies in milliseconds, by row and contender."""


@dataclass(frozen=True)
class Contender:
    """One way to call the handlers at the far end of a link. `path` maps an action to its HTTP path."""

    name: str
    client: HttpClient
    path: Callable[[str], str]

    async def fetch(self, request: bytes) -> float:
        """Calls `content`, verifies the reply, and returns the latency in milliseconds."""
        return await self.client.call(self.path("content"), request, content.generate(request)[0]) * 1000


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--links", type=positive_int, default=12, help="concurrent links (default: %(default)s)")
    parser.add_argument("--seed", type=int, default=1, help="seed of the packet loss (default: %(default)s)")
    parser.add_argument(
        "--congestion-control",
        default=SHAPE.congestion_control,
        metavar="NAME",
        help="TCP congestion control at both ends, such as bbr (default: %(default)s)",
    )


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    shape = dataclasses.replace(SHAPE, congestion_control=options.congestion_control)
    node = await start_node(lab)
    async with asyncio.TaskGroup() as tasks:
        seeds = range(options.seed * options.links, (options.seed + 1) * options.links)
        starting = [tasks.create_task(start_contenders(lab, node, shape, seed)) for seed in seeds]
    # Rotate the order on each link, so that no contender always runs first or last.
    links = [rotate(task.result(), index) for index, task in enumerate(starting)]

    document = content.generate(JSON)[0]
    factor = len(document) / len(gzip.compress(document, http_server.GZIP_LEVEL))
    plain = Table(f"Latency on {options.links} links with {shape}:", "Plain HTTP")
    compressed = Table(f"Latency compared with HTTP with gzip, which shrinks the JSON {factor:.1f} times:", HTTP_GZIP)
    for _ in range(options.rounds):
        samples: Samples = defaultdict(list)
        for phase in (measure_alone, measure_mixed):
            async with asyncio.TaskGroup() as tasks:
                for contenders in links:
                    tasks.create_task(phase(contenders, samples))
        report(samples, plain, compressed)
    await node.check_no_connection_lost()
    plain.print()
    compressed.print()


def rotate(contenders: list[Contender], steps: int) -> list[Contender]:
    """Returns the contenders in the same cyclic order, starting at index `steps`."""
    steps %= len(contenders)
    return contenders[steps:] + contenders[:steps]


async def start_contenders(lab: Lab, node: Node, shape: Shape, seed: int) -> list[Contender]:
    """Starts a link and the servers behind it, and warms up their connections."""
    link = await start_link(lab, shape, seed)
    lab.start("http-server", link.far_command([*lab.helper("http_server"), HTTP_SERVER_PORT]))
    await lab.listening(link.far_address, HTTP_SERVER_PORT)
    contenders = []
    for library in LIBRARIES:
        device = await start_device(lab, node, library, link.interface, link=link)
        contenders.append(Contender(library, node.client().accepting_gzip(), device.path))
    # TCP leaves slow start earlier on a connection that has lost packets before. The two HTTP
    # contenders share their connections, so that these have seen as much traffic and loss as the
    # connection of a device.
    http = HttpClient(link.far_address, HTTP_SERVER_PORT)
    contenders += [Contender(HTTP, http, "/{}".format), Contender(HTTP_GZIP, http.accepting_gzip(), "/{}".format)]
    for contender in contenders:
        await asyncio.gather(*(contender.fetch(SMALL) for _ in range(WARM_CONNECTIONS)))
        await contender.fetch(JSON)
    return contenders


async def measure_alone(contenders: list[Contender], samples: Samples) -> None:
    """Measures each size with one call at a time on the link."""
    for row, request, count in REPLIES:
        for contender in contenders:
            if contender.name != HTTP_GZIP or request == JSON:
                samples[row, contender.name] += [await contender.fetch(request) for _ in range(count)]


async def measure_mixed(contenders: list[Contender], samples: Samples) -> None:
    """Measures small calls while large replies and long-running calls are in flight."""

    async def sample(row: str, contender: Contender, request: bytes, delay: float) -> None:
        await asyncio.sleep(delay)
        latency = await contender.fetch(request)
        samples[row, contender.name].append(latency)

    schedule = ((MIXED_SMALL, SMALL, SMALL_INTERVAL_SECONDS), (MIXED_JSON, JSON, JSON_INTERVAL_SECONDS))
    # The long-running calls cause no traffic while they wait, so they may still be running when the
    # next contender is measured.
    async with asyncio.TaskGroup() as long_calls:
        for contender in contenders:
            for _ in range(LONG_CALLS):
                long_calls.create_task(contender.client.call(contender.path("sleep"), LONG_CALL_SECONDS, b""))
            async with asyncio.TaskGroup() as turn:
                for row, request, interval in schedule:
                    for index in range(round(MIXED_SECONDS / interval)):
                        turn.create_task(sample(row, contender, request, index * interval))


def report(samples: Samples, plain: Table, compressed: Table) -> None:
    """Adds the percentiles of one round to the tables."""
    no_slower = Goal("ratio", "≤", 1)
    rows: list[tuple[str, str, int, Goal | None]] = [
        (f"{row}, p50", row, 50, Goal("ratio", "≤", 0.33) if request == JSON else no_slower)
        for row, request, _ in REPLIES
    ]
    rows += [
        ("Mixed load: 100 B, p50", MIXED_SMALL, 50, no_slower),
        ("Mixed load: 100 B, p99", MIXED_SMALL, 99, no_slower),
        ("Mixed load: 500 KB of JSON, p50", MIXED_JSON, 50, None),
    ]
    for title, row, percent, goal in rows:
        for library in LIBRARIES:
            figure = f"{title}, {library}"
            value = percentile(samples[row, library], percent)
            plain.add(figure, value, percentile(samples[row, HTTP], percent), "ms", goal)
            if samples[row, HTTP_GZIP]:
                compressed.add(figure, value, percentile(samples[row, HTTP_GZIP], percent), "ms")
