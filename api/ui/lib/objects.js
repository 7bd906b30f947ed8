// Moves objects between the user's files and a bucket.
//
// Invariant: an object is only ever saved to a file, never shown in the page.

import { API, ApiError, get, path, problemOf, token, withQuery } from "./api.js";
import { prepareSaving } from "./images.js";

/** @import { Progress } from "./images.js" */

/** The most that the API takes in one request. */
export const UPLOAD_BYTES_MAX = 5 * 2 ** 30;
export const KEY_BYTES_MAX = 1024;

/**
 * @param {string} bucket
 * @param {string} key
 */
export function objectPath(bucket, key) {
  return path`/buckets/${bucket}/object?key=${key}`;
}

/**
 * The folders from the top down to `prefix`, each with the prefix that opens it.
 * @param {string} prefix
 */
export function folders(prefix) {
  let reached = "";
  const names = prefix.match(/[^/]*\/|[^/]+$/g) ?? [];
  return names.map((name) => ({ name, prefix: (reached += name) }));
}

/**
 * @param {string} bucket
 * @param {string} key
 */
export async function exists(bucket, key) {
  const list = path`/buckets/${bucket}/objects`;
  const { items } = await get(withQuery(list, { prefix: key, limit: 1 }));
  return items[0]?.key === key;
}

/**
 * Uses XMLHttpRequest, since `fetch` does not report the progress of an upload.
 * @param {string} target as `objectPath` returns it
 * @param {File} file
 * @param {boolean} replace
 * @param {Progress} progress
 * @returns {Promise<void>}
 */
export function upload(target, file, replace, { signal, advance }) {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const request = new XMLHttpRequest();
    const abort = () => request.abort();
    let sent = 0;
    request.open("PUT", API + target);
    request.setRequestHeader("Authorization", `Bearer ${token.value}`);
    request.setRequestHeader("Content-Type", file.type || "application/octet-stream");
    if (!replace) request.setRequestHeader("If-None-Match", "*");
    request.upload.onprogress = ({ loaded }) => {
      advance(loaded - sent);
      sent = loaded;
    };
    request.onload = async () => {
      const { status, responseText } = request;
      if (status === 200) resolve();
      else reject(await problemOf(new Response(responseText, { status })));
    };
    request.onerror = () => {
      const text = `The connection broke. ${file.name} may or may not have been stored.`;
      reject(new ApiError(0, "unreachable", text));
    };
    request.onabort = () => reject(signal.reason);
    request.onloadend = () => signal.removeEventListener("abort", abort);
    signal.addEventListener("abort", abort);
    request.send(file);
  });
}

/**
 * Asks where to save the object, and returns the work that downloads it; null if the user chose
 * no file.
 * @param {string} bucket
 * @param {{ key: string, version?: string }} object
 */
export function prepareObjectDownload(bucket, { key, version }) {
  const name = key.split("/").findLast((part) => !/^\.*$/.test(part)) ?? "object";
  if (!version) return prepareSaving(name, objectPath(bucket, key));
  return prepareSaving(name, path`/buckets/${bucket}/versions/${version}?key=${key}`);
}
