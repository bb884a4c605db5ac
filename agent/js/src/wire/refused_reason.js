// The reasons for refusing a call. Separate constants let bundlers inline the numbers and drop the
// names.

export const BUSY = 1;
export const STALE_EPOCH = 2;
export const ACTION_UNKNOWN = 3;
export const STOPPING = 4;
export const TOO_LARGE = 5;
export const EXPIRED = 6;
export const REQUEST_ID_CONFLICT = 7;
export const REPLY_LOST = 8;
