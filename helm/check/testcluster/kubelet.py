"""Simulates the kubelets of all machines by running every scheduled pod."""

import asyncio

from .api import Api, Cache, reconcile_forever
from .config import Config
from .container import Container
from .network import Network
from .pod import Pod


class Kubelet:
    """Starts a `Pod` for each scheduled pod, and forwards manifest changes to it."""

    def __init__(self, config: Config, api: Api, cache: Cache, network: Network) -> None:
        self._config, self._api, self._cache, self._network = config, api, cache, network
        self._pods: dict[str, tuple[Pod, asyncio.Task[None]]] = {}

    async def run(self) -> None:
        """Reconciles forever."""
        cache = self._cache
        await reconcile_forever(self._reconcile, cache.pods, cache.secrets, cache.config_maps, cache.claims)

    def container(self, namespace: str, pod: str, name: str) -> Container | None:
        """Looks up a container of the pod that currently has this name."""
        manifest = self._cache.pods.get(namespace, pod)
        found = self._pods.get(manifest["metadata"]["uid"]) if manifest else None
        return found[0].containers.get(name) if found else None

    async def _reconcile(self) -> None:
        scheduled = {pod["metadata"]["uid"]: pod for pod in self._cache.pods if pod["spec"].get("nodeName")}
        for uid in scheduled.keys() - self._pods.keys():
            pod = Pod(self._config, self._api, self._cache, self._network, scheduled[uid])
            self._pods[uid] = pod, asyncio.create_task(pod.run())
        for uid, (pod, task) in list(self._pods.items()):
            if not task.done():
                pod.update(scheduled.get(uid))
            elif uid not in scheduled:
                del self._pods[uid]
                task.result()
