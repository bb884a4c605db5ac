"""A Helm release of the chart, and the Rollcall cluster that it runs."""

import itertools
import json
import shlex
from pathlib import Path

from testcluster.config import Json, bracketed

from . import http
from .documents import CHART, OPERATIONS_GUIDE, code_block
from .namespace import Namespace, Result
from .waiting import TIMEOUT, log, wait_until

# Values that shorten the delays in a rollout without skipping any of its steps.
FAST: Json = {
    "minReadySeconds": 1,
    "preStopSleepSeconds": 2,
    "drainGraceSeconds": 5,
    "startupProbe": {"periodSeconds": 1},
    "readinessProbe": {"periodSeconds": 1, "timeoutSeconds": 10, "failureThreshold": 3},
}
OPERATOR_ROLE = """
[[roles]]
name = "operators"
members = ["token:operator"]
allow = [
    { may = ["read", "watch", "administer"], namespaces = ["*"], groups = ["*"] },
    { may = ["invoke"], namespaces = ["*"], groups = ["*"], actions = ["*"] },
    { may = ["attach"], namespaces = ["*"], groups = ["*"], devices = ["*"] },
]
"""
DEVICE_GROUP = "scenario"


def merged(base: Json, overrides: Json) -> Json:
    """Merges values recursively, as Helm does."""
    result = dict(base)
    for key, value in overrides.items():
        both_maps = isinstance(value, dict) and isinstance(base.get(key), dict)
        result[key] = merged(base[key], value) if both_maps else value
    return result


