"""Benchmarks of the Rollcall binaries and packages as they are used in the field.

ROLLCALL_BINARIES names the directory with `rollcall` and `rollcall-agent`. Each benchmark prints
Markdown tables. It exits with 1 if a call fails, but not if it misses a goal.
"""

import argparse
import asyncio
import os
import sys

from benchmarks import (
    fleet,
    go,
    idle,
    idle_cpu,
    idle_tunnel,
    java,
    large_replies,
    mqtt,
    network,
    nginx,
    overload,
    packages,
    round_trips,
    slowdown,
    tunnel,
)
from harness import isolation, tools
from harness.errors import BenchmarkError, first_cause
from harness.options import positive_int
from harness.processes import Lab

BENCHMARKS = {
    "fleet": fleet,
    "packages": packages,
    "go": go,
    "java": java,
    "round-trips": round_trips,
    "nginx": nginx,
    "idle": idle,
    "idle-cpu": idle_cpu,
    "idle-tunnel": idle_tunnel,
    "network": network,
    "large-replies": large_replies,
    "slowdown": slowdown,
    "overload": overload,
    "mqtt": mqtt,
    "tunnel": tunnel,
}


def parse_arguments() -> argparse.Namespace:
    """Parses the command line, to which each benchmark adds its own options."""
    parser = argparse.ArgumentParser(prog="field", description=__doc__)
    commands = parser.add_subparsers(dest="benchmark", required=True, metavar="BENCHMARK")
    for name, module in BENCHMARKS.items():
        description = module.__doc__ or ""
        command = commands.add_parser(name, help=description.partition("\n")[0], description=description)
        command.add_argument(
            "--rounds", type=positive_int, default=module.ROUNDS, help="number of rounds (default: %(default)s)"
        )
        module.add_options(command)
    return parser.parse_args()


def main() -> int:
    """Checks the requirements, and then runs this program again inside new namespaces."""
    options = parse_arguments()
    module = BENCHMARKS[options.benchmark]
    binaries = tools.binaries()
    if scratch := isolation.scratch_directory():
        isolation.configure()
        asyncio.run(module.run(Lab(scratch, binaries), options))
        return 0

    if os.geteuid() != 0:
        raise BenchmarkError("the benchmarks create network namespaces, which requires root")
    for name in ("unshare", "nsenter", "ip", *module.TOOLS):
        tools.find(name)
    # The namespace has no route to the package registries.
    if module in (fleet, go, packages):
        module.build()
    if module.USES_PACKAGES:
        tools.install_dependencies()
    return isolation.run_again()


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (BenchmarkError, ExceptionGroup) as error:
        cause = first_cause(error)
        if not isinstance(cause, BenchmarkError):
            raise
        sys.exit(f"error: {cause}")
    except KeyboardInterrupt:
        sys.exit(130)
