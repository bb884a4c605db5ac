"""Protocol limits that devices and nodes share. Durations are in seconds."""

#: Maximum size of a handler's error message. The end of a longer one is kept, because programs
#: print the cause last.
ERROR_MESSAGE_BYTES = 4 * 1024
#: Maximum size of a handler's error code.
ERROR_CODE_BYTES = 64

#: Maximum size of an id, group, label or action name.
NAME_BYTES = 128
#: Maximum number of actions per device.
ACTIONS = 256
#: Maximum size of an action's description.
DESCRIPTION_BYTES = 256
#: Maximum total size of a device's descriptions.
DESCRIPTIONS_BYTES = 16 * 1024
#: Maximum total size of a reply's media type and metadata.
REPLY_HEADERS_BYTES = 1024 * 1024
#: Bytes by which a result may exceed the payload limit. Nodes drop the connection at 64 KiB,
#: including framing.
RESULT_OVERHEAD_BYTES = 60 * 1024

#: Default payload limit, unless `Welcome` specifies one.
PAYLOAD_BYTES = 16 * 1024 * 1024
#: Default chunk size for large payloads, unless `Welcome` specifies one.
CHUNK_BYTES = 64 * 1024
#: The first part of a large result. It is small, so that the rest can be paced.
FIRST_PART_BYTES = 1024
#: Maximum number of small frames between two chunks, so that large payloads are delayed but never
#: starved.
SMALL_FRAMES_PER_CHUNK = 16
#: Total credit for partially received payloads. A larger payload is admitted only on its own.
RECEIVE_CREDIT_BYTES = 16 * 1024 * 1024
#: Bytes of call chunks that a node may send without waiting for credit.
WINDOW_BYTES = 4 * 1024 * 1024
#: Maximum number of groups per device.
GROUPS = 16
#: Maximum number of labels per device.
LABELS = 32
#: Maximum size of an event's topic.
TOPIC_BYTES = 128
#: Maximum size of an event's payload.
EVENT_BYTES = 64 * 1024
#: Maximum size of an event's media type.
EVENT_TYPE_BYTES = 512
#: Maximum number of duplicates that wait for one execution of an idempotent call.
JOINED_CALLS = 64
#: How long a finished idempotent call is remembered: long enough for a caller's deadline and
#: retries.
IDEMPOTENT_RETENTION = 120.0

#: Maximum size of the output in the reply that opens a stream. It takes 2 s at 32 kbit/s.
STREAM_OPENING_BYTES = 8 * 1024
#: Maximum size of a part of a stream.
STREAM_PART_BYTES = 512 * 1024
#: The unacknowledged output of a stream at which its handler is paused.
STREAM_WINDOW_BYTES = 4 * 1024 * 1024
#: How many parts beyond the acknowledged ones a caller may read.
STREAM_PARTS_AHEAD = 16
#: How long a device holds a read before it replies that there is no output yet.
STREAM_WAIT = 5.0
#: How long either end of a stream waits for the other before it gives the stream up.
STREAM_IDLE = 60.0

#: Default interval between a node's pings, unless `Welcome` specifies one.
HEARTBEAT_INTERVAL = 5.0
#: Heartbeat intervals of silence after which either end drops the connection.
SILENT_INTERVALS = 2
#: Default time that calls wait for a disconnected device, unless `Welcome` specifies one.
RESUME_WINDOW = 10.0
#: How long a device's old connection may deliver results after the device has moved to a new one.
RETIRE_GRACE = 60.0
#: Durations are clamped to this value, so that time arithmetic cannot overflow.
DURATION_MAX = 365 * 24 * 3_600.0
