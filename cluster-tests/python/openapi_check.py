"""Checks a node against its own OpenAPI description with Schemathesis.

usage: openapi_check.py URL

The node must be disposable, and hold the device `phone-1` of the group `sign` with the action `echo`.
"""

import json
import sys

import jsonschema_rs
import requests
import schemathesis
from hypothesis import HealthCheck, Phase, given, settings
from schemathesis.specs.openapi.checks import (
    content_type_conformance,
    response_headers_conformance,
    response_schema_conformance,
    status_code_conformance,
)

URL = sys.argv[1]
SCHEMA = schemathesis.openapi.from_url(f"{URL}/openapi.json")
CHECKS = [status_code_conformance, content_type_conformance, response_headers_conformance, response_schema_conformance]
OPERATIONS = {op.definition.raw["operationId"]: op for op in (result.ok() for result in SCHEMA.get_all_operations())}
GENERATED_REQUESTS = 12

DEVICE = {"device_id": "phone-1"}
CALL = {"group": "sign", "action": "echo", "payload": "aGk="}
POLICY = {"group": "sign", "max_timeout": "1s", "rules": [{"name": "keep", "sample": {"answered": True, "payloads": True}}]}
# Random requests rarely succeed. These examples succeed when sent in this order, so that successful
# responses are checked too.
EXAMPLES = [
    ("SetGroupPolicy", {"policy": POLICY}),
    ("SetGroupPolicy", {"policy": POLICY, "update_mask": "maxTimeout,rules"}),
    ("Invoke", CALL),
    ("SendCommand", CALL | {"key": "k", "all_devices": True}),
    ("StartRollout", {"command": CALL | {"key": "r", "all_devices": True}, "waves": [10, 100], "max_failed": "1"}),
    ("CreateDevice", {"device_id": "spare"}),
    ("GetDevice", DEVICE),
    ("GetDeviceStatus", DEVICE),
    ("ExplainRoute", DEVICE),
    ("GetGroupPolicy", {"group": "sign"}),
    ("CountCommands", {"key": "k"}),
    *((name, DEVICE if name == "ListStreams" else {}) for name in OPERATIONS if name.startswith("List")),
    *((name, {}) for name in ["GetCluster", "GetActivity", "WhoAmI", "ExamineNode", "GetNamespaceUsage"]),
]
# Streaming methods are checked separately, line by line, because Schemathesis reads a response to
# its end. `DrainNode` is checked last, because it takes the node out of service.
STREAMS = {
    "Broadcast": CALL,
    "StreamReply": CALL,
    "WatchDevices": {},
    "WatchCommands": {},
    "SubscribeEvents": {"group": "sign"},
    "SaveSnapshot": {},
    "DrainNode": {},
}


def check(case):
    response = case.call(timeout=60)
    case.validate_response(response, checks=CHECKS)
    assert response.status_code != 500, f"{case.as_curl_command()}: {response.text}"
    return response


def check_generated(operation):
    @settings(
        max_examples=GENERATED_REQUESTS,
        derandomize=True,
        database=None,
        deadline=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(operation.as_strategy())
    def run(case):
        # Skip requests that set a webhook, because the node would post events to the generated URL.
        if '"webhook"' not in json.dumps(case.body, default=repr):
            check(case)

    run()


def check_stream(operation, body):
    line_schema = operation.definition.raw["responses"]["200"]["content"]["application/x-ndjson"]["schema"]
    validator = jsonschema_rs.validator_for(line_schema | {"components": SCHEMA.raw_schema["components"]})
    with requests.post(URL + operation.path, json=body, stream=True, timeout=60) as response:
        assert response.headers["content-type"] == "application/x-ndjson", response.text
        if operation.path.endswith("SubscribeEvents"):
            check(OPERATIONS["DisconnectDevice"].Case(body=DEVICE, media_type="application/json"))
        line = json.loads(next(response.iter_lines()))
        assert "error" not in line, line
        validator.validate(line)


def main():
    SCHEMA.validate()
    streams = {name for name, op in OPERATIONS.items() if "x-ndjson" in json.dumps(op.definition.raw["responses"])}
    assert streams == set(STREAMS), streams
    for name, body in EXAMPLES:
        response = check(OPERATIONS[name].Case(body=body, media_type="application/json"))
        assert response.status_code == 200, f"{name}: {response.text}"
    path = {"group": "sign", "action": "echo"}
    reply = check(OPERATIONS["Call"].Case(path_parameters=path, body={"a": 1}, media_type="application/json"))
    assert reply.json() == {"a": 1}
    for name in [name for name in STREAMS if name != "DrainNode"]:
        check_stream(OPERATIONS[name], STREAMS[name])
    for name, operation in OPERATIONS.items():
        if name not in STREAMS:
            check_generated(operation)
    check_stream(OPERATIONS["DrainNode"], STREAMS["DrainNode"])


main()
