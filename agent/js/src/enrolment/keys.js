// Generates ECDSA P-256 keys with WebCrypto, and signs a device's JWTs with them.
import { fromBase64, toBase64, toBase64Url } from '../bytes.js';

const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
const encoder = new TextEncoder();

/**
 * @typedef {object} KeyPair
 * @property {string} publicKey the uncompressed SEC 1 point, in base64
 * @property {CryptoKey | string} privateKey a non-extractable key, or PKCS #8 in base64
 */

/**
 * A session that the device held with its key. It proves that the cluster once accepted the key,
 * which lets a node distinguish a revoked key from one that was lost in a restore.
 * @typedef {{ clusterId: string, epoch: string, resumeToken: string }} LastSession
 */

/**
 * @param {boolean} isExported whether the private key must be a string
 * @returns {Promise<KeyPair>}
 */
export async function generateKey(isExported) {
  const { publicKey, privateKey } = await crypto.subtle.generateKey(ALGORITHM, isExported, ['sign', 'verify']);
  return {
    publicKey: toBase64(new Uint8Array(await crypto.subtle.exportKey('raw', publicKey))),
    privateKey: isExported ? toBase64(new Uint8Array(await crypto.subtle.exportKey('pkcs8', privateKey))) : privateKey,
  };
}

/** Rejects if the private key is malformed. @param {KeyPair} key */
export async function signingKey({ privateKey }) {
  return typeof privateKey === 'string' ? crypto.subtle.importKey('pkcs8', fromBase64(privateKey), ALGORITHM, false, ['sign']) : privateKey;
}

/**
 * @param {KeyPair} key
 * @param {string} device `NAMESPACE/ID`
 * @param {number} expiry in milliseconds since the Unix epoch
 * @param {LastSession} [session]
 */
export async function signToken(key, device, expiry, session) {
  const header = JSON.stringify({ alg: 'ES256', typ: 'JWT', kid: `device:${device}` });
  // Formatted by hand, because an epoch can exceed the integers that `JSON.stringify` can write.
  const sessionClaim = session ? `,"session":{"epoch":${session.epoch},"resume_token":${JSON.stringify(session.resumeToken)}}` : '';
  const claims = `{"aud":"rollcall","exp":${Math.floor(expiry / 1_000)}${sessionClaim}}`;
  const signed = [header, claims].map((part) => toBase64Url(encoder.encode(part))).join('.');
  const signature = await crypto.subtle.sign(ALGORITHM, await signingKey(key), encoder.encode(signed));
  return `${signed}.${toBase64Url(new Uint8Array(signature))}`;
}
