"""Checks, without a cluster, that each values file in ci/ renders valid and consistent objects.

Files named bad-* must be rejected instead.

usage: chart.py CUSTOM_OBJECTS_FILE   (writes the custom resources to that file, for crds.mjs)
"""

import json
import pathlib
import re
import shutil
import sys
import tempfile

import helm_python as helm
import kubernetes_validate
import yaml

import design
from rendering import (
    CHART, METADATA, ROOT, TRIAL, Report, containers, nodes_and_tasks, of_kind, pod_specs, render, selected, value_sets,
)

KUBERNETES = ["1.30", "1.33", "1.37"]
report = Report()


def lint():
    """Runs `helm lint`, ignoring informational messages such as the missing icon."""
    for message in helm.lint(str(CHART), TRIAL, strict=True)["messages"]:
        report.demand(message["severity"] < 2, f"lint: {message['path']}: {message['error']}")


def valid(name, objects, custom):
    """Validates each object against several Kubernetes versions, and adds those without a schema to `custom`."""
    first_line = (CHART / "ci" / f"{name}.yaml").read_text().splitlines()[0] if name != "trial" else ""
    since = re.search(r"Kubernetes: ([\d.]+)", first_line)
    versions = [version for version in KUBERNETES if not since or version >= since[1]]
    for one in objects:
        for version in versions:
            try:
                kubernetes_validate.validate(one, version, strict=True)
            except kubernetes_validate.ValidationError as error:
                where = ".".join(map(str, error.path))
                report.demand(False, f"{name}: {one['kind']} for Kubernetes {version}: {where}: {error.message}")
            except kubernetes_validate.SchemaNotFoundError:
                custom.append({"set": name, "object": one})
                break


def distinct(name, objects):
    """Checks that every object has a unique kind and name, and is in the release's namespace.

    Only monitoring resources may be in another one, where their name must identify the release.
    """
    ids = [(one["kind"], one["metadata"]["name"]) for one in objects]
    report.demand(len(ids) == len(set(ids)), f"{name}: duplicate object: {ids}")
    for one in objects:
        metadata = one["metadata"]
        may_move = metadata.get("labels", {}).get("app.kubernetes.io/component") == "metrics" and metadata["name"].endswith("-ns")
        report.demand(metadata.get("namespace") == "ns" or may_move, f"{name}: {one['kind']} is not in the release's namespace")


def restricted(name, objects):
    """Checks that pods meet the `restricted` Pod Security Standard.

    Pods must also automount no ServiceAccount token, and the chart's own containers must have a
    read-only root file system.
    """
    for pod, _, spec in pod_specs(objects):
        where, security = f"{name}: pod {pod}", spec.get("securityContext", {})
        report.demand(security.get("runAsNonRoot") is True, f"{where} may run as root")
        report.demand(security.get("runAsUser", 0) > 0, f"{where} has no numeric user")
        profile = security.get("seccompProfile", {}).get("type")
        report.demand(profile == "RuntimeDefault", f"{where} has no seccomp profile")
        report.demand(spec.get("automountServiceAccountToken") is False, f"{where} mounts a ServiceAccount token")
        report.demand(not any(spec.get(key) for key in ("hostNetwork", "hostPID", "hostIPC")), f"{where} uses a host namespace")
        report.demand(not any("hostPath" in volume for volume in spec.get("volumes", [])), f"{where} mounts a hostPath volume")
        for container in containers(spec):
            own, who = container.get("securityContext", {}), f"{where}, container {container['name']}"
            report.demand(own.get("allowPrivilegeEscalation") is False, f"{who} may gain privileges")
            report.demand(own.get("capabilities", {}).get("drop") == ["ALL"], f"{who} keeps capabilities")
            ours = container["name"] in ("rollcall", "device", "call", "check")
            report.demand(not ours or own.get("readOnlyRootFilesystem") is True, f"{who} has a writable root file system")


