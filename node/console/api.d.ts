// The JSON form of the messages in proto/rollcall/v1, as far as the console reads them. Fields with
// their default value are omitted, and 64-bit integers, timestamps and durations are strings.

type Labels = Record<string, string>;
type Paged = { next_page_token?: string };
type Partly = { unanswered?: { node: string; problem: string }[] };

interface Failure {
  code?: string | number;
  reason?: string;
  outcome?: string;
  message?: string;
  device_id?: string;
  node?: string;
  stage?: string;
  rule?: string;
  error_code?: string;
  retry_after?: number | string;
}

interface Device {
  device_id: string;
  groups?: string[];
  labels?: Labels;
  enabled?: boolean;
  session?: { node: string; epoch: string; capacity?: number; actions?: string[] };
  etag?: string;
  registered?: boolean;
  assigned?: { groups?: string[]; labels?: Labels };
  expire_time?: string;
  disconnect_time?: string;
  disconnect_reason?: string;
  health?: string;
  remote_addr?: string;
  last_seen_time?: string;
  missing?: boolean;
  /** The description of each action, which may be empty. Absent in lists. */
  actions?: Record<string, string>;
  agent?: string;
  last_disconnect?: SessionEnd;
}

type DeviceCounts = { devices?: string; connected?: string; missing?: string };

interface LabelCounts {
  total?: DeviceCounts;
  values?: { value?: string; counts?: DeviceCounts }[];
  other_values?: DeviceCounts;
  unlabelled?: DeviceCounts;
  label_keys?: string[];
}

interface DeviceList extends Paged, Partly {
  devices?: Device[];
  total_size?: string;
  health_counts?: { health?: string; devices: string }[];
}

interface SessionEnd {
  time: string;
  last_seen_time?: string;
  epoch?: string;
  reason?: string;
  message?: string;
  node?: string;
  remote_addr?: string;
}

interface DeviceStatus extends Partly {
  device: Device;
  session?: {
    node: string;
    remote_addr?: string;
    state?: string;
    connect_time?: string;
    heard_time?: string;
    running?: number;
    waiting?: number;
    capacity?: number;
    heartbeat_interval?: string;
    transport?: string;
    failing_action?: string;
  };
  last_end?: SessionEnd;
  failed_calls?: FailedCall[];
  takeovers?: number;
  connections?: { connect_time?: string; end: SessionEnd }[];
}

interface FailedCall {
  time: string;
  namespace?: string;
  group?: string;
  action?: string;
  caller?: string;
  request_id?: string;
  took?: string;
  node?: string;
  failure?: Failure;
}

interface Route {
  reachable?: boolean;
  steps?: { name: string; ok?: boolean; detail: string }[];
  from: string;
  failure?: Failure;
  caller?: string;
  group?: string;
  action?: string;
}

interface Group {
  name: string;
  connected?: string;
  capacity?: string;
  devices?: string;
  actions?: string[];
}

interface Policy {
  namespace?: string;
  group?: string;
  etag?: string;
  default_timeout?: string;
  max_timeout?: string;
  rules?: ({ name: string; when?: object } & Record<string, unknown>)[];
  webhook?: { url?: string; topic?: string };
  quotas?: Record<string, string>;
}

interface PolicyChange {
  before: Policy;
  after: Policy;
}

interface Cluster {
  cluster_id: string;
  node: string;
  leader?: string;
  term?: string;
  voters?: number;
  failure_tolerance?: number;
  devices?: string;
  sessions?: string;
  has_quorum?: boolean;
  ready?: boolean;
  readiness?: string;
  clock: string;
  feature_level?: number;
}

interface ClusterNode {
  name: string;
  role?: string;
  state?: string;
  api_addr?: string;
  device_addr?: string;
  peer_addr?: string;
  http_addr?: string;
  sessions?: string;
  version?: string;
  feature_level?: number;
  zone?: string;
}

interface NodeActivity {
  node: string;
  problem?: string;
  calls?: number[];
  failures?: number[];
  p99_us?: number[];
  devices?: number[];
}

interface Activity {
  interval: string;
  clock: string;
  nodes?: NodeActivity[];
  devices?: number[];
}

interface Examination {
  readiness?: string;
  fsync?: string;
  lease_remaining?: string;
  disk_free_bytes?: string;
  disk_bytes?: string;
  open_files?: string;
  open_files_limit?: string;
  calls_in_flight?: string;
  names?: { name: string; error?: string }[];
  start_problems?: string[];
  start_warnings?: string[];
}

interface Permission {
  may: string[];
  namespaces?: string[];
  groups?: string[];
  actions?: string[];
  devices?: string[];
  invoke_devices?: string[];
}

/** An entry of `GET /v1/login`. */
interface Issuer {
  name: string;
  issuer: string;
  clientId: string;
  scopes: string[];
  authorizationEndpoint?: string;
  tokenEndpoint?: string;
  revocationEndpoint?: string;
  error?: string;
}

interface Identity {
  name: string;
  display_name?: string;
  notes?: string[];
  credential?: string;
  expire_time?: string;
  open?: boolean;
  roles?: string[];
  rules?: Permission[];
  methods?: string[];
  node?: string;
  cluster_id?: string;
}

interface CallCounts {
  calls?: string;
  failures?: string;
  total_us?: string;
  max_us?: string;
}

type Breakdown = 'groups' | 'actions' | 'callers' | 'devices' | 'reasons' | 'nodes';
type StatisticsRow = { name?: string; namespace?: string; counts?: CallCounts };

