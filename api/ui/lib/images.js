// Moves raw images between the user's files and disks.
//
// Invariant: a part is never passed off as the whole. A disk is described as incomplete until its
// import ends, and a file gets its contents only when all of them have arrived.

import { ApiError, get, hasCode, path, request, send } from "./api.js";
import { saveFile } from "./save.js";
import { seen, sendIf } from "./seen.js";
import { INCOMPLETE, snapshotLabel, snapshotPath } from "./snapshots.js";

/** @import * as Api from "hedgerow-api" */
/** @typedef {{ signal: AbortSignal, advance: (bytes: number) => void }} Progress */

/** Without a file to stream to, the browser holds the whole image. */
export const BUFFERED_BYTES_MAX = 2 ** 30;
/** The most that the API takes in one request. */
const PIECE_BYTES = 4 * 2 ** 20;
/** Zeros are skipped in units of the largest block size. */
const HOLE_BYTES = 64 * 2 ** 10;
/** A browser opens six connections to a host, and the page needs some. */
const PIECES_IN_FLIGHT = 3;
/** Together they outlast an election or a node's restart. */
const ATTEMPTS_MAX = 20;
const RETRY_PAUSE_MS = 3000;

/** @type {[name: string, offset: number, signature: string][]} */
const FORMATS = [
  ["qcow2", 0, "QFI\xfb"],
  ["VMDK", 0, "KDMV"],
  ["VMDK", 0, "# Disk DescriptorFile"],
  ["VHDX", 0, "vhdxfile"],
  ["VHD", 0, "conectix"],
  ["VDI", 64, "\x7f\x10\xda\xbe"],
  ["gzip", 0, "\x1f\x8b\x08"],
  ["xz", 0, "\xfd7zXZ\0"],
  ["zstd", 0, "\x28\xb5\x2f\xfd"],
  ["bzip2", 4, "1AY&SY"],
  ["lz4", 0, "\x04\x22\x4d\x18"],
  ["QED", 0, "QED\0"],
  ["tar or OVA", 257, "ustar"],
  ["zip", 0, "PK\x03\x04"],
];

/**
 * The format of a file that is not a raw image.
 * @param {Blob} file
 */
export async function foreignFormat(file) {
  const head = String.fromCharCode(...new Uint8Array(await file.slice(0, 512).arrayBuffer()));
  return FORMATS.find(([, offset, signature]) => head.startsWith(signature, offset))?.[0];
}

/**
 * The ranges of `piece` that are not all zeros.
 * @param {Uint8Array} piece whole blocks
 */
export function dataRanges(piece) {
  const words = new Int32Array(piece.buffer, piece.byteOffset, piece.length / 4);
  /** @type {[start: number, end: number][]} */
  const ranges = [];
  for (let start = 0; start < piece.length; start += HOLE_BYTES) {
    const end = Math.min(start + HOLE_BYTES, piece.length);
    if (words.subarray(start / 4, end / 4).every((word) => word === 0)) continue;
    const last = ranges.at(-1);
    if (last?.[1] === start) last[1] = end;
    else ranges.push([start, end]);
  }
  return ranges;
}

/**
 * Rejects if the disk was deleted, even if another has its name now.
 * @param {Api.DiskDetails} disk
 */
async function checkSame({ name, id }) {
  const now = await get(path`/disks/${name}`);
  if (now.id !== id) throw new ApiError(404, "not_found", `${name} was deleted meanwhile.`);
  return seen.disk(now);
}

/**
 * Repeats a change of `disk` while the cluster is busy or away.
 * @param {Api.DiskDetails} disk
 * @param {AbortSignal} signal
 * @param {() => Promise<unknown>} change
 */
async function withRetries(disk, signal, change) {
  for (let attempt = 1; ; attempt += 1) {
    signal.throwIfAborted();
    try {
      if (attempt > 1) await checkSame(disk);
      return await change();
    } catch (error) {
      const mayPass = error instanceof ApiError && [0, 408, 429, 503].includes(error.status);
      if (!mayPass || signal.aborted || attempt === ATTEMPTS_MAX) throw error;
    }
    await new Promise((resume) => setTimeout(resume, RETRY_PAUSE_MS));
  }
}

/**
 * @param {Blob} file
 * @param {Api.DiskDetails} disk
 * @param {Progress} progress
 */
