"""Simulates cert-manager.

A Certificate is issued when its Secret is missing or its spec has changed. Self-signed and CA
Issuers work as in cert-manager. Every ClusterIssuer is assumed to exist, and signs with the same
built-in CA.
"""

import base64
import json

from .api import Api, Cache, reconcile_forever
from .config import Json
from .pki import KeyPair, issue

ISSUED_FOR = "testcluster/issued-for"


class CertManager:
    """Keeps the Secret of every Certificate up to date."""

    def __init__(self, api: Api, cache: Cache) -> None:
        self._api, self._cache = api, cache
        self._cluster_ca = issue({"commonName": "test cluster CA", "isCA": True, "duration": "87600h"})

    async def run(self) -> None:
        """Reconciles forever."""
        await reconcile_forever(self._reconcile, self._cache.certificates, self._cache.issuers, self._cache.secrets)

    async def _reconcile(self) -> None:
        for certificate in self._cache.certificates:
            namespace, spec = certificate["metadata"]["namespace"], certificate["spec"]
            name, wanted = spec["secretName"], json.dumps(spec, sort_keys=True)
            existing = self._cache.secrets.get(namespace, name)
            if existing and existing["metadata"].get("annotations", {}).get(ISSUED_FOR) == wanted:
                continue
            if not (data := self._issue(namespace, spec)):
                continue
            path = f"/api/v1/namespaces/{namespace}/secrets"
            metadata = {"name": name, "annotations": {ISSUED_FOR: wanted}}
            if existing:
                metadata["resourceVersion"] = existing["metadata"]["resourceVersion"]
                await self._api.patch(f"{path}/{name}", {"metadata": metadata, "data": data})
            else:
                await self._api.create(path, {"metadata": metadata, "type": "kubernetes.io/tls", "data": data})

    def _issue(self, namespace: str, spec: Json) -> dict[str, str] | None:
        """Issues a certificate and returns the data for its Secret, or None if the issuer is not ready."""
        reference = spec["issuerRef"]
        ca: KeyPair | None
        if reference.get("kind") == "ClusterIssuer":
            ca = self._cluster_ca
        elif not (issuer := self._cache.issuers.get(namespace, reference["name"])):
            return None
        elif "selfSigned" in issuer["spec"]:
            ca = None
        elif secret := self._cache.secrets.get(namespace, issuer["spec"].get("ca", {}).get("secretName", "")):
            ca = KeyPair.from_pem(*(base64.b64decode(secret["data"][key]) for key in ("tls.crt", "tls.key")))
        else:
            return None
        pair = issue(spec, ca)
        files = {"tls.crt": pair.certificate_pem, "tls.key": pair.key_pem, "ca.crt": (ca or pair).certificate_pem}
        return {name: base64.b64encode(content).decode() for name, content in files.items()}
