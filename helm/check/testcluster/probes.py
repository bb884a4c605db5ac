"""Runs HTTP probes, the only kind that the chart uses."""

import asyncio
from collections.abc import AsyncIterator

import aiohttp

from .config import Json, bracketed


async def verdicts(probe: Json, container: Json, address: str) -> AsyncIterator[tuple[bool, str]]:
    """Probes periodically, and yields (success, response) whenever the success or failure threshold is met."""
    get = probe["httpGet"]
    ports = {port.get("name"): port["containerPort"] for port in container.get("ports", [])}
    url = f"{get['scheme'].lower()}://{bracketed(address)}:{ports.get(get['port'], get['port'])}{get['path']}"
    await asyncio.sleep(probe.get("initialDelaySeconds", 0))
    previous, streak = None, 0
    while True:
        success, response = await _get(url, probe["timeoutSeconds"])
        previous, streak = success, streak + 1 if success == previous else 1
        if streak >= probe["successThreshold" if success else "failureThreshold"]:
            yield success, response
        await asyncio.sleep(probe["periodSeconds"])


async def _get(url: str, seconds: float) -> tuple[bool, str]:
    try:
        # Like the kubelet, use a new connection each time and do not verify certificates.
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=seconds)) as session,
            session.get(url, ssl=False) as response,
        ):
            return response.status < 400, (await response.text()).strip()[:200]
    except (aiohttp.ClientError, TimeoutError) as error:
        return False, str(error) or "timeout"
