// Drives the web UI in Chromium against a running `hedgerow dev`; `cargo xtask e2e ui` starts both.
// The steps build on each other. HEDGEROW_API is its URL, and HEDGEROW_TOKEN an admin's token.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { after, test } from "node:test";
import { loaded, openBrowser, overflow, tabTo } from "./browser.js";
import { BUCKET, DISK, FOLDER, PAGES, SHARE } from "./console-pages.js";

const { origin } = new URL(process.env.HEDGEROW_API ?? "");
const token = process.env.HEDGEROW_TOKEN ?? "";

const DESCRIPTION = `<img src="/nowhere"><b>bold</b> &amp; ${"long".repeat(30)}`;

const { browser, page, problems } = await openBrowser(origin);
const { keyboard } = page;
const dialog = page.getByRole("dialog");
const button = (/** @type {string} */ name) => page.getByRole("button", { name, exact: true });
after(() => browser.close());

let hasFailed = false;

/**
 * A test that is skipped after a failure, and fails if the page has had a problem.
 * @param {string} name
 * @param {() => Promise<void>} run
 */
function step(name, run) {
  test(name, async (context) => {
    if (hasFailed) return context.skip("an earlier step failed");
    try {
      await run();
      assert.deepEqual(problems, []);
    } catch (error) {
      hasFailed = true;
      context.diagnostic([...problems, await page.locator("body").innerText()].join("\n"));
      throw error;
    }
  });
}

/**
 * @param {string} method
 * @param {string} path
 * @param {object} [body]
 */
function api(method, path, body) {
  const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json" };
  return fetch(`${origin}/api/v1${path}`, { method, headers, body: JSON.stringify(body) });
}

/**
 * @param {string} route
 * @param {string} heading
 */
async function visit(route, heading) {
  await page.goto(`${origin}/#/${route}`);
  await loaded(page, heading);
}

step("the login link signs in, and its token leaves the address and the history", async () => {
  await page.goto(`${origin}/#token=${token}`);
  await loaded(page, "Dashboard");
  const devtools = await page.context().newCDPSession(page);
  const { entries } = await devtools.send("Page.getNavigationHistory");
  assert.deepEqual(entries.map(({ url }) => url).slice(1), [`${origin}/#/`]);
});

step("Escape closes a dialog and returns the focus", async () => {
  await tabTo(button("Add disk"));
  await keyboard.press("Enter");
  await dialog.getByRole("heading", { name: "Add New Virtual Disk" }).waitFor();
  await keyboard.press("Escape");
  await dialog.waitFor({ state: "detached" });
  assert.equal(await page.locator(":focus").innerText(), "Add disk");
});

step("a disk is created with the keyboard alone", async () => {
  await keyboard.press("Enter");
  await dialog.waitFor();
  await keyboard.type(DISK);
  await tabTo(dialog.getByLabel("Size", { exact: true }));
  await keyboard.type("2");
  await tabTo(dialog.getByLabel("Description"));
  await keyboard.insertText(DESCRIPTION);
  await tabTo(dialog.locator("summary", { hasText: "Storage policy" }));
  await keyboard.press("Enter");
  await tabTo(dialog.getByLabel("Encryption", { exact: true }));
  await keyboard.press("ArrowDown");
  for (const label of ["Deduplicate", "Cache at the proxies", "Compress new writes"]) {
    await tabTo(dialog.getByRole("checkbox", { name: label }));
    await keyboard.press("Space");
  }
  await tabTo(button("Create disk"));
  await keyboard.press("Enter");
  await loaded(page, DISK);
  const disk = await (await api("GET", `/disks/${DISK}`)).json();
  const made = [disk.size_bytes, disk.description, disk.policy.compression];
  assert.deepEqual(made, [2 * 2 ** 30, DESCRIPTION, true]);
  const { encryption, deduplication, client_cache: isCached } = disk.policy;
  assert.deepEqual([encryption, deduplication, isCached], ["xchacha20-poly1305", true, true]);
  await page.getByText("Saved by deduplication").waitFor();
});

step("markup in a description stays text", async () => {
  for (const [route, heading] of PAGES.slice(1, 3)) {
    await visit(route, heading);
    await page.getByText(DESCRIPTION, { exact: true }).waitFor();
    assert.equal(await page.locator("main img, main b").count(), 0);
  }
});

/**
 * Whether the line of writes is drawn in the upper half of the IOPS chart. Runs in the browser.
 * @param {Element} chart
 */
