// Makes a private key and its certificate signing request (RFC 2986), so that no node sees the key.

const SEQUENCE = 0x30;
const INTEGER = 0x02;
const BIT_STRING = 0x03;
const ATTRIBUTES = 0xa0;
/** The object identifier of ecdsa-with-SHA256. */
const ALGORITHM = [0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x02];

/**
 * A DER value of less than 256 bytes.
 * @param {number} tag
 * @param {number[][]} parts
 */
function der(tag, ...parts) {
  const body = parts.flat();
  return [tag, ...(body.length > 0x7f ? [0x81] : []), body.length, ...body];
}

/** @param {number[]} digits of a positive number, big-endian */
function integer(digits) {
  const shortest = digits.slice(digits.findIndex((digit) => digit > 0));
  return der(INTEGER, shortest[0] > 0x7f ? [0] : [], shortest);
}

/**
 * @param {string} label
 * @param {number[]} bytes
 */
function pem(label, bytes) {
  const lines = btoa(String.fromCharCode(...bytes)).replace(/.{1,64}/g, "$&\n");
  return `-----BEGIN ${label}-----\n${lines}-----END ${label}-----\n`;
}

/** Both in PEM. The request has no subject: the authority writes its own. */
export async function newSigningRequest() {
  const { subtle } = crypto;
  if (!subtle) throw new Error("The browser makes keys only on a page with HTTPS.");
  const bytes = (/** @type {ArrayBuffer} */ buffer) => [...new Uint8Array(buffer)];
  const keys = await subtle.generateKey({ name: "ECDSA", namedCurve: "P-256" }, true, ["sign"]);
  const publicKey = bytes(await subtle.exportKey("spki", keys.publicKey));
  const info = der(SEQUENCE, der(INTEGER, [0]), der(SEQUENCE), publicKey, der(ATTRIBUTES));
  const method = { name: "ECDSA", hash: "SHA-256" };
  const halves = bytes(await subtle.sign(method, keys.privateKey, new Uint8Array(info)));
  const signature = der(SEQUENCE, integer(halves.slice(0, 32)), integer(halves.slice(32)));
  const request = der(SEQUENCE, info, der(SEQUENCE, ALGORITHM), der(BIT_STRING, [0], signature));
  const key = bytes(await subtle.exportKey("pkcs8", keys.privateKey));
  return { key: pem("PRIVATE KEY", key), request: pem("CERTIFICATE REQUEST", request) };
}
