"""A Python caller that uses plain grpcio, with server reflection instead of generated stubs.

`caller.py NODE GROUP` makes each kind of call to the group's devices, checks the results and prints
one line per kind.

`caller.py NODE GROUP once|idempotent` makes concurrent calls until standard input closes. The calls
are non-idempotent (`once`) or idempotent. It prints the number of replies, failures (by cause) and
retries.

NODE is a gRPC target, such as `ipv4:HOST:PORT,HOST:PORT` for several nodes. Requires grpcio,
grpcio-reflection and grpcio-status.
"""

import collections
import concurrent.futures
import json
import random
import sys
import threading
import time
import uuid
from datetime import timedelta

import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass
from google.rpc import error_details_pb2
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase
from grpc_status import rpc_status

SERVICE = "rollcall.v1.InvokeService"
# A service config that is safe for all calls. Without a retry policy, gRPC retries only requests
# that no node has processed.
ONCE = {
    "loadBalancingConfig": [{"round_robin": {}}],
    "methodConfig": [{"name": [{"service": SERVICE}], "waitForReady": True}],
}
# A service config only for idempotent calls that have a `request_id`. gRPC also reports UNAVAILABLE
# when a connection breaks, in which case the call may have run.
IDEMPOTENT = {
    "loadBalancingConfig": [{"round_robin": {}}],
    "methodConfig": [
        {
            "name": [{"service": SERVICE}],
            "waitForReady": True,
            "retryPolicy": {
                "maxAttempts": 4,
                "initialBackoff": "0.05s",
                "maxBackoff": "2s",
                "backoffMultiplier": 2,
                "retryableStatusCodes": ["UNAVAILABLE"],
            },
        }
    ],
    "retryThrottling": {"maxTokens": 100, "tokenRatio": 0.1},
}
ATTEMPTS = 4


class Calls:
    """A client for `InvokeService`, built from the descriptors that the node serves by reflection."""

    def __init__(self, channel):
        pool = DescriptorPool(ProtoReflectionDescriptorDatabase(channel))
        self.message = lambda name: GetMessageClass(pool.FindMessageTypeByName(f"rollcall.v1.{name}"))
        self.outcomes = pool.FindEnumTypeByName("rollcall.v1.Outcome").values_by_number
        methods = pool.FindServiceByName(SERVICE).methods_by_name

        def rpc(kind, name):
            method = methods[name]
            return kind(
                f"/{SERVICE}/{name}",
                request_serializer=GetMessageClass(method.input_type).SerializeToString,
                response_deserializer=GetMessageClass(method.output_type).FromString,
            )

        self.invoke = rpc(channel.unary_unary, "Invoke")
        self.stream = rpc(channel.stream_stream, "InvokeStream")
        self.broadcast = rpc(channel.unary_stream, "Broadcast")


def reason_and_outcome(error):
    """Returns the error's reason and outcome. Without an `ErrorInfo` from a node, the outcome is UNKNOWN."""
    status = rpc_status.from_call(error)
    infos = [detail for detail in status.details if detail.Is(error_details_pb2.ErrorInfo.DESCRIPTOR)] if status else []
    if not infos:
        return "", "UNKNOWN"
    assert len(infos) == 1, infos
    info = error_details_pb2.ErrorInfo()
    infos[0].Unpack(info)
    assert info.domain == "rollcall", info
    return info.reason, info.metadata["outcome"]


def failure_of(call):
    """Makes a call that must fail, and returns its status code, reason and outcome."""
    try:
        answer = call()
    except grpc.RpcError as error:
        return error.code().name, *reason_and_outcome(error)
    raise AssertionError(f"the call succeeded unexpectedly: {answer}")


