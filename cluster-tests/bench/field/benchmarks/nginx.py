"""HTTP calls from wrk, beside nginx as a reverse proxy with as many hops.

The cluster has three nodes and a Rust agent. Each nginx is one process, and the last one responds
itself, in place of the device.
"""

import argparse

from harness import tools
from harness.devices import Library, finish_slow_start, start_device
from harness.errors import BenchmarkError
from harness.http_client import HttpClient
from harness.nodes import LOOPBACK, start_cluster
from harness.options import positive_int
from harness.processes import Lab
from harness.table import Goal, Table

ROUNDS = 3
TOOLS = ("nginx", "wrk")
USES_PACKAGES = False

PAYLOAD = "x" * 100
ORIGIN_PORT = 8000
# Connections, and the goal for the ratio to nginx.
LOADS = ((1, None), (256, 1.0))

# A `response` function would make wrk the bottleneck, so only the status of each reply is checked.
WRK_SCRIPT = f"""
wrk.method = "POST"
wrk.body = "{PAYLOAD}"
function done(summary)
  local e = summary.errors
  print(summary.requests, summary.duration, e.connect + e.read + e.write + e.status + e.timeout)
end
"""


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--seconds", type=positive_int, default=3, help="length of a measurement (default: 3)")


async def run(lab: Lab, options: argparse.Namespace) -> None:
    """Runs the benchmark."""
    holder, other, _ = await start_cluster(lab, 3)
    device = await start_device(lab, holder, Library.RUST, "echo", capacity=1024)
    await start_nginx(lab, ORIGIN_PORT, upstream=None)
    await start_nginx(lab, ORIGIN_PORT + 1, upstream=ORIGIN_PORT)
    await start_nginx(lab, ORIGIN_PORT + 2, upstream=ORIGIN_PORT + 1)
    (lab.scratch / "post.lua").write_text(WRK_SCRIPT)
    await finish_slow_start()

    path = f"/v1/groups/{device.name}/actions/echo"
    routes = (("same node", holder.api_port, ORIGIN_PORT + 1), ("other node", other.api_port, ORIGIN_PORT + 2))
    table = Table("HTTP calls per second, with 100 bytes:", "nginx")
    for _ in range(options.rounds):
        for connections, goal in LOADS:
            for route, node_port, nginx_port in routes:
                rate = await measure(lab, node_port, path, connections, options.seconds)
                nginx_rate = await measure(lab, nginx_port, path, connections, options.seconds)
                callers = "1 caller" if connections == 1 else f"{connections} callers"
                table.add(f"{callers}, {route}", rate, nginx_rate, goal=Goal("ratio", "≥", goal) if goal else None)
    table.print()


async def start_nginx(lab: Lab, port: int, upstream: int | None) -> None:
    """Starts a reverse proxy or, without `upstream`, a server that responds with `PAYLOAD`."""
    directory = lab.scratch / f"nginx-{port}"
    directory.mkdir()
    if upstream is None:
        pool = ""
        location = f"return 200 '{PAYLOAD}';"
    else:
        pool = f"upstream next {{ server {LOOPBACK}:{upstream}; keepalive 512; keepalive_requests 10000000; }}"
        location = "proxy_pass http://next; proxy_http_version 1.1; proxy_set_header Connection '';"
    modules = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    (directory / "nginx.conf").write_text(f"""
        daemon off;
        master_process off;
        pid {directory}/pid;
        events {{ worker_connections 4096; }}
        http {{
            access_log off;
            keepalive_requests 10000000;
            {" ".join(f"{module}_temp_path {directory};" for module in modules)}
            {pool}
            server {{ listen {LOOPBACK}:{port}; location / {{ {location} }} }}
        }}
    """)
    lab.start(directory.name, [tools.find("nginx"), "-e", "stderr", "-c", directory / "nginx.conf"])
    await lab.listening(LOOPBACK, port)


async def measure(lab: Lab, port: int, path: str, connections: int, seconds: int) -> float:
    """Verifies one reply, and returns the calls per second that wrk achieves."""
    await HttpClient(LOOPBACK, port).call(path, PAYLOAD.encode(), PAYLOAD.encode())
    url = f"http://{LOOPBACK}:{port}{path}"
    output = tools.run(
        tools.find("wrk"), "-t1", f"-c{connections}", f"-d{seconds}s", "-s", lab.scratch / "post.lua", url
    )
    calls, microseconds, errors = map(int, output.splitlines()[-1].split())
    if errors or not calls:
        raise BenchmarkError(f"calls to {url} failed:\n{output}")
    return calls / microseconds * 1e6
