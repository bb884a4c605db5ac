"""Calls a device with plain grpcio, and retries only where that is safe.

Usage: calling.py TARGET [CA TOKEN_FILE]

TARGET is a DNS name that resolves to all nodes, such as dns:///rollcall.example.com:7400.
"""

import random
import sys
import time
import uuid

import grpc
from google.rpc import error_details_pb2
from grpc_status import rpc_status
from rollcall.v1 import invoke_pb2, invoke_pb2_grpc

# The service config for calls that must run at most once.
ONCE = """{
  "loadBalancingConfig": [{"round_robin": {}}],
  "methodConfig": [{"name": [{"service": "rollcall.v1.InvokeService"}], "waitForReady": true}]
}"""
# Only for idempotent calls with a request_id: gRPC also reports UNAVAILABLE when a connection breaks
# after the call was sent, so this policy can repeat a call that has run.
IDEMPOTENT = """{
  "loadBalancingConfig": [{"round_robin": {}}],
  "methodConfig": [{
    "name": [{"service": "rollcall.v1.InvokeService"}],
    "waitForReady": true,
    "retryPolicy": {
      "maxAttempts": 4,
      "initialBackoff": "0.05s",
      "maxBackoff": "2s",
      "backoffMultiplier": 2,
      "retryableStatusCodes": ["UNAVAILABLE"]
    }
  }],
  "retryThrottling": {"maxTokens": 100, "tokenRatio": 0.1}
}"""


def service(config, target, ca=None, token_file=None):
    options = [
        ("grpc.service_config", config),
        ("grpc.keepalive_time_ms", 20_000),
        ("grpc.max_receive_message_length", 17 << 20),
    ]
    if ca is None:
        return invoke_pb2_grpc.InvokeServiceStub(grpc.insecure_channel(target, options=options))

    def authorization(_context, callback):
        """Reads the token for each call, because tokens are renewed."""
        with open(token_file) as token:
            callback([("authorization", f"Bearer {token.read().strip()}")], None)

    with open(ca, "rb") as ca_file:
        # To authenticate with a client certificate instead of a token, use
        # `ssl_channel_credentials(ca, key, certificate)`.
        nodes = grpc.ssl_channel_credentials(ca_file.read())
    credentials = grpc.composite_channel_credentials(nodes, grpc.metadata_call_credentials(authorization))
    return invoke_pb2_grpc.InvokeServiceStub(grpc.secure_channel(target, credentials, options=options))


def outcome(error):
    """Returns the outcome that a node reported. Without one, the call may have run."""
    info, status = error_details_pb2.ErrorInfo(), rpc_status.from_call(error)
    for detail in status.details if status else []:
        if detail.Unpack(info) and info.domain == "rollcall":
            return info.metadata["outcome"]
    return "UNKNOWN"


def invoke(calls, request, attempts=4):
    """Calls a device at most once: retries only if a node reports that the call did not run."""
    for attempt in range(1, attempts + 1):
        try:
            return calls.Invoke(request, timeout=5)
        except grpc.RpcError as error:
            refused = error.code() == grpc.StatusCode.UNAVAILABLE and outcome(error) == "NOT_EXECUTED"
            if not refused or attempt == attempts:
                raise
        time.sleep(random.uniform(0.025, 0.05) * 2**attempt)


once, idempotent = service(ONCE, *sys.argv[1:]), service(IDEMPOTENT, *sys.argv[1:])
reply = invoke(once, invoke_pb2.InvokeRequest(group="demo", action="echo", payload=b"hello"))
print(reply.device_id, reply.node, reply.payload)

call = invoke_pb2.InvokeRequest(group="demo", action="echo", idempotent=True, request_id=uuid.uuid4().hex)
print(idempotent.Invoke(call, timeout=5).device_id)
