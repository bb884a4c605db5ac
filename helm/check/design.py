"""Invariants of the chart that no schema covers: startup, scheduling, network access and certificate names.

Each check yields a message for every violation.
"""

import re

from rendering import containers, covers, nodes_and_tasks, of_kind, pod_specs, selected, variables

# The labels of a pod outside the release.
UNRELATED_POD = {"app.kubernetes.io/name": "stranger"}


def problems(objects, values):
    """Runs the checks that apply to every set of values."""
    yield from start(objects)
    yield from network(objects, values.get("networkPolicy", {}))
    yield from task_egress(objects, values.get("networkPolicy", {}))
    yield from certificates(objects)
    yield from protocols(objects)
    yield from ingresses_and_routes(objects)
    yield from scheduling(objects, values)
    yield from tasks(objects, values)
    yield from hooks(objects)
    yield from monitors(objects, values.get("monitoring", {}))
    for one in of_kind(objects, "StatefulSet"):
        scaled = one["metadata"]["name"].endswith("-learner") and values.get("learners", {}).get("autoscaled", False)
        if ("replicas" in one["spec"]) == scaled:
            yield f"an upgrade of {one['metadata']['name']} {'overrides its autoscaler' if scaled else 'does not set its replicas'}"


def start(objects):
    """Checks that pods start in parallel, and that only the peers and metrics Services include unready nodes."""
    for one in of_kind(objects, "StatefulSet"):
        if one["spec"]["podManagementPolicy"] != "Parallel":
            yield f"the pods of {one['metadata']['name']} do not start in parallel"
    for service in of_kind(objects, "Service"):
        name, early = service["metadata"]["name"], service["spec"].get("publishNotReadyAddresses", False)
        if early != name.endswith(("-peers", "-metrics")):
            yield f"Service {name} {'includes' if early else 'omits'} nodes that are not ready"


def defaults(objects):
    """Checks that, by default, volumes are retained and the nodes are spread across hosts and zones."""
    for one in of_kind(objects, "StatefulSet"):
        spec, pod = one["spec"], one["spec"]["template"]["spec"]
        if set(spec["persistentVolumeClaimRetentionPolicy"].values()) != {"Retain"}:
            yield "the PersistentVolumeClaim retention policy is not Retain"
        apart = pod["affinity"]["podAntiAffinity"].get("requiredDuringSchedulingIgnoredDuringExecution", [])
        over = pod.get("topologySpreadConstraints", [])
        for kind, terms, key in (("host", apart, "kubernetes.io/hostname"), ("zone", over, "topology.kubernetes.io/zone")):
            labels = [term["labelSelector"]["matchLabels"] for term in terms if term["topologyKey"] == key]
            if not any(selected(spec["template"]["metadata"]["labels"], one) for one in labels):
                yield f"the nodes are not spread by {kind}"


def admitted(policy, port):
    """Returns the sources that `policy` allows to connect to `port`, or None if the port is open to all."""
    rules = [rule for rule in policy["spec"]["ingress"] if port in [one["port"] for one in rule["ports"]]]
    return None if any("from" not in rule for rule in rules) else [source for rule in rules for source in rule["from"]]


def network(objects, policy_values):
    """Checks the ingress rules of the NetworkPolicy against `policy_values`, the `networkPolicy` values.

    Each port must admit the release's pods that need it and the sources configured for it. A
    restricted port must not admit unrelated pods.
    """
    nodes, helpers = ([labels for labels, _ in pods] for pods in nodes_and_tasks(objects))
    others = policy_values.get("peersFrom", [])
    allowed = {
        "peer": ("peersFrom", nodes, others),
        "api": ("apiFrom", nodes + helpers, others),
        "device": ("deviceFrom", helpers, []),
        "http": ("metricsFrom", [], []),
    }
    for listener in ("mqtt", "sekiro"):
        if any(one["metadata"]["name"].endswith(f"-{listener}") for one in of_kind(objects, "Service")):
            allowed[listener] = (f"{listener}From", [], [])
    for policy in of_kind(objects, "NetworkPolicy"):
        if "Ingress" not in policy["spec"]["policyTypes"]:
            continue
        subject = policy["spec"]["podSelector"]["matchLabels"]
        if [labels for labels in nodes + helpers if selected(labels, subject)] != nodes:
            yield "the NetworkPolicy does not select exactly the nodes"
        for port, (key, own, nodes_elsewhere) in allowed.items():
            sources, named = admitted(policy, port), policy_values.get(key, [])
            if sources is None:
                if named or port == "peer":
                    yield f"the port {port} is open to all sources"
                continue
            named = named + nodes_elsewhere
            inside = [source["podSelector"]["matchLabels"] for source in sources if source not in named]
            if any(source not in sources for source in named):
                yield f"the sources in {key} cannot connect to the port {port}"
            if not all(any(selected(labels, selector) for selector in inside) for labels in own):
                yield f"a pod of the release cannot connect to the port {port}"
            if any(selected(UNRELATED_POD, selector) for selector in inside):
                yield f"unrelated pods can connect to the port {port}"