def fits(name, objects):
    """Checks that the objects are consistent with each other.

    Selectors must match pods, target ports must exist, and each `$(NAME)` must refer to an earlier
    variable. Termination grace periods must leave a node enough time to drain.
    """
    nodes, tasks = nodes_and_tasks(objects)
    for service in of_kind(objects, "Service"):
        spec, where = service["spec"], f"{name}: Service {service['metadata']['name']}"
        # Ignore the pod name label. Kubernetes adds it at run time, so the template does not have
        # it.
        selector = {key: value for key, value in spec["selector"].items() if not key.startswith("statefulset.")}
        report.demand(all(selected(labels, selector) for labels, _ in nodes), f"{where} does not select all nodes")
        report.demand(not any(selected(labels, selector) for labels, _ in tasks), f"{where} selects a Job's pod")
        ports = {port["name"] for _, pod in nodes for port in pod["containers"][0]["ports"]}
        report.demand(all(port["targetPort"] in ports for port in spec["ports"]), f"{where} targets a port that no container declares")
    for budget in of_kind(objects, "PodDisruptionBudget"):
        matched = [1 for labels, _ in nodes if selected(labels, budget["spec"]["selector"]["matchLabels"])]
        report.demand(len(matched) == 1, f"{name}: a PodDisruptionBudget selects {len(matched)} StatefulSets")
    scaled = [one["metadata"]["name"] for one in of_kind(objects, "StatefulSet") if "replicas" not in one["spec"]]
    for one in of_kind(objects, "HorizontalPodAutoscaler"):
        target = one["spec"]["scaleTargetRef"]["name"]
        report.demand(target in scaled, f"{name}: an autoscaler targets {target} instead of one of {scaled}")
    for one in of_kind(objects, "StatefulSet"):
        spec, where = one["spec"], f"{name}: StatefulSet {one['metadata']['name']}"
        fixed = spec["selector"]["matchLabels"]
        report.demand(selected(spec["template"]["metadata"]["labels"], fixed), f"{where} does not select its pods")
        for claim in spec.get("volumeClaimTemplates", []):
            labels = claim["metadata"]["labels"]
            report.demand(labels == fixed, f"{where}: claim labels are immutable, but these may change: {labels}")
        pod = spec["template"]["spec"]
        hook = pod["containers"][0].get("lifecycle", {}).get("preStop", {})
        waits = re.findall(r"^(\d+)s$", "\n".join(hook.get("exec", {}).get("command", [])), re.MULTILINE)
        stop = hook.get("sleep", {}).get("seconds", 0) + sum(map(int, waits))
        config = spec["template"]["metadata"]["annotations"]["rollcall/config"]
        grace = int(re.search(r'drain_grace = "(\d+)s"', config)[1])
        report.demand(pod["terminationGracePeriodSeconds"] >= stop + grace + 5, f"{where} has a grace period that is too short for a drain")
        for probe in ("startupProbe", "livenessProbe"):
            probe_grace = pod["containers"][0][probe].get("terminationGracePeriodSeconds", pod["terminationGracePeriodSeconds"])
            report.demand(grace + 5 <= probe_grace <= grace + 15, f"{where}: a pod that fails its {probe} is killed after {probe_grace} s")
        known = set()
        for variable in pod["containers"][0]["env"]:
            for used in re.findall(r"\$\((\w+)\)", variable.get("value", "")):
                report.demand(used in known, f"{where}: {variable['name']} uses {used}, which is not defined before it")
            report.demand(variable["name"] not in known, f"{where}: {variable['name']} is defined twice")
            known.add(variable["name"])


def from_the_first_release():
    """Checks `helm upgrade --reuse-values` from the first release.

    The chart must render with that release's values, and must not change an immutable StatefulSet
    field.
    """
    with tempfile.TemporaryDirectory(prefix="rollcall-released-") as folder:
        released = pathlib.Path(folder) / "rollcall"
        shutil.copytree(CHART, released)
        shutil.copy(pathlib.Path(__file__).parent / "released-values.yaml", released / "values.yaml")
        values = TRIAL | {"learners": {"replicas": 1}, "monitoring": {"rules": {"enabled": True}}}
        objects = render(values, folder=released, upgrade=True)[0]
    defaults = yaml.safe_load((CHART / "values.yaml").read_text())["jobs"]["resources"]
    for name, _, spec in pod_specs(of_kind(objects, "Job", "Pod")):
        found = [one.get("resources") for one in containers(spec)]
        report.demand(all(one == defaults for one in found), f"with the first release's values, {name} has non-default resources: {found}")
    sets = of_kind(objects, "StatefulSet")
    for one, (name, component) in zip(sets, (("rel-rollcall", "node"), ("rel-rollcall-learner", "learner")), strict=True):
        labels = {"app.kubernetes.io/name": "rollcall", "app.kubernetes.io/instance": "rel", "app.kubernetes.io/component": component}
        claim = {
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data", "labels": labels},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "8Gi"}}},
        }
        fixed = {
            "serviceName": "rel-rollcall-peers", "podManagementPolicy": "Parallel", "selector": {"matchLabels": labels},
            "volumeClaimTemplates": [claim],
        }
        found = {key: one["spec"].get(key) for key in fixed}
        report.demand((one["metadata"]["name"], found) == (name, fixed), f"the upgrade changes an immutable StatefulSet field: {found}")


def in_parent(values, *wanted):
    """Renders a parent chart that has one dependency on this chart for each entry of `wanted`."""
    with tempfile.TemporaryDirectory(prefix="rollcall-parent-") as folder:
        parent = pathlib.Path(folder)
        shutil.copytree(CHART, parent / "charts" / "rollcall")
        dependencies = [{"name": "rollcall", "version": METADATA["version"]} | one for one in wanted]
        chart = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies}
        (parent / "Chart.yaml").write_text(yaml.dump(chart))
        return render(values, folder=parent)[0]


