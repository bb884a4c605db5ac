// Lower-case aliases for metadata names.
import { asciiLowerCase } from './text.js';

/**
 * Makes each item also readable by its lower-case name, under which `rollcall-meta-*` headers deliver
 * it. The aliases are not enumerable, so iteration, JSON and deep equality see only the exact names.
 * @param {Record<string, string>} metadata
 */
export function withLowerCaseAliases(metadata) {
  for (const name of Object.keys(metadata)) {
    const alias = asciiLowerCase(name);
    const value = metadata[name];
    if (!Object.getOwnPropertyDescriptor(metadata, alias)) Object.defineProperty(metadata, alias, { value, writable: true, configurable: true });
  }
  return metadata;
}
