version: v2
modules:
  - path: .
lint:
  use:
    - STANDARD
    - COMMENTS
breaking:
  use:
    - FILE
  # Version 0.1.0 did not set these three options, and buf reports adding one as a change. The Java
  # and C# values equal protoc's defaults, so no generated class is renamed, and Go code could not
  # be generated without `M` flags, which still override the import path. Remove these exceptions
  # when released.binpb is next updated.
  ignore_only:
    FILE_SAME_CSHARP_NAMESPACE: [rollcall/v1, rollcall/device/v1]
    FILE_SAME_GO_PACKAGE: [rollcall/v1, rollcall/device/v1]
    FILE_SAME_JAVA_PACKAGE: [rollcall/v1, rollcall/device/v1]
