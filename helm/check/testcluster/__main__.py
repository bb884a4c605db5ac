"""Runs a cluster until it is killed.

`helm/check/cluster` starts this as PID 1 of new namespaces.
"""

import argparse
import asyncio
import logging
import os
import ssl
from pathlib import Path

import aiohttp

from . import bootstrap, commands, control_plane, server
from .api import Api, Cache
from .cert_manager import CertManager
from .config import API_URL, TOKEN, Config
from .kubelet import Kubelet
from .network import Network
from .provisioner import Provisioner

STARTUP_TIMEOUT = 300


async def _mount(config: Config) -> None:
    """Mounts the scratch directory, and a resolv.conf that lets scenarios resolve Service names."""
    await commands.run("mount", "--no-mtab", "--types", "tmpfs", "tmpfs", str(config.scratch))
    (config.scratch / "tmp").mkdir()
    resolver = config.scratch / "resolv.conf"
    resolver.write_text(f"nameserver {config.gateway}\nsearch svc.{config.domain} {config.domain}\n")
    await commands.run("mount", "--no-mtab", "--bind", str(resolver), "/etc/resolv.conf")


async def _run(config: Config) -> None:
    await _mount(config)
    config.save()
    control_plane.write_credentials(config)
    session = aiohttp.ClientSession(
        API_URL,
        connector=aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile=config.certificate)),
        headers={"Authorization": f"Bearer {TOKEN}"},
        timeout=aiohttp.ClientTimeout(),
        read_bufsize=2**22,  # Each watch event is a single line, which must fit in the buffer.
    )
    # If any task fails, this process (PID 1) exits, which stops the whole cluster.
    async with session, asyncio.TaskGroup() as tasks, asyncio.timeout(STARTUP_TIMEOUT):
        api = Api(session)
        cache = Cache(api)
        network = Network(config, cache)
        await network.configure_host()
        tasks.create_task(control_plane.run_api_server(config))
        await control_plane.wait_for(api, "/readyz")
        await bootstrap.create_objects(config, api)
        tasks.create_task(control_plane.run_controllers(config))
        kubelet = Kubelet(config, api, cache, network)
        for component in (cache, network, kubelet, Provisioner(config, api, cache), CertManager(api, cache)):
            tasks.create_task(component.run())
        await server.start(config, kubelet)
        await control_plane.wait_for(api, "/api/v1/namespaces/default/serviceaccounts/default")
        (config.directory / "ready").touch()


def main() -> None:
    """Parses the arguments and runs the cluster."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--ipv6", action="store_true")
    arguments = parser.parse_args()
    if os.getpid() != 1:
        parser.error("this program reconfigures the network it runs in: start it with helm/check/cluster")
    logging.basicConfig(format="%(asctime)s %(name)s: %(message)s")
    os.umask(0o022)  # Containers run as other users and must be able to read their root directories.
    asyncio.run(_run(Config(arguments.directory, arguments.ipv6)))


if __name__ == "__main__":
    main()
