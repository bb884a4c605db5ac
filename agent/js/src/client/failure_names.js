// Maps the enum values in a protobuf `Failure` to the names that JSON errors use. Each array is
// indexed by the numeric value.

/** gRPC status codes, spelled as in the Connect protocol. */
export const CODES = [
  'ok', 'canceled', 'unknown', 'invalid_argument', 'deadline_exceeded', 'not_found', 'already_exists', 'permission_denied', 'resource_exhausted',
  'failed_precondition', 'aborted', 'out_of_range', 'unimplemented', 'internal', 'unavailable', 'data_loss', 'unauthenticated',
];

/** `Outcome` in proto/rollcall/v1/failure.proto. */
export const OUTCOMES = /** @type {const} */ (['UNKNOWN', 'NOT_EXECUTED', 'UNKNOWN', 'EXECUTED']);

/** `Reason` in proto/rollcall/v1/failure.proto. */
export const REASONS = [
  '', 'NO_DEVICE', 'NOT_CONNECTED', 'STALE_ROUTE', 'HOLDER_UNREACHABLE', 'HOLDER_FENCED', 'HOLDER_DRAINING', 'DEVICE_BUSY', 'QUEUE_FULL',
  'DEVICE_EJECTED', 'DEVICE_DISABLED', 'ACTION_UNKNOWN', 'DEVICE_LOST', 'DEVICE_ERROR', 'DEADLINE', 'CANCELLED', 'PAYLOAD_TOO_LARGE',
  'REQUEST_ID_CONFLICT', 'REPLY_LOST', 'NO_LEADER', 'OVERLOADED', 'RATE_LIMITED', 'UNAUTHENTICATED', 'PERMISSION_DENIED', 'INVALID_ARGUMENT',
  'SHUTTING_DOWN', 'INTERNAL', 'SITE_LOST', 'ISSUER_UNAVAILABLE', 'REJECTED',
];
