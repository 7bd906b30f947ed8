// Requests to the REST API, with the session's bearer token.

import { keyWords, sentence } from "./format.js";
import { Store } from "./store.js";

/** @typedef {"GET" | "POST" | "PUT" | "PATCH" | "DELETE"} Method */

/** Longer than the server works on a request; without it a dead connection would stop polling. */
const TIMEOUT_MS = 90_000;

/** Relative to this file, because a reverse proxy may serve the UI below a prefix. */
export const API = new URL("../../api/v1", import.meta.url).href;

/** The bearer token; null when nobody is signed in. */
export const token = new Store(/** @type {string | null} */ (null));

/** Ends the requests of a user who leaves, so that the next one sees none of their answers. */
let leaving = new AbortController();
token.subscribe(() => {
  leaving.abort();
  leaving = new AbortController();
});

/** Set each time the server refuses the token. */
export const rejection = new Store(/** @type {ApiError | null} */ (null));

/** Set to the warnings of each answer that has some. */
export const warnings = new Store(/** @type {string[]} */ ([]));

/** A problem that the API reported, or with status 0 the lack of an answer. */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {string} code
   * @param {string} message
   */
  constructor(status, code, message) {
    super(message);
    this.status = status;
    this.code = code;
  }
}

/**
 * @param {unknown} error
 * @param {string} code
 */
export function hasCode(error, code) {
  return error instanceof ApiError && error.code === code;
}

/**
 * A template tag that percent-encodes the values in a path.
 * @param {TemplateStringsArray} parts
 * @param {(string | number)[]} values
 */
export function path(parts, ...values) {
  return String.raw(parts, ...values.map(encodeURIComponent));
}

/**
 * A path with the parameters that have a value.
 * @param {string} base
 * @param {Record<string, string | number | boolean | null | undefined>} parameters
 */
export function withQuery(base, parameters) {
  const query = new URLSearchParams();
  for (const [key, value] of Object.entries(parameters)) if (value) query.set(key, String(value));
  return query.size > 0 ? `${base}${base.includes("?") ? "&" : "?"}${query}` : base;
}

/** @param {Response} response */
export async function problemOf(response) {
  const problem = await response.json().catch(() => null);
  const detail = problem?.detail ?? `The server answered with status ${response.status}.`;
  // Such a detail starts with the keys of the field.
  const field = problem?.field;
  const text = field ? keyWords(field.split(".").at(-1)) + detail.slice(field.length) : detail;
  return new ApiError(response.status, problem?.code ?? "", sentence(text));
}

/**
 * The texts of a response's `Warning` headers, which the server writes with Rust's escapes.
 * @param {Headers} headers
 */
export function warningsOf(headers) {
  /** @type {(escape: string, code: string | undefined, character: string) => string} */
  const unescape = (_, code, character) => {
    if (code) return String.fromCodePoint(parseInt(code, 16));
    return "nrt".includes(character) ? " " : character;
  };
  const quoted = (headers.get("Warning") ?? "").matchAll(/299 - "((?:[^"\\]|\\.)*)"/g);
  return [...quoted].map(([, text]) => text.replace(/\\(?:u\{([0-9a-f]{1,6})\}|(.))/g, unescape));
}

/** @param {Method} method */
function unreachable(method) {
  const outcome = method === "GET" ? "" : " The change may or may not have been made.";
  return new ApiError(0, "unreachable", `The server does not answer.${outcome}`);
}

/**
 * A successful response, whose body is still to be read. Only `signal` limits its time.
 * @param {Method} method
 * @param {string} target below /api/v1
 * @param {object | undefined} content sent as JSON, unless it is a Uint8Array
 * @param {AbortSignal} signal
 * @param {Record<string, string>} [condition] the header If-Match or If-None-Match
 */
export async function request(method, target, content, signal, condition) {
  const used = token.value;
  const headers = new Headers({ ...condition, Authorization: `Bearer ${used}` });
  const isRaw = content instanceof Uint8Array;
  if (content) headers.set("Content-Type", `application/${isRaw ? "octet-stream" : "json"}`);
  const body = isRaw ? /** @type {BodyInit} */ (content) : content && JSON.stringify(content);
  const response = await fetch(API + target, { method, headers, signal, body }).catch(() => {
    throw unreachable(method);
  });
  if (response.ok) return response;
  const error = await problemOf(response);
  if (response.status === 401 && used === token.value) rejection.set(error);
  throw error;
}

/**
 * As `send`, for a caller that shows the warnings itself.
 * @param {Method} method
 * @param {string} target below /api/v1
 * @param {object} [body]
 * @param {AbortSignal} [cancel]
 * @param {Record<string, string>} [condition]
 * @returns {Promise<{ json: any, warnings: string[], headers: Headers }>}
 */
export async function exchange(method, target, body, cancel, condition) {
  const limits = [AbortSignal.timeout(TIMEOUT_MS), leaving.signal];
  const signal = AbortSignal.any(cancel ? [...limits, cancel] : limits);
  const response = await request(method, target, body, signal, condition);
  try {
    const json = JSON.parse((await response.text()) || "null");
    return { json, warnings: warningsOf(response.headers), headers: response.headers };
  } catch {
    throw unreachable(method);
  }
}

/**
 * Makes a request, and publishes the warnings of its response.
 * @param {Method} method
 * @param {string} target below /api/v1
 * @param {object} [body]
 * @param {AbortSignal} [cancel]
 * @returns {Promise<any>} the JSON of the response; null if it has none
 */
export async function send(method, target, body, cancel) {
  const answer = await exchange(method, target, body, cancel);
  if (answer.warnings.length > 0) warnings.set(answer.warnings);
  return answer.json;
}

/**
 * @param {string} target
 * @param {AbortSignal} [cancel]
 */
export function get(target, cancel) {
  return send("GET", target, undefined, cancel);
}
