// Backups that are damaged or gone, against `hedgerow dev`. The tests build on each other.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { mkdir, rename, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { after, test } from "node:test";
import { loaded, openBrowser, until } from "./browser.js";

const { origin } = new URL(process.env.HEDGEROW_API ?? "");
const token = process.env.HEDGEROW_TOKEN;
const { browser, page, problems } = await openBrowser(origin);
const dialog = page.getByRole("dialog");
const restore = dialog.getByRole("button", { name: "Restore", exact: true });
after(() => browser.close());

/**
 * @param {string} method
 * @param {string} path
 * @param {object} [body] raw bytes or JSON
 */
async function api(method, path, body) {
  const isRaw = body instanceof Uint8Array;
  const type = isRaw ? "application/octet-stream" : "application/json";
  const headers = { Authorization: `Bearer ${token}`, "Content-Type": type };
  const request = { method, headers, body: isRaw ? body : JSON.stringify(body) };
  const response = await fetch(`${origin}/api/v1${path}`, request);
  const text = await response.text();
  assert.ok(response.ok, text);
  return JSON.parse(text || "null");
}

/**
 * Runs a job at the target, and returns the state in which its task ends.
 * @param {string} method
 * @param {string} path
 * @param {object} [body]
 */
async function job(method, path, body) {
  const { id } = await api(method, `/backup-targets/vault${path}`, body);
  return until(async () => {
    const { state } = await api("GET", `/tasks/${id}`);
    return state !== "running" && state;
  });
}

/**
 * @param {string} route
 * @param {string} heading
 */
async function visit(route, heading) {
  await page.goto(`${origin}/#/${route}`);
  await page.reload();
  await loaded(page, heading);
}

const lastGood = async () => (await api("GET", "/backup-schedules?disk=ledger")).items[0].last_good;
const hasAlert = async () =>
  (await api("GET", "/alerts")).items.some(({ id }) => id === "backup_failed:ledger");

/** @param {RegExp} cause */
async function scheduleFails(cause) {
  assert.equal(await lastGood(), null);
  await until(hasAlert);
  await visit("backups", "Backups");
  const table = page.getByRole("table", { name: "Scheduled backups" });
  const row = await table.getByRole("row", { name: /^ledger/ }).innerText();
  assert.match(row, /None\s+Failed/);
  assert.match(row, cause);
}

const url = join(process.env.HEDGEROW_FOLDER, "vault");
const data = new Uint8Array(2 ** 20).fill(7);
const access = { ip_ranges: ["10.0.0.7/32"] };
await mkdir(url);
await api("POST", "/backup-targets", { name: "vault", url });
await api("POST", "/disks", { name: "ledger", size_bytes: data.length, access });
await api("PUT", "/disks/ledger/image?offset=0", data);
const schedule = { target: "vault", every_seconds: 365 * 86_400, keep_last: 1 };
await api("PUT", "/backup-schedules/disk:ledger", schedule);
await page.goto(`${origin}/#token=${token}`);
await loaded(page, "Dashboard");

test("a restore says that it keeps the rules, and stays open at a taken name", async () => {
  await until(lastGood);
  await visit("backups/vault", "vault");
  await page.getByRole("button", { name: /^Restore/ }).click();
  assert.match(await dialog.locator("summary").innerText(), /Access\s+As the original/);
  await dialog.getByLabel("Name of the new disk").fill("ledger");
  await restore.click();
  await dialog.getByText(/"ledger" exists/).waitFor();
  await dialog.getByLabel("Name of the new disk").fill("ledger-2");
  await restore.click();
  await dialog.waitFor({ state: "detached" });
  assert.deepEqual((await api("GET", "/disks/ledger-2")).access.ip_ranges, access.ip_ranges);
});

test("an open dialog keeps its choices when a poll fails", async () => {
  await visit("backups/vault", "vault");
  await page.getByRole("button", { name: "Back up", exact: true }).click();
  const disk = dialog.getByLabel("Disk", { exact: true });
  await disk.selectOption("ledger");
  const json = { code: "unavailable", detail: "the root metadata group is unavailable" };
  await page.route("**/api/v1/**", (request) => request.fulfill({ status: 503, json }));
  const refused = page.waitForResponse(/\/disks\?/);
  // A tab that is shown again loads all of its resources at once.
  await page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
  await refused;
  await page.locator("main").getByText("This could not be loaded").first().waitFor();
  assert.equal(await disk.inputValue(), "ledger");
  assert.ok((await disk.locator("option").allTextContents()).includes("ledger-2"));
  await page.unrouteAll();
  await page.keyboard.press("Escape");
  // The browser logs each refusal.
  for (const problem of problems.splice(0)) assert.match(problem, /503/);
});

test("a damaged backup fails its schedule, and is restored only on request", async () => {
  const hash = createHash("sha256").update(data).digest("hex");
  await until(async () => (await api("GET", "/disks/ledger-2")).description === "");
  await writeFile(join(url, "chunks", hash.slice(0, 2), hash), "rot");
  assert.equal(await job("POST", "/verify", {}), "failed");
  await scheduleFails(/is damaged/);

  await visit("backups/vault", "vault");
  await page.getByRole("button", { name: /^Restore/ }).click();
  assert.ok(await restore.isDisabled());
  await dialog.getByLabel("Restore it with zeros").check();
  await restore.click();
  await page.getByText(/1 MiB of the backup were damaged/).waitFor();
});

test("the schedule replaces that backup, and fails again when that is deleted", async () => {
  const id = await until(lastGood);
  await until(async () => !(await hasAlert()));
  assert.equal(await job("DELETE", `/backups/${id}`), "succeeded");
  await scheduleFails(/is gone/);
  await api("DELETE", "/backup-schedules/disk:ledger");
  assert.deepEqual(problems, []);
});

test("an unfinished disk gets another description only with consent", async () => {
  await api("POST", "/disks", { name: "half", size_bytes: data.length, description: "INCOMPLETE" });
  await visit("disks/half", "half");
  await page.getByRole("button", { name: "Edit", exact: true }).click();
  await dialog.getByLabel("Description").fill("Orders");
  await dialog.getByRole("button", { name: "Save" }).click();
  await dialog.getByLabel("Use it as it is").waitFor();
  assert.equal((await api("GET", "/disks/half")).description, "INCOMPLETE");
  await api("DELETE", "/disks/half");
});

test("a target whose directory is gone shows an error", async () => {
  await rename(url, `${url}-moved`);
  await visit("backups/vault", "vault");
  await page.getByRole("alert").getByText("is its file system still mounted?").waitFor();
  assert.equal(await page.getByText("No backups yet").count(), 0);
  await api("DELETE", "/backup-targets/vault");
});
