// Access rules and actions on several disks, against `hedgerow dev`. The tests build on each other.

import assert from "node:assert/strict";
import { mkdir } from "node:fs/promises";
import { connect } from "node:net";
import { join } from "node:path";
import { after, test } from "node:test";
import { loaded, openBrowser, overflow, until } from "./browser.js";

const { origin } = new URL(process.env.HEDGEROW_API ?? "");
const token = process.env.HEDGEROW_TOKEN;
const { browser, page, problems } = await openBrowser(origin);
const dialog = page.getByRole("dialog");
const button = (name, within = page) => within.getByRole("button", { name, exact: true });
after(() => browser.close());

async function api(method, path, body) {
  const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json" };
  const url = `${origin}/api/v1${path}`;
  const response = await fetch(url, { method, headers, body: JSON.stringify(body) });
  const text = await response.text();
  assert.ok(response.ok, text);
  return JSON.parse(text || "null");
}

async function visit(route, heading) {
  await page.goto(`${origin}/#/${route}`);
  await loaded(page, heading);
}

/** Submits the dialog, and returns the result for each disk. */
async function results(action) {
  assert.equal(await overflow(page), 0);
  await button(action, dialog).click();
  const list = dialog.getByRole("list", { name: "Results" });
  await list.waitFor();
  const lines = await list.locator(".small").allInnerTexts();
  await button("Done").click();
  return lines;
}

const size = { size_bytes: 2 ** 30 };
await api("POST", "/disks", { ...size, name: "many-a", access: { ip_ranges: ["10.0.0.0/8"] } });
await api("POST", "/disks", { ...size, name: "many-b" });
await api("POST", "/disks", { ...size, name: "many-c", protected: true });
await page.goto(`${origin}/#token=${token}`);
await loaded(page, "Dashboard");

test("the sidebar shows every entry in a window of 1280 by 800", async () => {
  const nav = page.getByRole("navigation", { name: "Sections" });
  assert.equal(await nav.evaluate((it) => it.scrollHeight - it.clientHeight), 0);
});

test("a new disk has the default policy, whose fields are folded away", async () => {
  await button("Add disk").click();
  assert.ok(await dialog.getByRole("radio", { name: /^Default/ }).isChecked());
  const field = dialog.getByLabel("Encryption", { exact: true });
  assert.ok(await field.isHidden());
  await dialog.getByRole("radio", { name: /^Custom Choose/ }).check();
  await field.waitFor();
  await button("Cancel").click();
  await visit("disks/many-a", "many-a");
  await page.getByRole("definition").getByText("Default", { exact: true }).waitFor();
  assert.equal(await page.getByText("Saved by").count(), 0);
});

/** Answers the question that saving leads to, and returns the request that follows. */
async function consent(label) {
  await button("Save").click();
  const answer = dialog.getByRole("checkbox", { name: label });
  await answer.waitFor();
  assert.ok(await button("Save").isDisabled());
  await answer.check();
  const sent = page.waitForRequest((request) => request.method() === "PATCH");
  await button("Save").click();
  await dialog.waitFor({ state: "detached" });
  return (await sent).postDataJSON();
}

test("removing a disk's last address closes it, and only the word any opens it", async () => {
  await button("Edit").click();
  await dialog.getByText("Access", { exact: true }).click();
  await dialog.getByLabel("Allowed IP ranges").fill("");
  await consent("Close it to every host");
  assert.equal((await api("GET", "/disks/many-a")).closed, true);
  await button("Admit hosts").click();
  await dialog.getByLabel("Allowed IP ranges").fill("any");
  await consent("Open it to every host");
  const { access, closed } = await api("GET", "/disks/many-a");
  assert.deepEqual([access.ip_ranges, closed], [["any"], false]);
});

