"""The kubelet's HTTPS server: `kubectl logs` and `kubectl exec`, the webhooks, and fault injection."""

import asyncio
import contextlib
import json
import ssl
from asyncio.subprocess import Process
from subprocess import DEVNULL, PIPE

from aiohttp import web

from . import admission
from .config import KUBELET_PORT, Config, Json
from .container import Container
from .kubelet import Kubelet

KUBELET = web.AppKey("kubelet", Kubelet)
# Channel IDs of the v5.channel.k8s.io WebSocket protocol, sent as the first byte of each message.
STDIN, STDOUT, STDERR, STATUS, CLOSE = (bytes([channel]) for channel in (0, 1, 2, 3, 255))


async def start(config: Config, kubelet: Kubelet) -> None:
    """Starts serving in the background."""
    app = web.Application()
    app[KUBELET] = kubelet
    container = "{namespace}/{pod}/{container}"
    app.router.add_get(f"/containerLogs/{container}", _logs)
    app.router.add_get(f"/exec/{container}", _exec)
    app.router.add_post(f"/crash/{container}", _crash)
    app.router.add_post(f"/resume/{container}", _resume)
    app.router.add_post("/admit/{label:.+}", _admit)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(config.certificate, config.key)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, config.gateway, KUBELET_PORT, ssl_context=tls).start()


def _container(request: web.Request) -> Container:
    namespace, pod, name = (request.match_info[key] for key in ("namespace", "pod", "container"))
    if not (container := request.app[KUBELET].container(namespace, pod, name)):
        raise web.HTTPNotFound(text=f'container "{name}" in pod "{pod}" not found')
    return container


def _running_container(request: web.Request) -> Container:
    if not (container := _container(request)).running:
        raise web.HTTPBadRequest(text=f'container "{container.name}" is not running')
    return container


async def _logs(request: web.Request) -> web.Response:
    container = _container(request)
    file = container.log_file(previous=request.query.get("previous") == "true")
    if not file.exists():
        raise web.HTTPBadRequest(text=f'container "{container.name}" is waiting to start')
    lines = file.read_bytes().splitlines(keepends=True)
    return web.Response(body=b"".join(lines[-int(request.query.get("tailLines", len(lines))) :]))


async def _crash(request: web.Request) -> web.Response:
    """Kills a container and, with `?hold`, prevents its restart until `/resume` is requested."""
    container = _running_container(request)
    if "hold" in request.query:
        container.may_restart.clear()
    await container.kill()
    return web.json_response({})


async def _resume(request: web.Request) -> web.Response:
    _container(request).may_restart.set()
    return web.json_response({})


async def _admit(request: web.Request) -> web.Response:
    return web.json_response(admission.review(request.match_info["label"], await request.json()))


async def _exec(request: web.Request) -> web.WebSocketResponse:
    container = _running_container(request)
    socket = web.WebSocketResponse(protocols=["v5.channel.k8s.io"])
    await socket.prepare(request)
    stdin = PIPE if "input" in request.query else DEVNULL
    process = await container.spawn(request.query.getall("command"), stdin, PIPE, PIPE)
    receiving = asyncio.create_task(_receive(socket, process))
    with contextlib.suppress(ConnectionError):
        await asyncio.gather(_send(socket, STDOUT, process.stdout), _send(socket, STDERR, process.stderr))
        await socket.send_bytes(STATUS + json.dumps(_exit_status(await process.wait())).encode())
    receiving.cancel()
    await asyncio.wait([receiving])
    await socket.close()
    return socket


async def _receive(socket: web.WebSocketResponse, process: Process) -> None:
    async for message in socket:
        if process.stdin and message.data == CLOSE + STDIN:
            process.stdin.close()
        elif process.stdin and isinstance(message.data, bytes) and message.data.startswith(STDIN):
            process.stdin.write(message.data[1:])


async def _send(socket: web.WebSocketResponse, channel: bytes, stream: asyncio.StreamReader | None) -> None:
    while stream and (data := await stream.read(32768)):
        await socket.send_bytes(channel + data)


def _exit_status(code: int) -> Json:
    if code == 0:
        return {"status": "Success"}
    cause = {"reason": "ExitCode", "message": str(code if code > 0 else 128 - code)}
    return {"status": "Failure", "reason": "NonZeroExitCode", "details": {"causes": [cause]}}
