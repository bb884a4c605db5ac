/** The version of the package. Must match package.json. */
export const VERSION = '0.4.0';
