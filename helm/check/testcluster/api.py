"""A Kubernetes API client, and object caches that are kept up to date by watches."""

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable, Iterator
from datetime import UTC, datetime

import aiohttp

from .config import Json

log = logging.getLogger(__name__)


def timestamp() -> str:
    """Returns the current time in the Kubernetes API's format."""
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


class Api:
    """Writes objects on behalf of the simulated controllers."""

    def __init__(self, session: aiohttp.ClientSession) -> None:
        self.session = session

    async def create(self, path: str, body: Json) -> None:
        """Creates an object in the collection at `path`."""
        await self._write("POST", path, body, "application/json")

    async def patch(self, path: str, body: Json) -> None:
        """Applies a strategic merge patch."""
        await self._write("PATCH", path, body, "application/strategic-merge-patch+json")

    async def delete(self, path: str, uid: str) -> None:
        """Deletes an object immediately, unless it has been replaced by one with a different UID."""
        await self._write("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}, "application/json")

    async def _write(self, method: str, path: str, body: Json, content_type: str) -> None:
        headers = {"Content-Type": content_type}
        async with self.session.request(method, path, data=json.dumps(body), headers=headers) as response:
            text = await response.text()
        # Ignore errors caused by a stale cache: the object was deleted, already exists or was
        # replaced. A watch event will follow and make the caller reconcile again.
        stale = response.status in (404, 409) or "NamespaceTerminating" in text or '"metadata.uid"' in text
        if not response.ok and not stale:
            raise RuntimeError(f"{method} {path}: {response.status}: {text}")


class Informer:
    """A cache of all objects of one kind, kept up to date by a watch."""

    def __init__(self, api: Api, path: str, field_selector: str = "") -> None:
        self._api, self._path, self._field_selector = api, path, field_selector
        self._objects: dict[tuple[str, str], Json] = {}
        self.listeners: list[Callable[[], None]] = []

    def __iter__(self) -> Iterator[Json]:
        return iter(list(self._objects.values()))

    def get(self, namespace: str, name: str) -> Json | None:
        """Returns a cached object, or None if it does not exist.

        `namespace` is empty for cluster-scoped kinds.
        """
        return self._objects.get((namespace, name))

    async def run(self) -> None:
        """Lists and watches in an endless loop, because the API server closes every watch eventually."""
        while True:
            try:
                await self._list_and_watch()
            except aiohttp.ClientError as error:
                log.warning("watch of %s: %s", self._path, error)
                await asyncio.sleep(1)

    async def _list_and_watch(self) -> None:
        query = {"fieldSelector": self._field_selector}
        async with self._api.session.get(self._path, params=query, raise_for_status=True) as response:
            listing = await response.json()
        self._objects = {_key(item): item for item in listing["items"]}
        self._notify()
        query |= {"watch": "true", "resourceVersion": listing["metadata"]["resourceVersion"]}
        async with self._api.session.get(self._path, params=query, raise_for_status=True) as response:
            async for line in response.content:
                event = json.loads(line)
                if event["type"] == "ERROR":
                    return
                if event["type"] == "DELETED":
                    self._objects.pop(_key(event["object"]), None)
                else:
                    self._objects[_key(event["object"])] = event["object"]
                self._notify()

    def _notify(self) -> None:
        for listener in self.listeners:
            listener()


def _key(item: Json) -> tuple[str, str]:
    return item["metadata"].get("namespace", ""), item["metadata"]["name"]


class Cache:
    """The informers that the simulated controllers share."""

    def __init__(self, api: Api) -> None:
        self.namespaces = Informer(api, "/api/v1/namespaces")
        self.pods = Informer(api, "/api/v1/pods")
        self.services = Informer(api, "/api/v1/services")
        self.config_maps = Informer(api, "/api/v1/configmaps")
        self.secrets = Informer(api, "/api/v1/secrets", "type!=helm.sh/release.v1")
        self.claims = Informer(api, "/api/v1/persistentvolumeclaims")
        self.volumes = Informer(api, "/api/v1/persistentvolumes")
        self.endpoint_slices = Informer(api, "/apis/discovery.k8s.io/v1/endpointslices")
        self.network_policies = Informer(api, "/apis/networking.k8s.io/v1/networkpolicies")
        self.certificates = Informer(api, "/apis/cert-manager.io/v1/certificates")
        self.issuers = Informer(api, "/apis/cert-manager.io/v1/issuers")

    async def run(self) -> None:
        """Runs all informers."""
        await asyncio.gather(*(informer.run() for informer in vars(self).values()))


async def reconcile_forever(reconcile: Callable[[], Awaitable[None]], *informers: Informer) -> None:
    """Calls `reconcile` whenever one of `informers` changes, coalescing bursts of changes into one call."""
    changed = asyncio.Event()
    for informer in informers:
        informer.listeners.append(changed.set)
    while True:
        changed.clear()
        await reconcile()
        await asyncio.sleep(0.1)
        await changed.wait()
