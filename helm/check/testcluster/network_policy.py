"""Translates NetworkPolicies into nftables rules, without support for `ipBlock.except`."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Literal

from .config import Json


@dataclass(frozen=True)
class Endpoint:
    """The attributes of a pod that a NetworkPolicy can match."""

    address: str
    namespace: str
    namespace_labels: dict[str, str]
    labels: dict[str, str]
    named_ports: dict[str, int] = field(default_factory=dict)


def rules(
    policies: Iterable[Json], endpoints: list[Endpoint], direction: Literal["Ingress", "Egress"], family: str
) -> list[str]:
    """Returns the nftables rules for `direction`.

    If any policy selects a pod, that pod's traffic is dropped unless a policy allows it.
    """
    own, other, peers_key = ("daddr", "saddr", "from") if direction == "Ingress" else ("saddr", "daddr", "to")
    accepted, isolated = set(), set()
    for policy in policies:
        namespace, spec = policy["metadata"]["namespace"], policy["spec"]
        if direction not in spec["policyTypes"]:
            continue
        for pod in endpoints:
            if pod.namespace != namespace or not _matches(spec.get("podSelector", {}), pod.labels):
                continue
            isolated.add(f"{family} {own} {pod.address} drop")
            for rule in spec.get(direction.lower(), []):
                for address, peer in _peers(rule.get(peers_key), namespace, endpoints, family):
                    match = f"{family} {own} {pod.address} {family} {other} {address}"
                    destination = pod if direction == "Ingress" else peer
                    accepted |= {f"{match} {port} accept" for port in _ports(rule.get("ports"), destination)}
    return [
        "ct state established,related accept",
        "meta l4proto ipv6-icmp accept",
        *sorted(accepted),
        *sorted(isolated),
    ]


def _peers(
    peers: list[Json] | None, namespace: str, endpoints: list[Endpoint], family: str
) -> Iterator[tuple[str, Endpoint | None]]:
    """Yields each address or CIDR that a rule allows, together with its pod, or None for a CIDR."""
    if not peers:
        yield "::/0" if family == "ip6" else "0.0.0.0/0", None
        return
    for peer in peers:
        if block := peer.get("ipBlock"):
            if (":" in block["cidr"]) == (family == "ip6"):
                yield block["cidr"], None
            continue
        for pod in endpoints:
            if "namespaceSelector" in peer:
                in_namespace = _matches(peer["namespaceSelector"], pod.namespace_labels)
            else:
                in_namespace = pod.namespace == namespace
            if in_namespace and _matches(peer.get("podSelector", {}), pod.labels):
                yield pod.address, pod


def _ports(ports: list[Json] | None, destination: Endpoint | None) -> Iterator[str]:
    if not ports:
        yield ""
        return
    for port in ports:
        number = port.get("port", "0-65535")
        if "port" in port and isinstance(number, str):
            number = destination.named_ports.get(number) if destination else None
        if number is not None:
            yield f"{port['protocol'].lower()} dport {number}" + (f"-{port['endPort']}" if "endPort" in port else "")


def _matches(selector: Json, labels: dict[str, str]) -> bool:
    def holds(expression: Json) -> bool:
        key, operator = expression["key"], expression["operator"]
        if operator in ("Exists", "DoesNotExist"):
            return (key in labels) == bool(operator == "Exists")
        return (labels.get(key) in expression["values"]) == bool(operator == "In")

    equal = all(labels.get(key) == value for key, value in selector.get("matchLabels", {}).items())
    return equal and all(map(holds, selector.get("matchExpressions", [])))