class Release:
    """A Helm release in a test namespace.

    `self.values` applies to every install and upgrade. Values passed to `install` or `upgrade`
    apply only to that call.
    """

    def __init__(self, namespace: Namespace, name: str = "rollcall", fullname: str | None = None) -> None:
        self.namespace, self.name = namespace, name
        # The name of the voters' StatefulSet, and the prefix of all other objects.
        self.fullname = fullname or (name if "rollcall" in name else f"{name}-rollcall")
        self.values: Json = FAST | {"insecure": True}
        self._device_numbers = itertools.count()

    def configure(self, values: Json) -> None:
        """Merges `values` into `self.values`."""
        self.values = merged(self.values, values)

    def secure(self, *, token: bool = True) -> None:
        """Configures TLS through cert-manager, and access rules.

        If `token` is false, the pods get no credentials.
        """
        rules = self.namespace.run("rollcall", "token", "make", "operator", "--out", "token").stdout
        (self.namespace.directory / "access.toml").write_text(rules + OPERATOR_ROLE)
        self.namespace.kubectl("create", "secret", "generic", "rollcall-rules", "--from-file=access.toml")
        self.namespace.kubectl("create", "secret", "generic", "rollcall-operator", "--from-file=token")
        access = {"secretName": "rollcall-rules", "tokenSecretName": "rollcall-operator" if token else ""}
        issuer = {"name": "test", "kind": "ClusterIssuer"}
        tls = {"certManager": {"enabled": True, "issuerRef": issuer}}
        self.configure({"insecure": False, "access": access, "tls": tls})

    def values_file(self, values: Json | None = None) -> Path:
        """Writes `self.values`, overridden by `values`, to a file and returns its path."""
        file = self.namespace.directory / f"{self.name}-values.json"
        file.write_text(json.dumps(merged(self.values, values or {})))
        if values:
            log(f"values: {json.dumps(values)}")
        return file

    def install(self, values: Json | None = None, *flags: str, chart: Path = CHART, check: bool = True) -> Result:
        """Runs `helm install`.

        Like `upgrade` and `rollback`, this does not wait for the pods by default. Use
        `wait_settled` for that.
        """
        return self._helm("install", str(chart), f"--values={self.values_file(values)}", *flags, check=check)

    def upgrade(self, values: Json | None = None, *flags: str, chart: Path = CHART, check: bool = True) -> Result:
        """Runs `helm upgrade`."""
        return self._helm("upgrade", str(chart), f"--values={self.values_file(values)}", *flags, check=check)

    def rollback(self, revision: int, *flags: str, check: bool = True) -> Result:
        """Runs `helm rollback`."""
        return self._helm("rollback", str(revision), *flags, check=check)

    def uninstall(self, *flags: str) -> Result:
        """Runs `helm uninstall`."""
        return self._helm("uninstall", *flags, check=True)

    def test(self, *flags: str, check: bool = True) -> Result:
        """Runs `helm test`."""
        return self._helm("test", *flags, check=check)

    def history(self) -> list[str]:
        """Returns the status of each revision, oldest first."""
        return [one["status"] for one in self.namespace.helm("history", self.name, "--output=json").json()]

    def follow_guide(self, containing: str) -> Result:
        """Runs the code block of the operations guide that contains the string `containing`.

        The placeholder `helm upgrade …` is replaced by an upgrade of this release with
        `self.values`.
        """
        upgrade = shlex.join(["helm", "upgrade", self.name, str(CHART), f"--values={self.values_file()}"])
        block = code_block(OPERATIONS_GUIDE, containing).replace("helm upgrade …", upgrade)
        return self.namespace.shell(code_block(OPERATIONS_GUIDE, "rc() {") + block)

    def _helm(self, command: str, *arguments: str, check: bool) -> Result:
        # A later --timeout among the arguments overrides this one.
        return self.namespace.helm(command, f"--timeout={TIMEOUT}s", self.name, *arguments, check=check)

    def pod(self, pod: int | str) -> str:
        """Returns the name of a pod, given its suffix: an ordinal, or a string such as `learner-0`."""
        return f"{self.fullname}-{pod}"

    def pod_uids(self) -> dict[str, str]:
        """Returns the UID of each node's pod, keyed by pod name.

        Compare two results to see which pods were replaced.
        """
        names = (self.fullname, f"{self.fullname}-learner")
        pods = [pod["metadata"] for pod in self.namespace.items("pods")]
        return {pod["name"]: pod["uid"] for pod in pods if pod.get("generateName", "").removesuffix("-") in names}

    def is_ready(self, pod: int | str) -> bool:
        """Returns whether a pod exists, is ready, and is not terminating."""
        found = self.namespace.get("pods", self.pod(pod))
        return found is not None and _is_available(found)

    def is_settled(self) -> bool:
        """Returns whether each StatefulSet has its desired number of pods, all up to date and ready."""
        names = (self.fullname, f"{self.fullname}-learner")
        sets = [one for one in self.namespace.items("statefulsets") if one["metadata"]["name"] in names]
        pods = self.namespace.items("pods")
        return bool(sets) and all(_is_rolled_out(one, pods) for one in sets)

    def wait_settled(self, timeout: float = TIMEOUT) -> None:
        """Waits until `is_settled` returns true."""
        wait_until(self.is_settled, "all pods are up to date and ready", timeout=timeout)

    def rollcall(self, *arguments: str, pod: int | str = 0, check: bool = True) -> Result:
        """Runs the CLI inside a node's pod, using that pod's credentials."""
        command = ["exec", self.pod(pod), "--container=rollcall", "--", "rollcall", *arguments]
        return self.namespace.kubectl(*command, check=check)

    def client(self, *arguments: str, check: bool = True, quiet: bool = False) -> Result:
        """Runs the CLI outside the pods against the API Service, using the token that `secure` created, if any."""
        namespace, flags = self.namespace, []
        if tls := namespace.get("secrets", f"{self.fullname}-tls"):
            ca = namespace.directory / f"ca-{tls['metadata']['uid']}.crt"
            if not ca.exists():
                ca.write_bytes(namespace.secret(f"{self.fullname}-tls", "ca.crt"))
            flags = [f"--ca={ca}", *(["--token-file=token"] if (namespace.directory / "token").exists() else [])]
        address = f"{'https' if tls else 'http'}://{self.fullname}-api.{namespace.name}.svc.{namespace.cluster.domain}"
        return namespace.run("rollcall", *arguments, f"--addr={address}:7400", *flags, check=check, quiet=quiet)

    def query(self, *arguments: str) -> Json:
        """Runs a read-only CLI command and returns its JSON output.

        Retries until the command succeeds, because the Service's endpoints may lag behind the pods.
        """

        def answer() -> Json | None:
            result = self.client(*arguments, "--output=json", check=False, quiet=True)
            return result.json() if result.code == 0 else None

        return answer() or wait_until(answer, f"`rollcall {' '.join(arguments)}` succeeds")

    def status(self) -> Json:
        """Returns the output of `rollcall cluster status`."""
        return self.query("cluster", "status")

    def nodes(self) -> dict[str, Json]:
        """Returns the output of `rollcall nodes list`, keyed by node name."""
        return {node["name"]: node for node in self.query("nodes", "list")["nodes"]}

    def wait_voters(self, count: int) -> None:
        """Waits until the cluster has exactly `count` voters."""
        wait_until(lambda: self.status()["voters"] == count, f"the cluster has {count} voters")

    def try_write(self) -> tuple[str, Result]:
        """Makes one attempt to register a new device, and returns the device ID and the command's result."""
        device = f"device-{next(self._device_numbers)}"
        return device, self.client("devices", "create", device, f"--group={DEVICE_GROUP}", check=False, quiet=True)

    def write(self) -> str:
        """Registers a new device, retrying until a write succeeds, and returns the device ID."""

        def attempt() -> str | None:
            device, result = self.try_write()
            if result.code != 0:
                log(f"write failed: {result.stderr.strip()}")
            return device if result.code == 0 else None

        return wait_until(attempt, "a write succeeds")

    def devices(self) -> set[str]:
        """Returns the IDs of the devices that `write` and `Writer` have registered."""
        return {one["device_id"] for one in self.query("devices", "list", f"--group={DEVICE_GROUP}")["devices"]}

    def metrics_page(self, pod: int | str = 0) -> str:
        """Returns the body of a node's `/metrics` response."""
        found = self.namespace.require("pods", self.pod(pod))
        node = next(one for one in found["spec"]["containers"] if one["name"] == "rollcall")
        scheme = node["readinessProbe"]["httpGet"]["scheme"].lower()
        return http.fetch(f"{scheme}://{bracketed(found['status']['podIP'])}:7403/metrics")

    def metrics(self, pod: int | str = 0) -> dict[str, float]:
        """Returns a node's metric samples, keyed by `name` or `name{label="value"}`."""
        samples = (line.rpartition(" ") for line in self.metrics_page(pod).splitlines() if line and line[0] != "#")
        return {series: float(value) for series, _, value in samples}


def _is_available(pod: Json) -> bool:
    ready = any(one["type"] == "Ready" and one["status"] == "True" for one in pod["status"].get("conditions", []))
    return ready and "deletionTimestamp" not in pod["metadata"]


def _is_rolled_out(stateful_set: Json, pods: list[Json]) -> bool:
    metadata, status = stateful_set["metadata"], stateful_set["status"]
    own = [pod for pod in pods if pod["metadata"].get("generateName") == f"{metadata['name']}-"]
    return (
        status.get("observedGeneration") == metadata["generation"]
        and len(own) == stateful_set["spec"]["replicas"] == status.get("readyReplicas", 0)
        and all(pod["metadata"]["labels"]["controller-revision-hash"] == status["updateRevision"] for pod in own)
        and all(map(_is_available, own))
    )