function showsWrites(chart) {
  const canvas = /** @type {HTMLCanvasElement} */ (chart.querySelector("canvas"));
  const { data } = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height / 2);
  const isOrange = (/** @type {number} */ at) => data[at] > data[at + 2] + 100;
  return data.some((_, at) => at % 4 === 0 && isOrange(at));
}

step("writes to the URL on the disk's page show in its chart", async () => {
  const chart = page.getByRole("region", { name: "IOPS" });
  const writes = chart.getByRole("definition").last();
  await writes.getByText("0", { exact: true }).waitFor();
  assert.equal(await chart.evaluate(showsWrites), false);
  await page.getByRole("radio", { name: "NVMe/TCP" }).check();
  await page.getByText(/nvme connect --transport=tcp --traddr=127/).waitFor();
  await page.getByRole("radio", { name: "NBD" }).check();
  const url = await page.getByText(/^nbd:\/\//).innerText();
  // A deduplicating disk would store nothing of zeros.
  const options = ["-w", "--pattern=7", "-f", "raw", "-s", "4k", "-d", "8", "-c", "100000000"];
  const load = spawn("qemu-img", ["bench", ...options, url], { stdio: "inherit" });
  const ended = once(load, "exit");
  try {
    await writes.getByText(/^[1-9]/).waitFor();
    await page.waitForFunction(showsWrites, await chart.elementHandle(), { polling: 250 });
    await page.locator(".site .server").nth(2).waitFor();
  } finally {
    load.kill();
    await ended;
  }
});

step("a clone of a snapshot shows in the tree, also below a deleted parent", async () => {
  await button("Snapshot").click();
  await dialog.getByLabel("Name", { exact: true }).fill("Before:1");
  await dialog.getByLabel("Description").fill(DESCRIPTION);
  await keyboard.press("Enter");
  await page.getByRole("table", { name: "Snapshots" }).getByText(DESCRIPTION).waitFor();
  for (const [opener, name] of [
    ["Clone Before:1", "child"],
    ["Clone", "grandchild"],
  ]) {
    await button(opener).click();
    await dialog.getByLabel("Name", { exact: true }).fill(name);
    await keyboard.press("Enter");
    await loaded(page, name);
  }
  assert.ok((await api("DELETE", "/disks/child?force=true")).ok);
  await page.getByRole("link", { name: "Clones" }).click();
  const tree = page.getByRole("group", { name: "Tree of clones" });
  await tree.locator("li li li").getByText("grandchild", { exact: true }).waitFor();
  await tree.locator("li li .deleted").getByText(`From ${DISK}@Before:1`).waitFor();
  assert.deepEqual(await tree.getByRole("link").allInnerTexts(), [DISK]);
});

step("a share is created with an export, which is edited, and has its mount command", async () => {
  await visit("shares", "Shares");
  await button("Add share").first().click();
  await dialog.getByLabel("Name", { exact: true }).fill(SHARE);
  await dialog.getByText("Exports", { exact: true }).click();
  await button("Add export").click();
  await dialog.getByLabel("Clients").fill("10.0.0.0/24");
  await button("Create share").click();
  await loaded(page, SHARE);
  await button("Edit exports").click();
  await dialog.getByLabel("Access").selectOption("ro");
  await button("Save").click();
  await page.getByRole("definition").getByText("Read-only").waitFor();
  const { access, share } = await (await api("GET", `/disks/${SHARE}`)).json();
  const [{ clients, read_only: isReadOnly, squash }] = access.exports;
  assert.deepEqual([clients, isReadOnly, squash], ["10.0.0.0/24", true, "root"]);
  await page.getByText(share.mount_command).waitFor();
});

step("a file is uploaded to a folder, stays text, and is downloaded and deleted", async () => {
  const name = `<img src=x> ${"long".repeat(20)}.html`;
  const buffer = Buffer.from("<script>alert(1)</script>");
  await visit("buckets", "Buckets");
  await button("Add bucket").first().click();
  await dialog.getByLabel("Name", { exact: true }).fill(BUCKET);
  await keyboard.press("Enter");
  await loaded(page, BUCKET);
  await button("Upload").click();
  const files = [name, "other"].map((one) => ({ name: one, mimeType: "text/html", buffer }));
  await dialog.getByLabel("Files").setInputFiles(files);
  await dialog.getByLabel("Folder").fill(FOLDER);
  await keyboard.press("Enter");
  await page.getByText("Upload of 2 files is complete.").waitFor();
  await page.getByRole("link", { name: FOLDER }).click();
  await page.getByText(name, { exact: true }).waitFor();
  assert.equal(await page.locator("main img").count(), 0);

  // A test cannot answer the browser's file picker.
  await page.evaluate(() => Reflect.deleteProperty(window, "showSaveFilePicker"));
  const download = page.waitForEvent("download");
  await button(`Download ${FOLDER}${name}`).click();
  assert.deepEqual(await readFile(await (await download).path()), buffer);
  await button(`Delete ${FOLDER}other`).click();
  await button("Delete object").click();
  await page.getByRole("table").getByText("other").waitFor({ state: "detached" });
  assert.equal((await (await api("GET", `/buckets/${BUCKET}`)).json()).objects, 1);
});

step("a pool is drained and takes data again, and a mistyped drive is refused", async () => {
  await visit("nodes/node-2", "node-2");
  await page.getByText("Keeps metadata · Stores data · Serves hosts").waitFor();
  const pools = page.getByRole("table", { name: "Storage pools" });
  const choose = async (/** @type {string} */ entry) => {
    await pools.getByRole("button", { name: /^Actions on/ }).click();
    await pools.getByRole("button", { name: entry, exact: true }).click();
  };
  await choose("Drain");
  await dialog.getByRole("button", { name: "Drain", exact: true }).click();
  await pools.getByText(/^Drain(ing|ed)$/).waitFor();
  await choose("Stop draining");
  await pools.getByText("OK", { exact: true }).waitFor();
  await button("Add pool").click();
  await dialog.getByLabel("Directory", { exact: true }).fill("mistyped");
  await dialog.getByLabel("Capacity", { exact: true }).fill("100");
  await dialog.getByRole("button", { name: "Add pool" }).click();
  await dialog.getByText(/mount the drive there/).waitFor();
  // The browser logs each refusal.
  assert.match(problems.pop() ?? "", /422/);
  await keyboard.press("Escape");
});

step("a backup schedule is set, and says why its backup has failed", async () => {
  await api("POST", "/backup-targets", { name: "far", url: "/dev/null/backups", check: false });
  await visit("backups", "Backups");
  await button("Add schedule").click();
  await dialog.getByLabel("Disk", { exact: true }).selectOption(SHARE);
  await dialog.getByLabel("Counted from (UTC)").fill("02:30");
  await button("Save schedule").click();
  const row = page.getByRole("table", { name: "Scheduled backups" }).getByRole("row").nth(1);
  await row.getByText("Not a directory").waitFor({ timeout: 60_000 });
  const { schedule } = (await (await api("GET", "/backup-schedules")).json()).items[0];
  assert.deepEqual([schedule.every_seconds, schedule.at_seconds], [86_400, 9000]);
  assert.match(await row.innerText(), /The newest 7\s+(in \d|now|running)/);
  await visit(`disks/${SHARE}`, SHARE);
  await page.getByText("Last good: None").waitFor();
});

step("a second schedule for a disk asks before it replaces the first", async () => {
  const kept = async () =>
    (await (await api("GET", "/backup-schedules")).json()).items[0].schedule.keep_last;
  await visit("backups", "Backups");
  await button("Add schedule").click();
  await dialog.getByLabel("Disk", { exact: true }).selectOption(SHARE);
  await dialog.getByLabel("Keep the newest").fill("2");
  await button("Save schedule").click();
  await dialog.getByText(/replaces the schedule to far every 1d .* keeping last 7/).waitFor();
  assert.equal(await kept(), 7);
  await button("Replace schedule").click();
  await page.getByRole("table", { name: "Scheduled backups" }).getByText("The newest 2").waitFor();
  assert.equal(await kept(), 2);
});

step("the dashboard tells of an overcommit, and the history has the writes", async () => {
  await api("POST", "/disks", { name: "vast", size_bytes: 2 ** 50 });
  await visit("", "Dashboard");
  const room = page.getByRole("region", { name: "Room left" });
  const { outlook } = await (await api("GET", "/status")).json();
  const verdict = outlook.lacks_only_spare_node ? "Loses no data" : "Cannot be rebuilt";
  await room.getByText(verdict).waitFor();
  await room.getByText("Overcommitted").waitFor({ timeout: 150_000 });
  await visit(`disks/${DISK}`, DISK);
  await page.getByRole("radio", { name: "Hour" }).check();
  const chart = page.getByRole("region", { name: "IOPS" }).filter({ hasText: "Peak" });
  await chart.getByRole("definition").last().getByText(/[1-9]/).waitFor({ timeout: 150_000 });
});

step("without a quorum the dashboard is critical, and a reload waits for the cluster", async () => {
  await visit("", "Dashboard");
  const requests = /\/api\/v1\/(status|whoami)$/;
  const json = { code: "unavailable", detail: "the root metadata group is unavailable" };
  await page.route(requests, (route) => route.fulfill({ status: 503, json }));
  const health = page.getByRole("region", { name: "Health" });
  await health.getByText("no majority of its metadata nodes").waitFor();
  await page.reload();
  await page.getByRole("heading", { name: "The cluster is unavailable" }).waitFor();
  await page.unroute(requests);
  await health.waitFor();
  // The browser logs each refusal.
  for (const problem of problems.splice(0)) assert.match(problem, /503/);
});

step("the master key is rotated", async () => {
  const before = (await (await api("GET", "/kms")).json()).master_key;
  await visit("kms", "Key service");
  await button("Rotate master key").click();
  await button("Rotate").click();
  await page.getByText(/Back it up now/).waitFor();
  assert.notEqual((await (await api("GET", "/kms")).json()).master_key, before);
});

step("no page or dialog is wider than a phone", async () => {
  await page.setViewportSize({ width: 360, height: 740 });
  for (const [route, heading] of PAGES) {
    await visit(route, heading);
    assert.equal(await overflow(page), 0, heading);
  }
  await button("Menu").click();
  await page.getByRole("link", { name: "Nodes" }).click();
  await page.locator(".server a").first().click();
  await page.getByRole("table", { name: "Storage pools" }).waitFor();
  assert.equal(await overflow(page), 0, "a node");
  await page.goto(`${origin}/api/docs`);
  await page.getByRole("searchbox").fill("resize");
  await page.getByText("/disks/{name}/resize", { exact: true }).click();
  await page.getByRole("heading", { name: "Request body" }).waitFor();
  assert.equal(await overflow(page), 0, "the API reference");
  await visit("disks", "Disks");
  await button("Add disk").click();
  await dialog.getByText("Access", { exact: true }).click();
  assert.equal(await overflow(page), 0, "the dialog");
  await button("Cancel").click();
  await page.setViewportSize({ width: 1280, height: 800 });
});

step("deleting a disk needs its name", async () => {
  await visit(`disks/${DISK}`, DISK);
  await page.getByText("Not attached").waitFor();
  await button("Delete").click();
  assert.ok(await button("Delete disk").isDisabled());
  await keyboard.type(DISK);
  await button("Delete disk").click();
  await loaded(page, "Disks");
  assert.equal(await page.getByRole("link", { name: DISK }).count(), 0);
  assert.equal((await api("GET", `/disks/${DISK}`)).status, 404);
});

step("a deleted disk is undeleted under another name, and a purge needs the name", async () => {
  await visit("trash", "Trash");
  await button(`Undelete ${DISK}`).click();
  await dialog.getByLabel("Name").fill("undeleted");
  await button("Undelete").click();
  await loaded(page, "undeleted");
  await button("Delete").click();
  await dialog.getByText("or less if a pool is over").waitFor();
  await keyboard.type("undeleted");
  await button("Delete disk").click();
  await loaded(page, "Disks");
  await page.getByText("You can undelete it under Trash until").last().waitFor();
  await visit("trash", "Trash");
  await button("Purge undeleted").click();
  assert.ok(await button("Purge").isDisabled());
  await keyboard.type("undeleted");
  await button("Purge").click();
  await button("Undelete undeleted").waitFor({ state: "detached" });
  await visit("disks", "Disks");
});

step("a tenant sees only its own disks, and is signed out once its token is revoked", async () => {
  await api("POST", "/tenants", { name: "acme" });
  await api("POST", "/disks", { name: "acme-1", size_bytes: 2 ** 20, tenant: "acme" });
  const created = await api("POST", "/tokens", { name: "acme", role: "tenant", tenant: "acme" });
  await button("Sign out").click();
  await page.getByLabel("Access token").fill((await created.json()).secret);
  await keyboard.press("Enter");
  await loaded(page, "Disks");
  assert.deepEqual(await page.getByRole("table").getByRole("link").allInnerTexts(), ["acme-1"]);
  assert.equal(await page.getByRole("link", { name: "Nodes" }).count(), 0);
  assert.equal(await page.getByRole("link", { name: "Backups" }).count(), 0);
  await visit("", "Dashboard");
  await visit("disks/acme-1", "acme-1");
  await visit("audit?action=disk", "Audit log");
  assert.match(await page.locator("tbody").innerText(), /^disk.create acme-1\n(?!.*create)/s);
  assert.deepEqual(problems, []);
  await api("DELETE", "/tokens/acme");
  await page.getByRole("alert").getByText("You were signed out").waitFor();
  // The browser logs each 401.
  const logged = problems.splice(0);
  assert.deepEqual(
    logged.filter((problem) => !problem.includes("status of 401")),
    [],
  );
});