def as_dependency():
    """Checks that the chart, when used as a dependency, honours its `condition` and the `global` values."""
    wanted = {"condition": "rollcall.enabled"}
    everywhere = {"imageRegistry": "mirror.example.com", "imagePullSecrets": ["mirror"], "storageClass": "fast", "other": 1}
    learners = {"replicas": 1, "persistence": {"storageClassName": "own"}}
    values = {"global": everywhere, "rollcall": TRIAL | {"enabled": True, "image": {"pullSecrets": ["own"]}, "learners": learners}}
    sets = [one["spec"] for one in of_kind(in_parent(values, wanted), "StatefulSet")]
    pod = sets[0]["template"]["spec"]
    found = {
        "image": pod["containers"][0]["image"],
        "secrets": [secret["name"] for secret in pod["imagePullSecrets"]],
        "classes": [one["volumeClaimTemplates"][0]["spec"]["storageClassName"] for one in sets],
    }
    image = f"mirror.example.com/rollcall:{METADATA['appVersion']}"
    expected = {"image": image, "secrets": ["mirror", "own"], "classes": ["fast", "own"]}
    report.demand(found == expected, f"as a dependency: {found}")
    values["rollcall"]["enabled"] = False
    report.demand(in_parent(values, wanted) == [], "a disabled dependency renders objects")


def twice_in_one_release():
    """Checks that two aliases of the chart in one release have Services that select only their own pods."""
    values = {"rollcall": TRIAL, "rollcall-eu": TRIAL | {"selectorName": "rollcall-eu"}}
    objects = in_parent(values, {}, {"alias": "rollcall-eu"})
    pods = list(pod_specs(objects))
    for service in of_kind(objects, "Service"):
        name, selector = service["metadata"]["name"], service["spec"]["selector"]
        found = [pod for pod, labels, _ in pods if selected(labels, selector)]
        expected = ["rel-rollcall-eu" if name.startswith("rel-rollcall-eu-") else "rel-rollcall"]
        report.demand(found == expected, f"two aliases in one release: Service {name} selects the pods of {found}")


def names_are_short_enough():
    """Checks that the longest release name that Helm allows still produces valid object names."""
    values = TRIAL | {"learners": {"replicas": 1}, "device": {"external": "perPod", "perPod": {"hostname": "{pod}"}}}
    for one in render(values, release="r" * 53)[0]:
        # A StatefulSet's pods get a label with its name, a hyphen and a ten-character revision
        # hash. That label must fit in 63 characters.
        limit = 52 if one["kind"] == "StatefulSet" else 63
        name = one["metadata"]["name"]
        report.demand(len(name) <= limit, f"{one['kind']} {name}: the name has {len(name)} characters")


def versions_agree():
    """Checks that the chart's `appVersion` matches the Cargo workspace's version."""
    workspace = re.search(r'\[workspace.package\]\nversion = "(.*)"', (ROOT / "Cargo.toml").read_text())[1]
    report.demand(METADATA["appVersion"] == workspace, f"appVersion is {METADATA['appVersion']}, but Cargo.toml has {workspace}")


def refused(name, error):
    """Checks that a rejected values file failed with exactly the errors listed in its `# refused:` comments."""
    if not report.demand(name.startswith("bad-"), f"{name}: {error}"):
        return
    by_schema = [line for line in re.findall(r"^ *- (at .*)$", error, re.MULTILINE) if not line.endswith("'allOf' failed")]
    reasons = by_schema or [error.split("): ", 1)[-1]]
    expected = re.findall(r"^# refused: (.+)$", (CHART / "ci" / f"{name}.yaml").read_text(), re.MULTILINE)
    if report.demand(reasons == expected, f"{name}.yaml expects the errors {expected}, but got {reasons}"):
        print(f"refused {name}: {expected[0]}")


def main():
    lint()
    custom = []
    for name, values in value_sets():
        try:
            objects, notes = render(values)
        except helm.HelmError as error:
            refused(name, str(error).strip())
            continue
        except yaml.YAMLError as error:
            report.demand(False, f"{name}: {error}")
            continue
        if not report.demand(not name.startswith("bad-"), f"{name} was accepted"):
            continue
        for check in (distinct, restricted, fits):
            check(name, objects)
        for problem in design.problems(objects, values):
            report.demand(False, f"{name}: {problem}")
        valid(name, objects, custom)
        upgraded, upgrade_notes = render(values, upgrade=True)
        report.demand(upgraded == objects, f"{name}: an upgrade renders different objects")
        is_manual = values.get("updateStrategy") == "OnDelete"
        mentions_restart = "kubectl -n ns delete pod" in upgrade_notes
        report.demand("Rollcall" in notes and mentions_restart == is_manual, f"{name}: NOTES.txt must mention manual pod restarts if and only if updateStrategy is OnDelete")
        rules = values.get("monitoring", {}).get("rules", {})
        lost = rules.get("enabled", False) and "runbookUrl" not in rules
        report.demand(("runbookUrl is not a URL" in notes) == lost, f"{name}: NOTES.txt must warn if and only if alerts are enabled without a runbookUrl")
        print(f"rendered {name}: {len(objects)} objects")
    for problem in design.defaults(render(TRIAL)[0]):
        report.demand(False, f"default values: {problem}")
    from_the_first_release()
    as_dependency()
    twice_in_one_release()
    names_are_short_enough()
    versions_agree()
    with open(sys.argv[1], "w") as file:
        json.dump(custom, file)
    report.exit("chart")


main()