test("by default a new disk or share is closed, and its page admits a host", async () => {
  await api("PATCH", "/settings", { new_disks_closed: true });
  for (const noun of ["disk", "share"]) {
    await visit(`${noun}s`, noun === "disk" ? "Disks" : "Shares");
    await button(`Add ${noun}`).first().click();
    await dialog.getByLabel("Name", { exact: true }).fill(`new-${noun}`);
    await button(`Create ${noun}`).click();
    await page.getByText(`Created new-${noun}. No host may use it yet.`).waitFor();
    await page.getByText(`hedgerow disk set new-${noun} --`).waitFor();
  }
  await button("Admit hosts").click();
  await button("Add export").click();
  await dialog.getByLabel("Clients").fill("10.0.0.7");
  await dialog.getByLabel("Source ports").selectOption("secure");
  await button("Save").click();
  await page.getByText("Root acts as 65534:65534 · Ports below 1024").waitFor();
  await button("Edit exports").click();
  await button("Remove export 1").click();
  await consent("Close it to every host");
  assert.equal((await api("GET", "/disks/new-share")).closed, true);
  await visit("settings", "Settings");
  await button("Edit").click();
  await dialog.getByLabel("Open new disks and shares to every host").check();
  assert.deepEqual(await consent(/^Open new disks and shares$/), { new_disks_closed: false });
});

test("a disk gets another tenant only with consent to the access that it keeps", async () => {
  await visit("tenants", "Tenants");
  await button("Add tenant").first().click();
  await dialog.getByLabel("Name", { exact: true }).fill("heir");
  await button("Create tenant").click();
  await page.getByText("Saved heir.").waitFor();
  await api("PATCH", "/disks/new-disk", { access: { ip_ranges: ["10.0.0.7"] } });
  await visit("disks/new-disk", "new-disk");
  await button("Edit").click();
  await dialog.getByLabel("Tenant").selectOption("heir");
  await consent("Keep this access");
  const { access, tenant } = await api("GET", "/disks/new-disk");
  assert.deepEqual([access.ip_ranges, tenant], [["10.0.0.7/32"], "heir"]);
});

test("a restore keeps its tenant and rules, and another tenant needs a choice", async () => {
  const url = join(process.env.HEDGEROW_FOLDER, "restores");
  await mkdir(url);
  await api("POST", "/backup-targets", { name: "near", url });
  await api("POST", "/backup-targets/near/backups", { disk: "new-disk" });
  await visit("backups/near", "near");
  for (const [name, tenant] of [
    ["same", "heir"],
    ["freed", null],
  ]) {
    await page.getByRole("button", { name: /^Restore/ }).click();
    await dialog.getByLabel("Name of the new disk").fill(name);
    if (tenant === null) {
      await dialog.getByLabel("Tenant", { exact: true }).selectOption("None");
      await button("Restore", dialog).click();
      await dialog.getByText(/access rules, keep them, or drop them to close it$/).waitFor();
      await dialog.getByLabel("The original's access").selectOption("keep");
    }
    await button("Restore", dialog).click();
    await dialog.waitFor({ state: "detached" });
    const find = async () => (await api("GET", `/disks?search=${name}`)).items[0];
    const disk = await until(find);
    assert.deepEqual([disk.tenant, disk.access.ip_ranges], [tenant, ["10.0.0.7/32"]]);
  }
  await visit("disks/many-a", "many-a");
});

test("a Warning header is shown as text", async () => {
  const headers = { Warning: '299 - "<b>mind</b> this"' };
  await page.route("**/many-a/resize", (route) => route.fulfill({ headers, json: {} }));
  await button("Resize").click();
  await dialog.getByLabel("New size", { exact: true }).fill("2");
  await button("Resize", dialog).click();
  await page.getByText("Warning: <b>mind</b> this.").waitFor();
  await page.reload();
});

test("several disks get a snapshot and a class, with a result for each", async () => {
  await page.setViewportSize({ width: 360, height: 740 });
  await api("POST", "/snapshots", { disks: ["many-b"], name: "daily" });
  await api("POST", "/classes", { name: "pair", replication_factor: 2 });
  await visit("disks?search=many-", "Disks");
  await page.getByLabel("Select all").check();
  await button("Snapshot").click();
  await dialog.getByLabel("Name", { exact: true }).fill("daily");
  const [first, refused, last] = await results("Take snapshots");
  assert.deepEqual([first, last], ["Took daily.", "Took daily."]);
  assert.match(refused, /already|exists/);
  // The browser logs each refusal.
  assert.match(problems.pop() ?? "", /409/);
  await button("Class").click();
  await dialog.getByLabel("Class of service").selectOption("pair");
  await button("Save").click();
  await dialog.getByText("redundancy of many-a, many-b, many-c").waitFor();
  await dialog.getByLabel("Lower the redundancy").check();
  assert.equal((await results("Save")).length, 3);
  assert.equal((await api("GET", "/disks/many-c")).policy.replication_factor, 2);
});