interface Statistics extends Partly, Partial<Record<Breakdown, StatisticsRow[]>> {
  total?: CallCounts;
  period?: string;
  minutes?: CallCounts[];
  recent_failures?: FailedCall[];
  clock: string;
}

type NamedCount = { name: string; count?: string };

interface Problem {
  kind?: string | number;
  summary: string;
  advice?: string;
  namespace?: string;
  group?: string;
  reason?: string;
  rule?: string;
  detail?: string;
  count?: string;
  devices?: NamedCount[];
  callers?: NamedCount[];
  nodes?: NamedCount[];
  severity?: string;
  symptoms?: Problem[];
  action?: string;
  from_devices?: boolean;
}

interface DeviceCreation {
  namespace?: string;
  device_id: string;
  groups?: string[];
  labels?: Labels;
  disabled?: boolean;
}

interface DeviceUpdate extends Omit<DeviceCreation, 'disabled'> {
  etag?: string;
  enabled?: boolean;
  update_mask: string;
}

interface ImportChange {
  row: number;
  detail?: string;
  create?: DeviceCreation;
  update?: DeviceUpdate;
}

interface ImportPlan {
  changes?: ImportChange[];
  unchanged?: number;
  errors?: { row: number; message: string; reformatted?: boolean }[];
  notes?: string[];
}

interface Payload {
  /** Base64. */
  payload?: string;
  content_type?: string;
  metadata?: Labels;
}

interface SampledCall {
  time: string;
  rule: string;
  caller?: string;
  address?: string;
  elapsed?: string;
  request: Payload & { group: string; action: string; device_id?: string; request_id?: string };
  response?: Payload & { device_id?: string };
  failure?: Failure;
}

interface Command {
  command_id: string;
  group: string;
  device_id: string;
  action: string;
  key: string;
  state: string;
  attempts?: number;
  max_attempts?: number;
  create_time: string;
  send_time?: string;
  start_time?: string;
  end_time?: string;
  expire_time?: string;
  response?: Payload;
  failure?: Failure;
  held_by?: string;
  redacted?: boolean;
  sender?: string;
  sender_revoked?: boolean;
  reply_truncated?: boolean;
  idempotent?: boolean;
  rollout_id?: string;
  cancel_requested?: boolean;
}

type RolloutPart = 'succeeded' | 'failed' | 'running' | 'waiting' | 'not_sent' | 'expired' | 'cancelled';

interface Rollout extends Partial<Record<RolloutPart, string>> {
  rollout_id: string;
  namespace: string;
  group: string;
  action: string;
  key: string;
  sender?: string;
  sender_revoked?: boolean;
  state: string;
  message: string;
  waves?: number[];
  wave?: number;
  max_failed?: string;
  max_failed_percent?: number;
  wave_wait?: string;
  create_time: string;
  start_time?: string;
  wait_end_time?: string;
  expire_time: string;
  devices?: string;
  lost?: string;
  revision: string;
}

type CommandState = 'queued' | 'sent' | 'running' | 'succeeded' | 'failed' | 'expired' | 'cancelled';
type CommandCounts = Partial<Record<CommandState, string>>;

interface DeviceEvent extends Payload {
  device_id: string;
  topic: string;
  time: string;
  node?: string;
  groups?: string[];
  disconnect_reason?: string;
}

interface Enrolment {
  device_id: string;
  groups?: string[];
  token_id?: string;
  expire_time?: string;
  enrol_time?: string;
  max_uses?: number;
  uses?: number;
}

/** The response of each method. */
interface Responses {
  ExamineNode: Examination;
  GetActivity: Activity;
  GetCluster: Cluster;
  ListNodes: { nodes?: ClusterNode[] };
  WhoAmI: Identity;

  CancelCommand: { command: Command };
  CancelCommands: object;
  CountCommands: CommandCounts;
  GetCommand: Payload & { command: Command };
  ListCommands: Paged & { commands?: Command[] };
  SendCommand: { key: string; command?: Command; commands?: string; refused?: string };
  CancelRollout: object;
  GetRollout: { rollout: Rollout };
  ListRollouts: { rollouts?: Rollout[] };
  ResumeRollout: { retried?: string };
  StartRollout: { rollout: Rollout; refused?: string };

  GetCallStatistics: Statistics;
  ListNamespaces: { namespaces?: string[] };
  ListProblems: Partly & { problems?: Problem[]; omitted?: number };

  SubscribeEvents: { event?: DeviceEvent; lost?: string; gap?: boolean; ending?: boolean };

  StreamReply: {
    data?: string;
    head?: { device_id?: string; node?: string; request_id?: string; content_type?: string };
  };

  ApplyGroupPolicies: { changes?: PolicyChange[] };
  CountDevices: LabelCounts;
  DeleteDevice: object;
  DismissDevice: object;
  ExportDevices: { csv: string };
  PlanDeviceImport: ImportPlan;
  CreateDevice: object;
  DisconnectDevice: object;
  ExplainRoute: Route;
  GetDevice: { device: Device };
  GetDeviceStatus: DeviceStatus;
  GetGroupPolicy: { policy?: Policy; inherited?: Policy };
  GetRegistryPolicy: { policy: { registration: string; record_ttl?: string } };
  InviteDevice: { token: string; enrolment: Enrolment };
  ListDevices: DeviceList;
  ListEnrolments: Paged & { enrolments?: Enrolment[] };
  ListGroupPolicies: Paged & { policies?: Policy[] };
  ListGroups: Paged & { groups?: Group[] };
  ListSampledCalls: { calls?: SampledCall[]; last?: string; node: string };
  RevokeEnrolment: object;
  UpdateDevice: object;
}

type Method = keyof Responses;
