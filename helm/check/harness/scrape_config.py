"""Translates a ServiceMonitor or PodMonitor into the scrape configuration that the Prometheus Operator generates."""

import re

from testcluster.config import Json

META = "__meta_kubernetes_"


def scrape_config(monitor: Json, kubeconfig: str) -> Json:
    """Returns a job that discovers the monitor's targets through the API server."""
    spec, is_service = monitor["spec"], monitor["kind"] == "ServiceMonitor"
    (endpoint,) = spec["endpoints" if is_service else "podMetricsEndpoints"]
    owner = "service" if is_service else "pod"
    rules: list[Json] = [{"action": "drop", "source_labels": [f"{META}pod_phase"], "regex": "(Failed|Succeeded)"}]
    rules += [_keep(f"{owner}_label_{_label(key)}", value) for key, value in spec["selector"]["matchLabels"].items()]
    rules += [_keep("endpoint_port_name" if is_service else "pod_container_port_name", endpoint["port"])]
    rules += [_copy("namespace", "namespace"), _copy("pod_name", "pod"), _copy("pod_container_name", "container")]
    rules += [_copy(f"service_label_{_label(key)}", _label(key)) for key in spec.get("targetLabels", [])]
    rules += [_copy(f"pod_label_{_label(key)}", _label(key)) for key in spec.get("podTargetLabels", [])]
    name = "{namespace}/{name}".format(**monitor["metadata"])
    if is_service:
        rules += [_copy("service_name", "service"), _copy("service_name", "job")]
    else:
        rules += [{"target_label": "job", "replacement": name}]
    rules += [{"target_label": "endpoint", "replacement": endpoint["port"]}]
    discovery = {
        "role": "endpoints" if is_service else "pod",
        "kubeconfig_file": kubeconfig,
        "namespaces": {"names": spec["namespaceSelector"]["matchNames"]},
    }
    return {
        "job_name": f"{monitor['kind']}/{name}/0",
        "kubernetes_sd_configs": [discovery],
        "scheme": endpoint.get("scheme", "http"),
        "metrics_path": endpoint["path"],
        "tls_config": _snake_case(endpoint.get("tlsConfig", {})),
        "honor_labels": endpoint.get("honorLabels", False),
        "sample_limit": spec.get("sampleLimit", 0),
        "relabel_configs": rules + [_snake_case(rule) for rule in endpoint.get("relabelings", [])],
        "metric_relabel_configs": [_snake_case(rule) for rule in endpoint.get("metricRelabelings", [])],
    }


def _keep(source: str, value: str) -> Json:
    return {"action": "keep", "source_labels": [META + source], "regex": value}


def _copy(source: str, target: str) -> Json:
    return {"source_labels": [META + source], "target_label": target}


def _label(key: str) -> str:
    return re.sub(r"\W", "_", key)


def _snake_case(fields: Json) -> Json:
    return {re.sub("[A-Z]", lambda upper: f"_{upper[0].lower()}", key): value for key, value in fields.items()}