test("a class keeps typed limits, and fewer copies or a smaller size need consent", async () => {
  await api("POST", "/disks", { ...size, name: "asked" });
  await api("POST", "/snapshots", { disks: ["asked"], name: "small" });
  await api("POST", "/disks/asked/resize", { size_bytes: 2 ** 31 });
  await visit("disks/asked?tab=snapshots", "asked");
  await button("Edit").click();
  await dialog.getByText("QoS limits").click();
  await dialog.getByLabel("Maximum IOPS").fill("500");
  await dialog.getByRole("radio", { name: /^pair/ }).check();
  assert.equal((await consent("Lower the redundancy")).qos.max_iops, 500);
  await button("Actions on small").click();
  await page.getByText("Revert to this").click();
  await button("Revert disk").click();
  await dialog.getByLabel("Shrink it to 1 GiB").waitFor();
  assert.ok(await button("Revert disk").isDisabled());
  await button("Cancel").click();
});

test("a login asks before it cuts off a host, and an import checks its schedule", async () => {
  const nbd = new URL((await api("GET", "/disks/asked")).urls.find((it) => it.startsWith("nbd")));
  const host = connect(nbd.port, nbd.hostname).resume();
  // Fixed newstyle without zeros, and then NBD_OPT_EXPORT_NAME.
  host.write("\0\0\0\x03IHAVEOPT\0\0\0\x01\0\0\0\x05asked");
  await until(async () => (await api("GET", "/disks/asked")).clients.length > 0);
  await page.reload();
  await button("Edit").click();
  await dialog.getByText("Access", { exact: true }).click();
  await dialog.getByRole("group", { name: "CHAP" }).getByText("One-way").click();
  await dialog.getByLabel("Initiator user").fill("host");
  await dialog.getByLabel("Initiator secret").fill("a long secret");
  await consent("Disconnect these hosts");
  await until(() => host.closed);

  await visit("disks", "Disks");
  await page.getByRole("button", { name: /^Import/ }).click();
  const file = { name: "early.raw", mimeType: "text/plain", buffer: Buffer.alloc(512, 1) };
  await dialog.getByLabel("Image file").setInputFiles(file);
  await dialog.getByRole("group", { name: "Local snapshots" }).getByText("Custom").click();
  await dialog.getByLabel("Keep each for", { exact: true }).fill("0");
  await button("Import", dialog).click();
  await dialog.getByText("kept for at least one interval").waitFor();
  assert.equal((await api("GET", "/disks?search=early")).total, 0);
  await button("Cancel").click();
  await visit("disks?search=many-", "Disks");
});

test("deleting several disks names their holds, and keeps held and protected ones", async () => {
  await api("POST", "/disks", { ...size, name: "many-d" });
  await api("PUT", "/disks/many-b/snapshots/daily/holds/audit");
  await page.reload();
  await page.getByLabel("Select many-d").check();
  await button("Protection").click();
  assert.deepEqual(await results("Save"), ["Protected."]);
  await page.reload();
  await page.getByRole("row", { name: /many-d Protected/ }).waitFor();
  await page.getByLabel("Select all").check();
  await button("Delete").click();
  await dialog.getByText("This deletes 1 snapshot held by audit").waitFor();
  assert.ok(await button("Delete 2 disks").isDisabled());
  await dialog.getByRole("textbox").fill("delete 2 disks");
  const [first, held, ...kept] = await results("Delete 2 disks");
  assert.equal(held, "Not deleted: it has a held snapshot.");
  assert.deepEqual([first, ...kept], ["Deleted.", ...Array(2).fill("Skipped. It is protected.")]);
  const { items } = await api("GET", "/disks?search=many-");
  const left = items.filter(({ state }) => state !== "deleting").map(({ name }) => name);
  assert.deepEqual(left, ["many-b", "many-c", "many-d"]);
  assert.match(problems.pop() ?? "", /409/);
  assert.deepEqual(problems, []);
});

/** Submits the dialog, and returns the text of the conflict that it then shows. */
async function conflict(action) {
  await button(action, dialog).click();
  const text = await dialog.getByRole("alert").filter({ hasText: "Nothing was" }).innerText();
  assert.equal(await overflow(page), 0);
  assert.match(problems.pop() ?? "", /412/);
  return text.replace(/\s+/g, " ");
}