async function upload(file, disk, { signal: cancel, advance }) {
  const failure = new AbortController();
  const signal = AbortSignal.any([cancel, failure.signal]);
  let next = 0;
  const work = async () => {
    while (next < file.size) {
      signal.throwIfAborted();
      const offset = next;
      next += PIECE_BYTES;
      const read = new Uint8Array(await file.slice(offset, next).arrayBuffer());
      const piece = new Uint8Array(Math.ceil(read.length / disk.block_size) * disk.block_size);
      piece.set(read);
      for (const [start, end] of dataRanges(piece)) {
        const at = offset + start;
        const target = path`/disks/${disk.name}/image?offset=${at}&fill=${disk.id}&force=true`;
        const data = piece.subarray(start, end);
        await withRetries(disk, signal, () => send("PUT", target, data, signal));
      }
      advance(read.length);
    }
  };
  const worker = () => work().catch((error) => failure.abort(error));
  await Promise.all(Array.from({ length: PIECES_IN_FLIGHT }, worker));
  signal.throwIfAborted();
}

/**
 * Creates the disk of an import, and returns the work that fills it. If that fails or is
 * cancelled, it deletes the disk.
 * @param {Blob} file
 * @param {Api.DiskSpec} spec
 */
export async function prepareImport(file, spec) {
  // A schedule would snapshot the disk half filled, and protection would keep it after a failure.
  const { description = "", protected: isProtected, schedule, ...rest } = spec;
  const mark = `${INCOMPLETE}: its import is running or was interrupted`;
  /** @type {Api.DiskDetails} */
  const disk = await send("POST", "/disks", { ...rest, description: mark });
  const target = path`/disks/${disk.name}`;
  return async (/** @type {Progress} */ progress) => {
    try {
      await upload(file, disk, progress);
    } catch (cause) {
      const outcome = await checkSame(disk)
        .then((now) => sendIf(now, "DELETE", `${target}?force=true`))
        .then(() => "The disk is deleted.")
        .catch((error) => (hasCode(error, "not_found") ? "" : "Delete the incomplete disk."));
      const reason = progress.signal.aborted ? "" : /** @type {Error} */ (cause).message;
      throw new Error([reason.replace(/(?<=[^.])$/, "."), outcome].join(" ").trim(), { cause });
    }
    // All data has arrived: it is too late to cancel.
    await withRetries(disk, new AbortController().signal, async () => {
      const change = { description, protected: isProtected, schedule };
      await sendIf(await checkSame(disk), "PATCH", target, change);
    });
  };
}

/** Whether the browser can write a download to a file as it arrives. */
export function canStreamToFile() {
  return "showSaveFilePicker" in window;
}

/**
 * Collects what is written, and saves it as a download at the end.
 * @param {string} name
 */
function bufferedFile(name) {
  /** @type {BlobPart[]} */
  const parts = [];
  return new WritableStream({
    write: (chunk) => void parts.push(new Blob([chunk])),
    close: () => saveFile(name, new Blob(parts, { type: "application/octet-stream" })),
  });
}

/**
 * Asks where to save a file, and returns the work that downloads `target` to it; null if the user
 * chose no file.
 * @param {string} name
 * @param {string} target below /api/v1
 * @param {number} [size] in bytes, if it cannot change; else the answer's own is checked
 */
export async function prepareSaving(name, target, size) {
  const suggestedName = name.replaceAll(":", "-");
  /** @type {FileSystemFileHandle | undefined} */
  let handle;
  try {
    handle = await /** @type {any} */ (window).showSaveFilePicker?.({ suggestedName });
  } catch (error) {
    if (/** @type {Error} */ (error).name === "AbortError") return null;
    throw error;
  }
  return async (/** @type {Progress} */ { signal, advance }) => {
    const { body, headers } = await request("GET", target, undefined, signal);
    let left = size ?? Number(headers.get("Content-Length"));
    const counter = new TransformStream({
      transform(chunk, output) {
        left -= chunk.length;
        advance(chunk.length);
        output.enqueue(chunk);
      },
      flush() {
        if (left > 0 || (size && left < 0)) throw new Error("The download has the wrong size.");
      },
    });
    const file = handle ? await handle.createWritable() : bufferedFile(suggestedName);
    await body?.pipeThrough(counter).pipeTo(file, { signal });
  };
}

/**
 * As `prepareSaving`, for a snapshot's image.
 * @param {Api.Snapshot} snapshot
 */
export function prepareDownload(snapshot) {
  const [name, target] = [`${snapshotLabel(snapshot)}.raw`, `${snapshotPath(snapshot)}/image`];
  return prepareSaving(name, target, snapshot.size_bytes);
}