def task_egress(objects, values):
    """Checks the egress rules of Job and test pods.

    With `egress.enabled`, a NetworkPolicy must let them reach the API and DNS. Otherwise no policy
    may restrict them.
    """
    expected = values.get("enabled", False) and values.get("egress", {}).get("enabled", False)
    policies = [one["spec"] for one in of_kind(objects, "NetworkPolicy") if not hook_events(one)]
    for name, labels, _ in pod_specs(of_kind(objects, "Job", "CronJob", "Pod")):
        rules = [rule for one in policies if selected(labels, one["podSelector"]["matchLabels"]) for rule in one["egress"]]
        ports = {port["port"] for rule in rules for port in rule.get("ports", [])}
        if not ({7400, 53} <= ports if expected else not rules):
            yield f"{name} has unexpected egress rules: {rules}"


def certificates(objects):
    """Checks that each host name given to clients is in the cert-manager certificate of the matching listener."""
    names = {one["spec"]["secretName"]: one["spec"].get("dnsNames", []) for one in of_kind(objects, "Certificate")}
    if not names:
        return
    addresses = {("an argument", word) for _, _, spec in pod_specs(objects) for one in containers(spec) for word in one["args"]}
    for one in of_kind(objects, "StatefulSet"):
        pod = one["spec"]["template"]["spec"]
        secrets = {volume["name"]: volume["secret"]["secretName"] for volume in pod["volumes"] if "secret" in volume}
        for at in range(one["spec"].get("replicas", 1)):
            addresses |= set(variables(pod["containers"][0], f"{one['metadata']['name']}-{at}").items())
    for name, text in addresses:
        shown = names[secrets["peer-tls" if "PEER" in name else "tls"]]
        for host in re.findall(r"(?:https://|^)([a-z0-9.-]+):[0-9]+$", text):
            if not covers(shown, host):
                yield f"{name} uses {host}, which is not in the certificate"


def protocols(objects):
    """Checks that Services, Ingresses and routes declare the protocol that the nodes use, with or without TLS."""
    probe = of_kind(objects, "StatefulSet")[0]["spec"]["template"]["spec"]["containers"][0]["livenessProbe"]
    tls = probe["httpGet"]["scheme"] == "HTTPS"
    config = of_kind(objects, "StatefulSet")[0]["spec"]["template"]["metadata"]["annotations"]["rollcall/config"]
    expected = {"grpc": None if tls else "kubernetes.io/h2c", "websocket": "kubernetes.io/wss" if tls else "kubernetes.io/ws"}
    for service in of_kind(objects, "Service"):
        name = service["metadata"]["name"]
        for port in service["spec"]["ports"]:
            if not name.endswith("-headless") and port.get("appProtocol") != expected.get(port["name"]):
                yield f"Service {name} declares {port['name']} as {port.get('appProtocol')}"
        if not tls and name.endswith(("-api", "-device")) and f'"http://{name}:*"' not in config:
            yield f"allowed_origins lacks http://{name}"
    for ingress in of_kind(objects, "Ingress"):
        name, annotations = ingress["metadata"]["name"], ingress["metadata"]["annotations"]
        protocol = annotations["nginx.ingress.kubernetes.io/backend-protocol"]
        if protocol != ("HTTP" if name.endswith("-websocket") else "GRPC") + ("S" if tls else ""):
            yield f"Ingress {name} uses the backend protocol {protocol}"
    hosts = [rule["host"] for one in of_kind(objects, "Ingress") for rule in one["spec"]["rules"]
             if not one["metadata"]["name"].endswith("-device")]
    hosts += [host for one in of_kind(objects, "HTTPRoute") for host in one["spec"].get("hostnames", [])]
    for host in hosts:
        if not tls and f'"http://{host}:*"' not in config:
            yield f"nodes refuse HTTP/1.1 requests for the host {host}"
    secured = {target["name"] for one in of_kind(objects, "BackendTLSPolicy") for target in one["spec"]["targetRefs"]}
    for route in of_kind(objects, "GRPCRoute", "HTTPRoute"):
        behind = {backend["name"] for rule in route["spec"]["rules"] for backend in rule["backendRefs"]}
        if (behind <= secured) != tls:
            yield f"{route['kind']} {route['metadata']['name']}: its BackendTLSPolicies do not match the nodes' TLS setting"