/** Gives each of two disks the other's name. */
async function swap(one, other) {
  await api("POST", `/disks/${one}/rename`, { name: "aside" });
  await api("POST", `/disks/${other}/rename`, { name: one });
  await api("POST", "/disks/aside/rename", { name: other });
}

test("after a swap of names, neither deletion takes the other disk", async () => {
  await api("POST", "/disks", { name: "seen-a", size_bytes: 2 ** 26 });
  await api("POST", "/disks", { name: "seen-b", size_bytes: 2 ** 27 });
  await visit("disks/seen-a", "seen-a");
  await button("Delete").click();
  await dialog.getByRole("textbox").fill("seen-a");
  await swap("seen-a", "seen-b");
  assert.match(await conflict("Delete disk"), /another has its name now.* 128 MiB Was: 64 MiB/);
  assert.equal(await button("Start again").count(), 0);
  await button("Cancel").click();

  await visit("disks?search=seen-", "Disks");
  await page.getByLabel("Select seen-b").check();
  await button("Delete").click();
  await dialog.getByRole("textbox").fill("delete 1 disk");
  await swap("seen-a", "seen-b");
  assert.match((await results("Delete 1 disk"))[0], /another has its name now/);
  assert.match(problems.pop() ?? "", /412/);
  assert.equal((await api("GET", "/disks?search=seen-")).total, 2);
});

test("a resize starts again from the present size, and shows the true loss", async () => {
  await visit("disks/seen-a", "seen-a");
  await button("Resize").click();
  await api("POST", "/disks/seen-a/resize", { size_bytes: 2 ** 28 });
  await dialog.getByLabel("New size", { exact: true }).fill("48");
  await dialog.getByLabel("Destroy the data beyond the new size").check();
  assert.match(await conflict("Shrink"), /changed by somebody else.* Size 256 MiB Was: 64 MiB/);
  await button("Start again").click();
  await dialog.getByText("It is 256 MiB now.").waitFor();
  await dialog.getByLabel("New size", { exact: true }).fill("48");
  await dialog.getByText("destroys the last 208 MiB").waitFor();
  await button("Cancel").click();
});

test("saving exports does not undo what somebody else has changed", async () => {
  const access = (...hosts) => ({ exports: hosts.map((host) => ({ clients: `10.0.0.${host}` })) });
  await api("PATCH", "/disks/new-share", { access: access(1, 2) });
  await visit("shares/new-share", "new-share");
  await button("Edit exports").click();
  await api("PATCH", "/disks/new-share", { access: access(1, 3) });
  const edit = () => dialog.getByLabel("Clients").first().fill("10.0.0.9");
  await edit();
  assert.match(await conflict("Save"), /10\.0\.0\.3.* Was: .*10\.0\.0\.2/);
  await button("Start again").click();
  await edit();
  await button("Save").click();
  await dialog.waitFor({ state: "detached" });
  const { exports } = (await api("GET", "/disks/new-share")).access;
  assert.deepEqual(exports.map(({ clients }) => clients.split(/[./]/)[3]).sort(), ["3", "9"]);
});

test("a silence or a pool that exists is not replaced without a word", async () => {
  const theirs = { pattern: "mirror_*", duration_seconds: 600, comment: "their reason" };
  await api("POST", "/alerts/silences", theirs);
  await visit("alerts", "Alerts");
  await button("Add silence").click();
  await dialog.getByLabel("Pattern").fill("mirror_*");
  assert.match(await conflict("Silence"), /exists already.* their reason/);
  await button("Replace that silence").click();
  await dialog.waitFor({ state: "detached" });
  assert.equal((await api("GET", "/alerts/silences")).items[0].comment, "");

  const [{ id, name }] = (await api("GET", "/nodes")).items;
  const { directory, capacity_bytes: capacity } = (await api("GET", `/nodes/${id}`)).pools.at(-1);
  await visit(`nodes/${id}`, name);
  await button("Add pool").click();
  await dialog.getByLabel("Directory", { exact: true }).fill(directory);
  await dialog.getByLabel("Capacity", { exact: true }).fill("900");
  assert.match(await conflict("Add pool"), /exists already.* Capacity/);
  const pool = await api("GET", `/nodes/${id}/pools/${directory}`);
  assert.deepEqual([pool.capacity_bytes, problems], [capacity, []]);
});
