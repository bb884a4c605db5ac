// Types that the console's modules share. The API's messages are in api.d.ts.

/** Anything that Preact can render. Strings are always rendered as text. */
type View = object | string | number | boolean | null | undefined;

/**
 * Opens a page and returns its render function. The page stays open while only the URL's query
 * changes. `signal` is aborted when the user leaves it.
 */
type Page = (signal: AbortSignal, ...path: string[]) => () => View;

type Params = Record<string, string | undefined>;
type Tone = 'good' | 'warn' | 'bad' | 'info' | 'neutral';
type FieldEvent = Event & { currentTarget: HTMLInputElement };

/** The latest result of a polled request. */
interface Polled<Value> {
  value?: Value;
  error?: import('./core/api.js').ApiError;
  /** When `value` arrived, in milliseconds since the epoch. */
  receivedAt: number;
  /** True while `value` belongs to a previous request. */
  isOutdated: boolean;
  refresh(): Promise<void>;
}

interface Column<Row> {
  title: View;
  cell(row: Row): View;
  /**
   * Any of `subject`, `number`, `grow`, `wrap`, `narrow` and `tight`; `id` for an element that wraps and is
   * never cut; `wide` for a column that phones omit, and `widest` for one that laptops omit too.
   */
  class?: string;
  /** The value of the URL's `sort` parameter that orders the table by this column. */
  sort?: string;
}

interface Series {
  label: string;
  /** The name of a colour in theme.css. */
  colour: string;
  values: (number | null)[];
}

interface ChartOptions {
  /** The time of each value, in seconds since the epoch. */
  times: number[];
  series: Series[];
  format(value: number): string;
  /** Draws overlapping bars instead of lines. */
  bars?: boolean;
  /** Places the ticks of the value axis only on whole numbers. */
  integers?: boolean;
  /** The values before this time lack the data of some nodes, and are shaded. */
  completeFrom?: number;
}

/** The values of the call form. */
interface CallForm {
  namespace: string;
  group: string;
  action: string;
  device: string;
  timeout: string;
  payload: string;
  type: string;
  isStreamed: boolean;
}

/** The type of a field in a policy file: a scalar's name, a list of one type, or a message. */
type FieldType = string | FieldType[] | { [field: string]: FieldType };

/** The random values that tie a provider's response to the tab that asked for it. */
interface SignInSecrets {
  state: string;
  nonce: string;
  verifier: string;
}

/** A sign-in for which the user has left the console. */
interface SignInAttempt {
  issuer: Issuer;
  secrets: SignInSecrets;
  prompt?: string;
  /** The page to return to. */
  hash: string;
}

interface Tokens {
  idToken: string;
  refreshToken?: string;
  /** By the browser's clock, which may differ from the provider's. */
  receivedAt: number;
  lifetimeMs: number;
}

interface Session extends Tokens {
  /** The name of the lock that the owner of the refresh token holds. */
  id: string;
  /** Whether the refresh token has been sent without a response. */
  isRenewing?: boolean;
  issuer: Issuer;
}
