"""Helpers that render the chart with Helm's engine and inspect the resulting objects."""

import pathlib
import re

import helm_python as helm
import yaml

ROOT = pathlib.Path(__file__).resolve().parents[2]
CHART = ROOT / "helm" / "rollcall"
METADATA = yaml.safe_load((CHART / "Chart.yaml").read_text())


class Strict(yaml.SafeLoader):
    """A YAML loader that rejects duplicate keys, because Kubernetes might use either value."""


def _mapping(loader, node, deep=False):
    keys = [loader.construct_object(key, deep=deep) for key, _ in node.value]
    twice = {key for key in keys if keys.count(key) > 1}
    if twice:
        raise yaml.YAMLError(f"line {node.start_mark.line + 1}: duplicate keys: {', '.join(sorted(twice))}")
    return yaml.SafeLoader.construct_mapping(loader, node, deep)


Strict.add_constructor(yaml.resolver.BaseResolver.DEFAULT_MAPPING_TAG, _mapping)


def render(values=None, release="rel", namespace="ns", upgrade=False, folder=CHART):
    """Renders the chart and returns (objects, text of NOTES.txt).

    Raises `helm.HelmError` if Helm rejects the values.
    """
    with helm.Chart.load(str(folder)) as chart:
        chart.validate_schema(values or {})
        files = chart.render(values or {}, name=release, namespace=namespace, is_upgrade=upgrade)
    objects, notes = [], ""
    for path, text in sorted(files.items()):
        if path.endswith("NOTES.txt"):
            notes = text
        else:
            objects += [document for document in yaml.load_all(text, Strict) if document]
    return objects, notes


# The smallest valid values. The chart rejects its defaults, because they configure no TLS.
TRIAL = {"insecure": True}


def value_sets():
    """Yields (name, values) for the minimal `TRIAL` values and for every file in ci/."""
    yield "trial", TRIAL
    for path in sorted((CHART / "ci").glob("*.yaml")):
        yield path.stem, yaml.safe_load(path.read_text())


def of_kind(objects, *kinds):
    """Returns the objects whose kind is one of `kinds`."""
    return [one for one in objects if one["kind"] in kinds]


def pod_specs(objects):
    """Yields (name, labels, pod spec) for every Pod, StatefulSet, Job and CronJob."""
    for one in objects:
        if one["kind"] == "Pod":
            yield one["metadata"]["name"], one["metadata"]["labels"], one["spec"]
        elif one["kind"] in ("StatefulSet", "Job", "CronJob"):
            template = one["spec"].get("jobTemplate", one)["spec"]["template"]
            yield one["metadata"]["name"], template["metadata"]["labels"], template["spec"]


def nodes_and_tasks(objects):
    """Returns two lists of (labels, pod spec): one for the Rollcall nodes, and one for Job and test pods."""
    pods = {kind: list(pod_specs(of_kind(objects, *kinds))) for kind, kinds in
            (("nodes", ["StatefulSet"]), ("tasks", ["Pod", "Job", "CronJob"]))}
    return tuple([(labels, spec) for _, labels, spec in pods[kind]] for kind in ("nodes", "tasks"))


def selected(labels, selector):
    """Returns whether `labels` match the equality-based `selector`."""
    return all(labels.get(key) == value for key, value in selector.items())


def containers(spec):
    """Returns the init containers and the regular containers of a pod spec."""
    return spec.get("initContainers", []) + spec["containers"]


def variables(container, pod):
    """Returns the container's environment variables as Kubernetes would set them in the pod named `pod`."""
    known = {}
    for variable in container.get("env", []):
        field = variable.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath", "")
        if field == "metadata.name":
            value = pod
        elif field.endswith("pod-index']"):
            value = pod.rsplit("-", 1)[1]
        elif field.startswith("metadata.labels["):
            value = ""  # The pod does not have this label.
        elif variable.get("valueFrom", {}).get("configMapKeyRef", {}).get("optional"):
            continue  # Only a real installation writes this key.
        else:
            value = re.sub(r"\$\((\w+)\)", lambda used: known[used[1]], variable["value"])
        known[variable["name"]] = value
    return known


def covers(names, host):
    """Returns whether a certificate with the DNS names `names` is valid for `host`.

    A wildcard matches exactly one DNS label.
    """
    return host in names or f"*.{host.partition('.')[2]}" in names


class Report:
    """Prints and counts failed checks."""

    def __init__(self):
        self.wrong = 0

    def demand(self, holds, problem):
        """Reports `problem` if `holds` is false, and returns `holds`."""
        if not holds:
            self.wrong += 1
            print(f"FAIL {problem}")
        return bool(holds)

    def exit(self, what):
        """Prints a summary and exits, with code 1 if any check failed."""
        print(f"{what}: {'passed' if not self.wrong else f'{self.wrong} failed'}")
        raise SystemExit(1 if self.wrong else 0)
