"""Mutating admission webhooks that a namespace enables with a label."""

import base64
import json
from collections.abc import Callable

from .config import Config, Json

# Enables a webhook that injects a proxy sidecar into every pod that does not opt out, as Istio and
# Linkerd do. The proxy never exits.
MESH_LABEL = "testcluster/mesh"
# Enables a webhook that sets `runAsUser` and `fsGroup` to `ASSIGNED_ID` and rejects pods that
# request other IDs, as OpenShift does.
ASSIGN_IDS_LABEL = "testcluster/assign-ids"
ASSIGNED_ID = 1000680000


def _inject_proxy(pod: Json) -> Json:
    marks = pod["metadata"].get("annotations", {}) | pod["metadata"].get("labels", {})
    if marks.get("sidecar.istio.io/inject") == "false" or marks.get("linkerd.io/inject") == "disabled":
        return {"allowed": True}
    security = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    proxy = {"name": "proxy", "image": "proxy", "command": ["sleep", "inf"], "securityContext": security}
    return _add("/spec/containers/-", proxy)


def _assign_ids(pod: Json) -> Json:
    context = pod["spec"].get("securityContext", {})
    assigned = {"runAsUser": ASSIGNED_ID, "fsGroup": ASSIGNED_ID}
    if any(context.get(key, value) != value for key, value in assigned.items()):
        return {"allowed": False, "status": {"message": f"runAsUser and fsGroup must be {ASSIGNED_ID}"}}
    return _add("/spec/securityContext", context | assigned)


def _add(path: str, value: Json) -> Json:
    patch = json.dumps([{"op": "add", "path": path, "value": value}])
    return {"allowed": True, "patchType": "JSONPatch", "patch": base64.b64encode(patch.encode()).decode()}


WEBHOOKS: dict[str, Callable[[Json], Json]] = {MESH_LABEL: _inject_proxy, ASSIGN_IDS_LABEL: _assign_ids}


def review(label: str, request: Json) -> Json:
    """Returns the response to the AdmissionReview `request` from the webhook that `label` enables."""
    response = WEBHOOKS[label](request["request"]["object"]) | {"uid": request["request"]["uid"]}
    return {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}


def registration(config: Config) -> Json:
    """Returns the MutatingWebhookConfiguration that registers all webhooks."""
    ca = base64.b64encode(config.certificate.read_bytes()).decode()
    webhooks = [
        {
            "name": f"{label.replace('/', '.')}.example.com",
            "clientConfig": {"url": f"{config.kubelet_url}/admit/{label}", "caBundle": ca},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
            "namespaceSelector": {"matchExpressions": [{"key": label, "operator": "Exists"}]},
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "timeoutSeconds": 30,
        }
        for label in WEBHOOKS
    ]
    return {"metadata": {"name": "testcluster"}, "webhooks": webhooks}
