// Derives message types from their tables; see `table()` in codec.js.

/**
 * The JavaScript type of each field kind. `uint` is exact up to 2^53, and `big` is always exact.
 */
export interface Kinds {
  uint: number;
  big: bigint;
  bool: boolean;
  text: string;
  bytes: Uint8Array;
  /** Like `bytes`, but decoded as a view of the message instead of a copy. */
  view: Uint8Array;
  map: Record<string, string>;
}

/** A field's number, its kind or nested message table, and `many` if it is repeated. */
export type Field = readonly [number: number, kind: keyof Kinds | Table<any>, many?: 'many'];

export type Fields = Readonly<Record<string, Field>>;

export interface Entry {
  readonly name: string;
  readonly number: number;
  readonly kind: keyof Kinds | Table<any>;
  readonly many: boolean;
}

/** A message's fields in field number order. `fields` exists only for the type checker. */
export type Table<F extends Fields> = readonly Entry[] & { readonly fields?: F };

type Read<K> = K extends keyof Kinds ? Kinds[K] : K extends Table<infer F> ? Message<F> : never;
type Write<K> = K extends keyof Kinds ? Kinds[K] : K extends Table<infer F> ? Draft<F> : never;

/** A decoded message. Absent fields have their default value, and absent messages are undefined. */
export type Message<F extends Fields> = {
  -readonly [N in keyof F]: F[N] extends readonly [number, infer K, 'many']
    ? Read<K>[]
    : F[N][1] extends keyof Kinds
      ? Read<F[N][1]>
      : Read<F[N][1]> | undefined;
};

/** A message to encode. Omitted fields have their default value. */
export type Draft<F extends Fields> = {
  [N in keyof F]?: F[N] extends readonly [number, infer K, 'many'] ? Write<K>[] : Write<F[N][1]>;
};
