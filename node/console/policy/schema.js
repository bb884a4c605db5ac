// The fields of `GroupPolicy` in proto/rollcall/v1. A test compares them with the node's OpenAPI
// description.

/** The kinds of rule. A rule has exactly one. @type {Record<string, FieldType>} */
export const RULE_KINDS = {
  deny: { include_redirected: 'bool' },
  allow: {},
  limit: { per_second: 'uint32', in_flight: 'uint32', each_caller: 'bool', each_action: 'bool' },
  priority: { low: 'bool' },
  breaker: {
    failure_percent: 'uint32',
    min_calls: 'uint32',
    window: 'duration',
    pause: 'duration',
    each_action: 'bool',
    open: 'bool',
  },
  steer: { labels: 'map' },
  fallback: {
    reasons: ['string'],
    answer: { text: 'string', payload: 'string', content_type: 'string' },
    group: 'string',
  },
  copy: { group: 'string' },
  sample: { answered: 'bool', payloads: 'bool' },
};

/** @type {Record<string, FieldType>} */
export const RULE = {
  name: 'string',
  when: {
    callers: ['string'],
    actions: ['string'],
    addresses: ['string'],
    metadata: 'map',
    percent: 'double',
    percent_by: 'string',
  },
  ...RULE_KINDS,
};

/** @type {Record<string, FieldType>} */
export const POLICY = {
  namespace: 'string',
  group: 'string',
  default_timeout: 'duration',
  max_timeout: 'duration',
  etag: 'string',
  rules: [RULE],
  webhook: { url: 'string', topic: 'string', authorization_secret: 'string' },
  quotas: {
    command_bytes: 'size',
    commands_in_flight: 'uint64',
    webhooks: 'uint64',
    subscribers: 'uint64',
    sample_bytes: 'size',
    policies: 'uint64',
  },
};

/** The fields that the editor replaces. Fields that only a newer node supports stay unchanged. */
export const UPDATE_MASK = Object.keys(POLICY).map((name) =>
  name.replace(/_(.)/g, (_, letter) => letter.toUpperCase())).join(',');
