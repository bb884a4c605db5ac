// Global types of the console, and the parts of API responses that it reads. JSON responses omit
// fields that are 0, false or empty.

/** A virtual element, created by `h`. */
interface Item {
  tag: string;
  props: Props;
  children: Child[];
}
type Child = Item | string | number | boolean | null | undefined;
type Children = Child | Children[];

type Handler<E, T = HTMLInputElement> = (event: E & { target: T; currentTarget: T }) => unknown;

type OnInput = Handler<Event>;
type OnPointer = Handler<PointerEvent>;
type OnSubmit = Handler<SubmitEvent, HTMLFormElement>;

/** An element's attributes and event handlers. */
interface Props {
  [name: string]: unknown;
  /** Identifies an element among its siblings when they are reordered. */
  key?: string;
  class?: string | false;
  style?: Partial<CSSStyleDeclaration>;
  onclick?: () => unknown;
  oninput?: OnInput;
  onscroll?: OnInput;
  onsubmit?: OnSubmit;
  onpointermove?: OnPointer;
  onpointerleave?: () => unknown;
}

/** Describes an element: `h('p.hint', { title }, 'text')`. */
type H = (name: string, first?: Props | Children, ...children: Children[]) => Item;

/** A parsed route, such as `#/devices/phone-1?namespace=shop`. */
interface Place {
  path: string[];
  params: URLSearchParams;
}

/** Opens a page and returns its render function. `signal` aborts on navigation. */
type Page = (place: Place, signal: AbortSignal) => () => Children[];

/** A polled value. After an error the previous value is kept. */
interface Live<T> {
  value?: T;
  error?: Error & { status?: number };
  /** When `value` was received. */
  at: number;
  again(): Promise<void>;
}

type Send = (path: string, body: BodyInit, type: string, signal: AbortSignal) => Promise<Response>;
type Post = (method: string, request: object, signal: AbortSignal) => Promise<Response>;
/** Yields a stream's messages in batches, as they arrive. */
type Stream = (method: string, request: object, signal: AbortSignal) => AsyncGenerator<any[]>;

/** Calls an API method. */
type Ask = <M extends keyof Methods>(method: M, request?: Record<string, unknown>) => Promise<Methods[M]>;

/** Polls `method` every `ms` milliseconds until `signal` is aborted. */
type ReadLive = <M extends keyof Methods>(ms: number, signal: AbortSignal | undefined, method: M, request?: Record<string, unknown>) => Live<Methods[M]>;

/** A parsed device search. */
interface Query {
  id: string;
  group: string;
  node: string;
  labels: Texts;
}

/** A listed device and the registry index at which it was read. */
interface Row {
  id: string;
  device: Device;
  index: number;
}

/** The response type of each API method. */
interface Methods {
  WhoAmI: WhoAmI;
  GetCluster: Cluster;
  ListNodes: { nodes?: ClusterNode[] };
  GetActivity: Activity;
  ListDevices: { devices?: Device[]; next_page_token?: string; index: Long; cluster_id: string };
  GetDevice: DeviceStatus;
  GetDeviceStatus: DeviceStatus;
  DisconnectDevice: object;
  UpdateDevice: object;
  ExplainRoute: Route;
  ListGroups: { groups?: Group[]; next_page_token?: string };
  ListGroupPolicies: { policies?: Policy[] };
  GetGroupPolicy: { policy?: Policy };
  SetGroupPolicy: object;
}

/** The values of the call form. */
type Call = Record<'group' | 'action' | 'device' | 'timeout' | 'payload' | 'type' | 'namespace', string>;

/** A reply, rendered in each applicable format. `url` is a blob URL of its bytes. */
interface Answer {
  headers: Headers;
  url: string;
  size: number;
  forms: Record<string, Item>;
}

/** A series ending now, with one value per `interval` seconds; `undefined` is a gap. */
interface Curve {
  title: string;
  tone?: string;
  values: (number | undefined)[];
  show(value: number): string;
  interval: number;
}

/** A table column: its name, and `number` (right-aligned) or `wide` (hidden on phones). */
type Column = [name: string, kind?: string];

/** A 64-bit integer, which JSON carries as a string. */
type Long = string;
type Texts = Record<string, string>;

interface WhoAmI {
  name: string;
  credential?: string;
  expire_time?: string;
  open?: boolean;
  roles?: string[];
  rules?: Rule[];
  methods?: string[];
  node: string;
  cluster_id?: string;
}

/** Permissions that apply where all of the patterns match. */
interface Rule {
  may: string[];
  namespaces?: string[];
  groups?: string[];
  actions?: string[];
  devices?: string[];
}

interface Cluster {
  cluster_id: string;
  node: string;
  leader?: string;
  term?: Long;
  applied_index?: Long;
  voters?: number;
  learners?: number;
  failure_tolerance?: number;
  devices?: Long;
  sessions?: Long;
  has_quorum?: boolean;
  ready?: boolean;
  readiness?: string;
  clock: string;
  feature_level?: number;
}

interface ClusterNode {
  name: string;
  node_id: Long;
  role?: string;
  state?: string;
  api_addr?: string;
  device_addr?: string;
  sessions?: Long;
  version?: string;
  zone?: string;
}

interface Activity {
  interval: string;
  clock: string;
  nodes?: NodeActivity[];
}

/** A node's statistics per interval, newest last. */
interface NodeActivity {
  node: string;
  problem?: string;
  calls?: number[];
  failures?: number[];
  p99_us?: number[];
  devices?: number[];
}

interface Device {
  namespace: string;
  device_id: string;
  groups?: string[];
  labels?: Texts;
  enabled?: boolean;
  session?: { node: string; epoch: Long; capacity?: number; actions?: string[]; instance?: Long };
  etag?: string;
  registered?: boolean;
  assigned?: { groups?: string[]; labels?: Texts };
  expire_time?: string;
  disconnect_time?: string;
  disconnect_reason?: string;
}

interface Cursor {
  cluster_id: string;
  index: Long;
  position?: number;
}

interface Change {
  kind?: string;
  device?: Device;
  cursor: Cursor;
}

interface DeviceStatus {
  device: Device;
  session?: {
    node: string;
    epoch: Long;
    remote_addr?: string;
    state?: string;
    connect_time?: string;
    heard_time?: string;
    running?: number;
    waiting?: number;
    capacity?: number;
  };
  last_end?: { time: string; reason?: string; message?: string; node?: string; epoch?: Long; remote_addr?: string };
  failed_calls?: FailedCall[];
  takeovers?: number;
  unanswered?: { node: string; problem: string }[];
  clock: string;
}

interface FailedCall {
  time: string;
  group?: string;
  action?: string;
  request_id?: string;
  took?: string;
  node?: string;
  failure?: { reason?: string; outcome?: string; message?: string; stage?: string };
}

interface Route {
  reachable?: boolean;
  from: string;
  steps?: { name: string; ok?: boolean; detail?: string }[];
}

interface Group {
  name: string;
  connected?: Long;
  capacity?: Long;
  devices?: Long;
  actions?: string[];
}

/** A group policy. The console preserves unknown fields when it saves one. */
interface Policy {
  namespace?: string;
  group?: string;
  default_timeout?: string;
  max_timeout?: string;
  [field: string]: any;
}

/** The body of an error response. */
interface Failure {
  message?: string;
  code?: string;
  reason?: string;
  outcome?: string;
  device_id?: string;
  node?: string;
  stage?: string;
  retry_after?: number;
}