def ingresses_and_routes(objects):
    """Checks that every Ingress and route targets an existing port, and allows long-lived calls and connections."""
    ports = {(one["metadata"]["name"], port[key]) for one in of_kind(objects, "Service")
             for port in one["spec"]["ports"] for key in ("name", "port")}
    for ingress in of_kind(objects, "Ingress"):
        name, annotations = ingress["metadata"]["name"], ingress["metadata"]["annotations"]
        if any(int(annotations[f"nginx.ingress.kubernetes.io/proxy-{side}-timeout"]) < 3600 for side in ("read", "send")):
            yield f"Ingress {name} closes idle connections"
        sizes = [annotations[f"nginx.ingress.kubernetes.io/proxy-{size}-size"] for size in ("buffer", "busy-buffers")]
        if sizes != ["16k", "16k"] or annotations["nginx.ingress.kubernetes.io/proxy-buffering"] != "off":
            yield f"Ingress {name} buffers streams, or its buffers are too small for reply metadata"
        for rule in ingress["spec"]["rules"]:
            for path in rule["http"]["paths"]:
                service = path["backend"]["service"]
                if (service["name"], service["port"]["name"]) not in ports:
                    yield f"Ingress {name} targets a missing port: {service}"
    for route in of_kind(objects, "GRPCRoute", "HTTPRoute"):
        for rule in route["spec"]["rules"]:
            if any((backend["name"], backend["port"]) not in ports for backend in rule["backendRefs"]):
                yield f"{route['kind']} {route['metadata']['name']} targets a missing port: {rule['backendRefs']}"
            # Many Gateways default to a 15 s timeout, so it must be disabled. GRPCRoute has no such
            # field.
            if route["kind"] == "HTTPRoute" and rule["timeouts"] != {"request": "0s"}:
                yield f"HTTPRoute {route['metadata']['name']} has a request timeout"


def scheduling(objects, values):
    """Checks that every pod has the configured scheduling constraints.

    Without them, a Job could stay pending in a cluster whose Kubernetes nodes are all tainted.
    """
    for name, _, spec in pod_specs(objects):
        own = values.get("learners", {}) if name.endswith("-learner") else {}
        for key in ("nodeSelector", "tolerations"):
            if spec.get(key) != (own.get(key) or values.get(key)):
                yield f"pod {name} does not have the configured {key}"
    jobs = values.get("jobs", {})
    node_affinity = of_kind(objects, "StatefulSet")[0]["spec"]["template"]["spec"].get("affinity", {}).get("nodeAffinity")
    expected = {
        "affinity": jobs.get("affinity") or (node_affinity and {"nodeAffinity": node_affinity}),
        "priorityClassName": jobs.get("priorityClassName") or values.get("priorityClassName"),
    }
    for name, _, spec in pod_specs(of_kind(objects, "Job", "CronJob", "Pod")):
        for key, value in expected.items():
            if spec.get(key) != value:
                yield f"pod {name} has {key} {spec.get(key)}, not {value}"


def tasks(objects, values):
    """Checks that Jobs and test pods can run under a ResourceQuota, and before the ServiceAccount is created."""
    account = values.get("serviceAccount", {})
    existing = None if account.get("create", True) else account.get("name")
    for name, _, spec in pod_specs(of_kind(objects, "Job", "CronJob", "Pod")):
        if spec.get("serviceAccountName") != existing:
            yield f"{name} runs as {spec.get('serviceAccountName')}, but the ServiceAccount available to hooks is {existing}"
        for one in containers(spec):
            resources = one.get("resources", {})
            if any(set(resources.get(kind, {})) < {"cpu", "memory"} for kind in ("requests", "limits")):
                yield f"{name}, {one['name']}: a quota would reject these resources: {resources}"


def monitors(objects, values):
    """Checks that each value of a monitor reaches the field of the same name."""
    for one in of_kind(objects, "ServiceMonitor", "PodMonitor"):
        kind, spec = one["kind"], one["spec"]
        (endpoint,) = spec.get("endpoints") or spec["podMetricsEndpoints"]
        fields = one["metadata"] | spec | endpoint | {"enabled": True, "relabelings": endpoint["relabelings"][:-3]}
        for key, value in values[kind[0].lower() + kind[1:]].items():
            if not (selected(fields[key], value) if key == "labels" else fields.get(key) == value):
                yield f"the {kind} has {key} {fields.get(key)}, not {value}"


def hook_events(one):
    """Returns the Helm events that trigger the hook object `one`, or an empty set if it is not a hook."""
    events = one["metadata"].get("annotations", {}).get("helm.sh/hook")
    return set(events.split(",")) if events else set()


def hooks(objects):
    """Checks that there are no rollback or uninstall hooks.

    If the pod of such a hook could not run, the Helm release would be stuck in a pending state.
    """
    for one in objects:
        for event in hook_events(one) - {"post-install", "pre-upgrade", "post-upgrade", "test"}:
            yield f"{one['kind']} {one['metadata']['name']} is a {event} hook"
