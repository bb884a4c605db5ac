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
  # Version 0.1.0 did not set `csharp_namespace`, `go_package` or `java_package`, and buf reports
  # adding them as a breaking change. Adding them does not affect existing users:
  # - The Java and C# values equal protoc's defaults, so no generated class is renamed.
  # - Go users already had to set the import path with `M` flags, which override `go_package`.
  # Remove these exceptions when released.binpb is next updated.
  ignore_only:
    # The unused `Result.details`, `ForwardReply.details` and `ReplyDetails` were deleted.
    FIELD_NO_DELETE: [rollcall/device/v1/device.proto, rollcall/peer/v1/link.proto]
    MESSAGE_NO_DELETE: [rollcall/device/v1/device.proto]
    FILE_SAME_CSHARP_NAMESPACE: [rollcall/v1, rollcall/device/v1]
    FILE_SAME_GO_PACKAGE: [rollcall/v1, rollcall/device/v1]
    FILE_SAME_JAVA_PACKAGE: [rollcall/v1, rollcall/device/v1]
