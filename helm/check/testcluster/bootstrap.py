"""The objects that a new cluster starts with: machines, storage classes and custom resource definitions."""

from . import admission
from .api import Api
from .config import KUBELET_PORT, Config, Json
from .provisioner import DRIVER

MACHINES = 6
# These CRDs have no schemas. crds.mjs validates the objects against the upstream schemas instead.
CUSTOM_RESOURCES = {
    "cert-manager.io": {"Certificate": "certificates", "Issuer": "issuers"},
    "monitoring.coreos.com": {
        "ServiceMonitor": "servicemonitors",
        "PodMonitor": "podmonitors",
        "PrometheusRule": "prometheusrules",
    },
    "gateway.networking.k8s.io": {
        "HTTPRoute": "httproutes",
        "GRPCRoute": "grpcroutes",
        "BackendTLSPolicy": "backendtlspolicies",
    },
}


async def create_objects(config: Config, api: Api) -> None:
    """Creates all initial objects."""
    for group, kinds in CUSTOM_RESOURCES.items():
        for kind, plural in kinds.items():
            await api.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", _crd(group, kind, plural))
    for index in range(MACHINES):
        await api.create("/api/v1/nodes", _machine(config, index))
    metadata = {"name": "standard", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    storage_class = {"metadata": metadata, "provisioner": DRIVER, "allowVolumeExpansion": True}
    await api.create("/apis/storage.k8s.io/v1/storageclasses", storage_class)
    webhooks = admission.registration(config)
    await api.create("/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations", webhooks)


def _crd(group: str, kind: str, plural: str) -> Json:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    return {
        # API groups under k8s.io require this annotation.
        "metadata": {"name": f"{plural}.{group}", "annotations": {"api-approved.kubernetes.io": "unapproved"}},
        "spec": {
            "group": group,
            "names": {"kind": kind, "plural": plural},
            "scope": "Namespaced",
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }


def _machine(config: Config, index: int) -> Json:
    name = f"node-{index + 1}"
    labels = {
        "kubernetes.io/hostname": name,
        "kubernetes.io/os": "linux",
        "topology.kubernetes.io/zone": f"zone-{'abc'[index % 3]}",
        "rack": f"rack-{index // 2}",
    }
    resources = {"cpu": "256", "memory": "1Ti", "pods": "250", "ephemeral-storage": "1Ti"}
    status = {
        "capacity": resources,
        "allocatable": resources,
        "addresses": [{"type": "InternalIP", "address": config.gateway}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": KUBELET_PORT}},
        "conditions": [{"type": "Ready", "status": "True"}],
    }
    return {"metadata": {"name": name, "labels": labels}, "status": status}
