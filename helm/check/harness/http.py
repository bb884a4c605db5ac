"""HTTP requests to the API server, the kubelet and pods, which are far cheaper for polling than kubectl."""

import json
import ssl
import urllib.error
import urllib.request

from testcluster.config import API_URL, TOKEN, Json

# Skip certificate verification: pods are addressed by IP, which their certificates do not contain.
_UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
_UNVERIFIED.check_hostname, _UNVERIFIED.verify_mode = False, ssl.CERT_NONE


def fetch(request: str | urllib.request.Request) -> str:
    """Returns the body of a successful response, and raises OSError otherwise."""
    with urllib.request.urlopen(request, timeout=60, context=_UNVERIFIED) as response:
        return str(response.read().decode())


def api(method: str, path: str, body: Json | None = None) -> Json | None:
    """Sends a request to the API server and returns the response, or None if the object does not exist."""
    content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": content_type}
    data = None if body is None else json.dumps(body).encode()
    try:
        return dict(json.loads(fetch(urllib.request.Request(API_URL + path, data, headers, method=method))))
    except urllib.error.HTTPError as error:
        if error.code == 404:
            return None
        raise AssertionError(f"{method} {path}: {error.code}: {error.read().decode()}") from None
