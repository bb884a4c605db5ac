"""Simulates kube-proxy and a CNI plugin.

Every pod is connected to the cluster's network namespace by a veth pair. That namespace routes
between the pods and has no external route. One nftables table implements Services and
NetworkPolicies. Traffic that originates in the cluster's namespace is exempt from policies, like a
real machine's traffic to its pods.
"""

import asyncio
import itertools
from collections.abc import Iterator
from pathlib import Path

from . import commands, network_policy
from .api import Cache, reconcile_forever
from .config import Config, Json
from .network_policy import Endpoint
from .sandbox import Sandbox


class Network:
    """Connects pods to the network, and keeps the nftables table up to date."""

    def __init__(self, config: Config, cache: Cache) -> None:
        self._config, self._cache = config, cache
        self._family, self._no_dad = ("ip6", " nodad") if config.ipv6 else ("ip", "")
        self._numbers = itertools.count(1)
        self._pods: dict[str, Json] = {}
        self._table = ""
        self._lock = asyncio.Lock()

    async def configure_host(self) -> None:
        """Sets up the cluster's own network namespace."""
        ipv6 = {"ipv6/conf/all/forwarding": "1", "ipv6/conf/default/accept_dad": "0"}
        ipv4 = {"ipv4/ip_forward": "1", "ipv4/conf/all/rp_filter": "0", "ipv4/conf/default/rp_filter": "0"}
        for name, value in (ipv6 if self._config.ipv6 else ipv4).items():
            Path("/proc/sys/net", name).write_text(value)
        script = [
            "link set lo up",
            "link add services type bridge",
            "link set services up",
            f"address add {self._config.gateway} dev services{self._no_dad}",
            f"route add {self._config.service_range} dev services",
        ]
        await commands.run("ip", "-batch", "-", stdin="\n".join(script))

    async def attach(self, pod: Json, sandbox: Sandbox) -> str:
        """Connects a pod to the network, and returns its IP address once its NetworkPolicies are enforced."""
        number = next(self._numbers)
        address, gateway, link = self._config.pod_address(number), self._config.gateway, f"pod{number}"
        outside = [
            f"link add {link} type veth peer name eth0 netns {sandbox.pid}",
            f"address add {gateway} dev {link}{self._no_dad}",
            f"link set {link} up",
            f"route add {address} dev {link} src {gateway}",
        ]
        inside = [
            "link set lo up",
            f"address add {address} dev eth0{self._no_dad}",
            "link set eth0 up",
            f"route add {gateway} dev eth0",
            f"route add default via {gateway}",
        ]
        await commands.run("ip", "-batch", "-", stdin="\n".join(outside))
        await commands.run(*sandbox.enter, "ip", "-batch", "-", stdin="\n".join(inside))
        self._pods[address] = pod
        await asyncio.shield(self._reconcile())
        return address

    def detach(self, address: str) -> None:
        """Stops tracking a pod. The kernel removes its veth pair when its sandbox is closed."""
        self._pods.pop(address, None)

    async def run(self) -> None:
        """Reconciles forever."""
        cache = self._cache
        await reconcile_forever(
            self._reconcile, cache.services, cache.endpoint_slices, cache.network_policies, cache.namespaces
        )

    async def _reconcile(self) -> None:
        async with self._lock:
            if (table := self._render()) != self._table:
                await commands.run("nft", "--file", "-", stdin=table)
                self._table = table

    def _render(self) -> str:
        family, endpoints = self._family, list(self._endpoints())
        translations, rejections, hairpins = [], [], set()
        for match, backends in self._service_ports():
            if backends:
                targets = ", ".join(f"{index} : {address} . {port}" for index, (address, port) in enumerate(backends))
                translations.append(f"{match} dnat to numgen random mod {len(backends)} map {{ {targets} }}")
                hairpins |= {f"{family} saddr {ip} {family} daddr {ip} masquerade" for ip, _ in backends}
            else:
                rejections.append(f"{match} reject with tcp reset")
        egress = network_policy.rules(self._cache.network_policies, endpoints, "Egress", family)
        ingress = network_policy.rules(self._cache.network_policies, endpoints, "Ingress", family)
        chains = {
            "services": ("nat hook prerouting priority -100", translations),
            "host_services": ("nat hook output priority -100", translations),
            "hairpins": ("nat hook postrouting priority 100", sorted(hairpins)),
            "no_backends": ("filter hook forward priority -2", rejections),
            "host_no_backends": ("filter hook output priority 0", rejections),
            "egress_policies": ("filter hook forward priority -1", egress),
            "dns_egress_policies": ("filter hook input priority 0", egress),
            "ingress_policies": ("filter hook forward priority 0", ingress),
        }
        # nft applies the file as one transaction, so the flush never leaves the network without
        # rules.
        lines = ["flush ruleset", f"table {family} cluster {{"]
        for name, (hook, rules) in chains.items():
            lines += [f"chain {name} {{", f"type {hook};", *rules, "}"]
        return "\n".join([*lines, "}\n"])

    def _endpoints(self) -> Iterator[Endpoint]:
        def labels_of(namespace: str) -> dict[str, str]:
            found = self._cache.namespaces.get("", namespace)
            return dict(found["metadata"]["labels"]) if found else {}

        yield Endpoint(self._config.gateway, "kube-system", labels_of("kube-system"), {"k8s-app": "kube-dns"})
        for address, pod in self._pods.items():
            namespace, containers = pod["metadata"]["namespace"], pod["spec"]["containers"]
            ports = {port.get("name"): port["containerPort"] for one in containers for port in one.get("ports", [])}
            yield Endpoint(address, namespace, labels_of(namespace), pod["metadata"].get("labels", {}), ports)

    def _service_ports(self) -> Iterator[tuple[str, list[tuple[str, int]]]]:
        """Yields (nftables match, backends) for each port of each Service that has a cluster IP."""
        slices: dict[tuple[str, str], list[Json]] = {}
        for one in self._cache.endpoint_slices:
            service_name = one["metadata"].get("labels", {}).get("kubernetes.io/service-name")
            slices.setdefault((one["metadata"]["namespace"], service_name), []).append(one)
        for service in self._cache.services:
            spec, own = service["spec"], slices.get((service["metadata"]["namespace"], service["metadata"]["name"]), [])
            if spec.get("clusterIP", "None") == "None":
                continue
            for port in spec["ports"]:
                # Like kube-proxy, fall back to terminating pods if no other pod is ready.
                backends = _backends(own, port, "ready") or _backends(own, port, "serving")
                yield f"{self._family} daddr {spec['clusterIP']} tcp dport {port['port']}", backends


def _backends(slices: list[Json], service_port: Json, condition: str) -> list[tuple[str, int]]:
    return sorted(
        (endpoint["addresses"][0], port["port"])
        for one in slices
        for port in one.get("ports") or []
        if port.get("name", "") == service_port.get("name", "")
        for endpoint in one.get("endpoints") or []
        if endpoint["conditions"].get(condition)
    )
