"""Calls the group `connect-python` with Connect's Python client, and prints the results as JSON.

The client compresses requests with gzip by default. Arguments: the node's URL and a descriptor set.
"""

import json
import sys
from pathlib import Path

from connectrpc.client import ConnectClientSync
from connectrpc.compat import google_protobuf_binary_codec, google_protobuf_json_codec
from connectrpc.errors import ConnectError
from connectrpc.method import IdempotencyLevel, MethodInfo, StreamType
from google.protobuf import descriptor_pb2, message_factory

url, descriptors = sys.argv[1:]
files = descriptor_pb2.FileDescriptorSet.FromString(Path(descriptors).read_bytes()).file
types = message_factory.GetMessages(list({file.name: file for file in files}.values()))


def method(name, messages, stream_type=StreamType.UNARY):
    return MethodInfo(
        name=name,
        service_name="rollcall.v1.InvokeService",
        input=types[f"rollcall.v1.{messages}Request"],
        output=types[f"rollcall.v1.{messages}Response"],
        idempotency_level=IdempotencyLevel.UNKNOWN,
        stream_type=stream_type,
    )


def request(method, action):
    return method.input(group="connect-python", action=action, payload=b"hello")


def failure(client, method, action):
    try:
        client.execute_unary(request=request(method, action), method=method)
    except ConnectError as error:
        info = types["google.rpc.ErrorInfo"].FromString(error.details[0].message_bytes)
        return [error.code.value, info.metadata["outcome"]]
    return None


def calls(codec):
    invoke = method("Invoke", "Invoke")
    broadcast = method("Broadcast", "Broadcast", StreamType.SERVER_STREAM)
    with ConnectClientSync(url, codec=codec) as client:
        stream = client.execute_server_stream(request=request(broadcast, "echo"), method=broadcast)
        return {
            "stream": [message.WhichOneof("kind") for message in stream],
            "reply": client.execute_unary(request=request(invoke, "echo"), method=invoke).payload.decode(),
            "error": failure(client, invoke, "fail"),
            "unknown_method": failure(client, method("Newer", "Invoke"), "echo"),
        }


print(json.dumps([calls(google_protobuf_binary_codec()), calls(google_protobuf_json_codec())]))
