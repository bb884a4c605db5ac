"""Simulates a CSI driver: every claim that names a storage class gets a directory as its volume."""

import shutil
from pathlib import Path

from .api import Api, Cache, reconcile_forever
from .config import Config, Json

VOLUMES = "/api/v1/persistentvolumes"
DRIVER = "testcluster.example.com"


def volume_directory(config: Config, name: str) -> Path:
    """Returns the directory that holds a PersistentVolume's data."""
    return config.scratch / "volumes" / name


class Provisioner:
    """Creates, expands and deletes PersistentVolumes."""

    def __init__(self, config: Config, api: Api, cache: Cache) -> None:
        self._config, self._api, self._cache = config, api, cache

    async def run(self) -> None:
        """Reconciles forever."""
        await reconcile_forever(self._reconcile, self._cache.claims, self._cache.volumes)

    async def _reconcile(self) -> None:
        for claim in self._cache.claims:
            await self._provide(claim)
        for volume in self._cache.volumes:
            if volume["status"].get("phase") == "Released":
                name = volume["metadata"]["name"]
                await self._api.delete(f"{VOLUMES}/{name}", volume["metadata"]["uid"])
                shutil.rmtree(volume_directory(self._config, name), ignore_errors=True)

    async def _provide(self, claim: Json) -> None:
        metadata, spec, status = claim["metadata"], claim["spec"], claim["status"]
        name, capacity = f"pvc-{metadata['uid']}", spec["resources"]["requests"]
        if status["phase"] == "Pending" and spec.get("storageClassName") and not self._cache.volumes.get("", name):
            volume_directory(self._config, name).mkdir(parents=True, exist_ok=True)
            volume = {
                "capacity": capacity,
                "accessModes": spec["accessModes"],
                "storageClassName": spec["storageClassName"],
                "claimRef": {key: metadata[key] for key in ("namespace", "name", "uid")},
                "csi": {"driver": DRIVER, "volumeHandle": name},
            }
            await self._api.create(VOLUMES, {"metadata": {"name": name}, "spec": volume})
        elif status["phase"] == "Bound" and status["capacity"] != capacity:
            path = f"/api/v1/namespaces/{metadata['namespace']}/persistentvolumeclaims/{metadata['name']}"
            await self._api.patch(f"{VOLUMES}/{name}", {"spec": {"capacity": capacity}})
            await self._api.patch(f"{path}/status", {"status": {"capacity": capacity}})