def call_continuously(calls, group, kind):
    """Runs eight concurrent callers on one channel until standard input closes."""
    message, stopped, totals = calls.message("InvokeRequest"), threading.Event(), collections.Counter()

    def invoke_with_retries(request, counts):
        """Sends a call, and retries it only if a node reports that it was not executed."""
        for attempt in range(1, ATTEMPTS + 1):
            try:
                return calls.invoke(request, timeout=30)
            except grpc.RpcError as error:
                refused = error.code() == grpc.StatusCode.UNAVAILABLE and reason_and_outcome(error)[1] == "NOT_EXECUTED"
                if not refused or attempt == ATTEMPTS:
                    raise
            counts["retries"] += 1
            time.sleep(random.uniform(0.025, 0.05) * 2**attempt)

    def call():
        counts = collections.Counter()
        while not stopped.is_set():
            name = f"{kind}-{uuid.uuid4().hex}"
            request = message(group=group, action="sleep", payload=b"20", request_id=name, idempotent=kind == "idempotent")
            try:
                invoke_with_retries(request, counts)
                counts["answered"] += 1
            except grpc.RpcError as error:
                # The reason is empty if the error came from gRPC itself rather than from a node.
                reason = reason_and_outcome(error)[0] or "no reason from a node"
                counts[f"{error.code().name}, {reason}: {error.details()}"] += 1
        return counts

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        callers = [pool.submit(call) for _ in range(8)]
        sys.stdin.read()
        stopped.set()
        for caller in callers:
            totals += caller.result()
    count, retries = totals.pop("answered", 0), totals.pop("retries", 0)
    print(f"{count} answered, {sum(totals.values())} failed, {retries} sent again: {dict(totals)}")


def main(node, group, kind=None):
    options = [
        ("grpc.service_config", json.dumps(IDEMPOTENT if kind == "idempotent" else ONCE)),
        ("grpc.keepalive_time_ms", 20_000),
        ("grpc.max_receive_message_length", 17 << 20),
        # The authority defaults to NODE, but a list of addresses is not a valid authority.
        ("grpc.default_authority", "rollcall"),
    ]
    with grpc.insecure_channel(node, options=options) as channel:
        calls = Calls(channel)
        if kind:
            return call_continuously(calls, group, kind)
        request = calls.message("InvokeRequest")

        answer = calls.invoke(request(group=group, action="echo", payload=b"hello"), timeout=10)
        assert answer.payload == b"hello" and answer.device_id and answer.node, answer
        print(f"invoke: {answer.device_id} on {answer.node}")

        failed = failure_of(lambda: calls.invoke(request(group="nobody", action="echo"), timeout=10))
        assert failed == ("FAILED_PRECONDITION", "NO_DEVICE", "NOT_EXECUTED"), failed
        failed = failure_of(lambda: calls.invoke(request(group=group, action="fail", payload=b"no"), timeout=10))
        assert failed == ("UNKNOWN", "DEVICE_ERROR", "EXECUTED"), failed
        slow = request(group=group, action="sleep", payload=b"60000", timeout=timedelta(milliseconds=300))
        failed = failure_of(lambda: calls.invoke(slow, timeout=10))
        assert failed == ("DEADLINE_EXCEEDED", "DEADLINE", "UNKNOWN"), failed
        print("failures: NO_DEVICE, DEVICE_ERROR, DEADLINE")

        frame = calls.message("InvokeStreamRequest")
        wanted = [("echo", b"1"), ("dance", b""), ("echo", b"3")]
        frames = [
            frame(tag=tag, call=request(group=group, action=action, payload=payload))
            for tag, (action, payload) in enumerate(wanted)
        ]
        answers = {answer.tag: answer for answer in calls.stream(iter(frames), timeout=10)}
        assert sorted(answers) == [0, 1, 2], answers
        assert answers[2].response.payload == b"3" and answers[1].failure.reason, answers
        print("stream: 2 answers, 1 failure")

        everyone = calls.message("BroadcastRequest")(group=group, action="echo", payload=b"all")
        devices, summary = {}, None
        for item in calls.broadcast(everyone, timeout=30):
            kind = item.WhichOneof("kind")
            if kind == "result":
                assert item.result.device_id not in devices, item
                devices[item.result.device_id] = item.result.response.payload
            elif kind == "summary":
                summary = item.summary
        assert set(devices.values()) == {b"all"}, devices
        assert summary.targets == summary.answered == len(devices), summary
        nobody = calls.message("BroadcastRequest")(group="nobody", action="echo")
        failed = failure_of(lambda: list(calls.broadcast(nobody, timeout=10)))
        assert failed == ("FAILED_PRECONDITION", "NO_DEVICE", "NOT_EXECUTED"), failed
        print(f"broadcast: {summary.answered} of {summary.targets}")


if __name__ == "__main__":
    main(*sys.argv[1:])
