"""Resolves a pod's inputs: Secrets, ConfigMaps, downward API fields and environment variables."""

import base64
import re

from .api import Cache
from .config import Json


class MissingInputError(Exception):
    """An object or key that a pod requires does not exist yet."""


def data_of(cache: Cache, pod: Json, kind: str, reference: Json, keys: list[str]) -> dict[str, bytes]:
    """Returns the data of a `secret` or `configMap`.

    Raises MissingInputError if the object or one of `keys` is missing, unless the reference is
    optional.
    """
    name = reference.get("secretName") or reference["name"]
    found = (cache.secrets if kind == "secret" else cache.config_maps).get(pod["metadata"]["namespace"], name)
    entries = (found or {}).get("data", {})
    if not reference.get("optional"):
        if not found:
            raise MissingInputError(f'{kind} "{name}" not found')
        if absent := [key for key in keys if key not in entries]:
            raise MissingInputError(f'{kind} "{name}" has no key {absent[0]}')
    return {key: base64.b64decode(value) if kind == "secret" else value.encode() for key, value in entries.items()}


def field_of(pod: Json, path: str) -> str:
    """Evaluates a `fieldPath` of the downward API."""
    if subscript := re.fullmatch(r"metadata\.(labels|annotations)\['(.+)'\]", path):
        return str(pod["metadata"].get(subscript[1], {}).get(subscript[2], ""))
    section, name = path.split(".")
    return str(pod[section][name])


def environment_of(cache: Cache, pod: Json, container: Json) -> dict[str, str]:
    """Returns a container's environment variables from `envFrom` and `env`."""
    variables: dict[str, str] = {}
    for source in container.get("envFrom", []):
        kind = "secret" if "secretRef" in source else "configMap"
        for key, value in data_of(cache, pod, kind, source[f"{kind}Ref"], []).items():
            variables[source.get("prefix", "") + key] = value.decode()
    for variable in container.get("env", []):
        name, source = variable["name"], variable.get("valueFrom")
        if not source:
            variables[name] = expand(variable.get("value", ""), variables)
        elif "fieldRef" in source:
            variables[name] = field_of(pod, source["fieldRef"]["fieldPath"])
        else:
            kind = "secret" if "secretKeyRef" in source else "configMap"
            reference = source[f"{kind}KeyRef"]
            data = data_of(cache, pod, kind, reference, [reference["key"]])
            if reference["key"] in data:
                variables[name] = data[reference["key"]].decode()
    return variables


def expand(text: str, variables: dict[str, str]) -> str:
    """Expands `$(NAME)` as Kubernetes does: unknown names are left unchanged, and `$$` is a literal `$`."""
    return re.sub(r"\$\$|\$\((\w+)\)", lambda use: variables.get(use[1], use[0]) if use[1] else "$", text)
