version: v2
modules:
  - path: .
lint:
  use:
    - STANDARD
    - COMMENTS
  # `StreamReply` takes an `InvokeRequest`, because it makes the same call as `Invoke`.
  ignore_only:
    RPC_REQUEST_RESPONSE_UNIQUE: [rollcall/v1/invoke.proto]
    RPC_REQUEST_STANDARD_NAME: [rollcall/v1/invoke.proto]
breaking:
  use:
    - FILE
    - FIELD_NO_DELETE_UNLESS_NUMBER_RESERVED
  # released.binpb has the protos of the previous release. Remove these exceptions when you update it.
  ignore_only:
    # The unused `Result.details`, `ForwardReply.details` and `ReplyDetails` were deleted, and
    # `DescribeDeviceResponse.last_end` has moved to the device's record.
    FIELD_NO_DELETE: [rollcall/device/v1/device.proto, rollcall/peer/v1/link.proto, rollcall/peer/v1/status.proto]
    MESSAGE_NO_DELETE: [rollcall/device/v1/device.proto]
