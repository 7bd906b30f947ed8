// A bucket's settings, limited keys and destinations, at a phone's width against `hedgerow dev`.
// An admin adds a destination, a tenant configures its bucket, and a viewer only looks.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { after, test } from "node:test";
import { loaded, openBrowser, overflow } from "./browser.js";

const { origin } = new URL(process.env.HEDGEROW_API ?? "");
const admin = process.env.HEDGEROW_TOKEN;
const BUCKET = "/buckets/logs";
const MARKUP = `<img src=x>${"long".repeat(20)}/`;

const authorizations = [];
const receiver = createServer((request, response) => {
  authorizations.push(request.headers.authorization);
  response.end();
});
await once(receiver.listen(0, "127.0.0.1").unref(), "listening");

const { browser, page, problems } = await openBrowser(origin);
const dialog = page.getByRole("dialog");
const click = (name) => page.getByRole("button", { name, exact: true }).first().click();
const fill = (label, text) => dialog.getByLabel(label, { exact: true }).fill(text);
after(() => browser.close());
await page.setViewportSize({ width: 360, height: 740 });

async function api(method, path, body) {
  const headers = { Authorization: `Bearer ${admin}`, "Content-Type": "application/json" };
  const url = `${origin}/api/v1${path}`;
  const response = await fetch(url, { method, headers, body: JSON.stringify(body) });
  const text = await response.text();
  assert.ok(response.ok, text);
  return JSON.parse(text || "null");
}
const settings = () => api("GET", `${BUCKET}/settings`);

async function visit(route, heading) {
  await page.goto(`${origin}/#/${route}`);
  await loaded(page, heading);
}

async function signIn(token) {
  await page.goto("about:blank");
  await page.goto(`${origin}/#token=${token}`);
  await loaded(page, "Dashboard");
}

async function checkLayout() {
  assert.equal(await overflow(page), 0);
  assert.equal(await page.locator("main img, dialog img").count(), 0);
}

async function submit(name) {
  await checkLayout();
  await dialog.getByRole("button", { name, exact: true }).click();
  await dialog.waitFor({ state: "detached" });
}

await api("POST", "/tenants", { name: "shop" });
await api("POST", "/buckets", { name: "logs", tenant: "shop" });
const tenant = await api("POST", "/tokens", { name: "shop", role: "tenant", tenant: "shop" });
const viewer = await api("POST", "/tokens", { name: "guest", role: "viewer" });

test("an admin adds a destination, which gets the test event with its token", async () => {
  await signIn(admin);
  await visit("destinations", "Destinations");
  await click("Add destination");
  await fill("Name", "hook");
  await fill("URL", `http://127.0.0.1:${receiver.address().port}/events`);
  await fill("Token", "s3cret");
  await submit("Save");
  await click("Test hook");
  await page.getByText("hook accepted a test event.").waitFor();
  assert.deepEqual(authorizations, ["Bearer s3cret"]);
});

test("a tenant enables versioning, and a refused policy stays in its field", async () => {
  await signIn(tenant.secret);
  await visit("buckets/logs", "logs");
  const s3 = (await settings()).endpoints.find(({ protocol }) => protocol === "s3");
  await page.getByText(`aws --endpoint-url ${s3.url} s3 ls s3://logs/`).waitFor();
  await page.getByRole("link", { name: "Configuration" }).click();
  await click("Enable versioning");
  await submit("Enable");
  const policy = (bucket) => {
    const Resource = `arn:aws:s3:::${bucket}/${MARKUP}*`;
    const Statement = [{ Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource }];
    return JSON.stringify({ Version: "2012-10-17", Statement });
  };
  await click("Set policy");
  await fill("Policy", policy("other"));
  await click("Save");
  await dialog.getByRole("alert").getByText("The policy is refused").waitFor();
  // The browser logs each refusal.
  assert.match(problems.pop() ?? "", /422/);
  assert.equal(await dialog.getByRole("textbox").inputValue(), policy("other"));
  await fill("Policy", policy("logs"));
  await api("PUT", `${BUCKET}/event-queue`, { limit: 77 });
  await click("Save");
  await dialog.getByRole("alert").getByText("was changed by somebody else").waitFor();
  assert.match(problems.pop() ?? "", /412/);
  assert.equal((await settings()).policy, null);
  await submit("Save my policy anyway");
  const stored = await settings();
  assert.deepEqual([stored.versioning, stored.policy], ["enabled", policy("logs")]);
});

test("an edit keeps its rule's tags, and a rule that another user adds meanwhile", async () => {
  const tagged = { id: "tagged", tags: { kind: MARKUP }, larger_than: 5, days: 30 };
  await api("PUT", `${BUCKET}/lifecycle`, { rules: [tagged] });
  await page.reload();
  await click("Edit tagged");
  await fill("Age in days", "7");
  const rules = [tagged, { id: "other", upload_days: 2 }];
  const [first, second] = (await api("PUT", `${BUCKET}/lifecycle`, { rules })).lifecycle;
  await submit("Save rule");
  assert.deepEqual((await settings()).lifecycle, [{ ...first, days: 7 }, second]);
  await click("Remove other");
  await submit("Remove rule");
  assert.deepEqual((await settings()).lifecycle, [{ ...first, days: 7 }]);
});

test("a notification rule is added, and a limited key shows its role but no secret", async () => {
  await visit("buckets/logs?tab=notifications", "logs");
  await click("Add rule");
  await dialog.getByLabel("Destination").selectOption("hook");
  await dialog.getByLabel("Expired", { exact: true }).check();
  await fill("Prefix", MARKUP);
  await submit("Save rule");
  const [{ destination, events, prefix }] = (await settings()).notifications;
  assert.deepEqual([destination, prefix], ["hook", MARKUP]);
  assert.deepEqual(events, ["s3:ObjectCreated:*", "s3:LifecycleExpiration:*"]);

  await visit("keys", "Access keys");
  await click("Create key");
  await fill("Name", "job");
  await fill("Expires after", "2");
  await fill("Buckets and prefixes", `logs/${MARKUP}\n\nabsent`);
  await dialog.getByText("Web identity").click();
  await fill("Issuer", "https://issuer.invalid");
  await fill("Subjects", "repo:shop/*");
  await dialog.getByRole("button", { name: "Create key" }).click();
  await dialog.getByText("AWS_ROLE_ARN=arn:aws:iam::shop:role/job").waitFor();
  assert.doesNotMatch(await dialog.innerText(), /AWS_SECRET/);
  await dialog.getByText("the bucket absent, which its owner does not have").waitFor();
  await submit("Done");
  const row = page.getByRole("row").filter({ hasText: `Only logs/${MARKUP}` });
  await row.getByText("in 2 days").waitFor();
  await page.clock.setFixedTime(Date.now() + 3 * 86_400_000);
  await page.reload();
  await row.getByText("Expired").waitFor();
  await checkLayout();
});

test("a key without a list of buckets is created only after a question", async () => {
  await click("Create key");
  await fill("Name", "all");
  await fill("Buckets and prefixes", " \n");
  const create = dialog.getByRole("button", { name: "Create key" });
  await create.click();
  await dialog.getByText("opens every bucket").waitFor();
  assert.ok(await create.isDisabled());
  await dialog.getByLabel("Allow all buckets").check();
  const sent = page.waitForRequest((request) => request.method() === "POST");
  await create.click();
  assert.ok(!("buckets" in (await sent).postDataJSON()));
  await dialog.getByText("AWS_SECRET_ACCESS_KEY").waitFor();
  await submit("Done");
});

test("a viewer sees the rules, and has no button that changes anything", async () => {
  await signIn(viewer.secret);
  for (const [route, heading, text] of [
    ["buckets/logs?tab=configuration", "logs", `Tag kind=${MARKUP}`],
    ["buckets/logs?tab=notifications", "logs", `Prefix ${MARKUP}`],
    ["destinations", "Destinations", "All buckets"],
  ]) {
    await visit(route, heading);
    await page.getByText(text).waitFor();
    await checkLayout();
    assert.equal(await page.locator("main").getByRole("button", { name: /^(?!Copy)/ }).count(), 0);
  }
});

test("deleting a destination warns that its events are discarded", async () => {
  await signIn(admin);
  await visit("destinations", "Destinations");
  await click("Actions on hook");
  await click("Delete");
  await dialog.getByText("The events that wait for it are discarded").waitFor();
  await submit("Delete destination");
  assert.deepEqual((await api("GET", "/destinations")).items, []);
  assert.deepEqual(problems, []);
});

test("removing the last rule of a deleted destination says that its events go", async () => {
  assert.deepEqual((await settings()).missing_destinations, ["hook"]);
  await visit("buckets/logs?tab=notifications", "logs");
  await click(`Remove ${(await settings()).notifications[0].id}`);
  await dialog.getByText("the events that wait for it are discarded").waitFor();
  await submit("Remove rule");
  assert.deepEqual((await settings()).missing_destinations, []);
});

test("an upload that meets a quota says which files are stored", async () => {
  await api("PATCH", BUCKET, { quota_objects: 2 });
  await visit("buckets/logs", "logs");
  await click("Upload");
  const file = (name) => ({ name, mimeType: "text/plain", buffer: Buffer.alloc(1024) });
  await dialog.getByLabel("Files").setInputFiles(["a", "b", "c", "d"].map(file));
  await submit("Upload");
  await page.getByText("is incomplete. Stored: a, b. Not sent: d. It stopped at c.").waitFor();
  assert.match(problems.pop() ?? "", /status of 4/);
  const keys = (await api("GET", `${BUCKET}/objects`)).items.map(({ key }) => key);
  assert.deepEqual(keys, ["a", "b"]);
});

test("deleting a bucket that has only old versions names their size, and needs force", async () => {
  for (const key of ["a", "b"]) await api("DELETE", `${BUCKET}/object?key=${key}`);
  await page.reload();
  await page.getByText(/2\sKiB in old versions/).waitFor();
  await click("Delete");
  await dialog.getByText(/the bucket with its 2\sKiB of old versions/).waitFor();
  await fill("Type the bucket's name to confirm", "logs");
  assert.ok(await dialog.getByRole("button", { name: "Delete bucket" }).isDisabled());
  assert.deepEqual(problems, []);
});

test("a deleted object is downloaded and undeleted, and its folder is rolled back", async () => {
  const keys = async () => (await api("GET", `${BUCKET}/objects`)).items.map(({ key }) => key);
  await api("PATCH", BUCKET, { quota_objects: null });
  await page.reload();
  await page.getByRole("link", { name: "Show versions and deleted objects" }).click();
  // A test cannot answer the browser's file picker.
  await page.evaluate(() => Reflect.deleteProperty(window, "showSaveFilePicker"));
  const download = page.waitForEvent("download");
  await page.getByRole("button", { name: /^Download a of/ }).click();
  assert.deepEqual(await readFile(await (await download).path()), Buffer.alloc(1024));
  await checkLayout();
  await page.getByRole("button", { name: /^Undelete a of/ }).click();
  await submit("Undelete");
  assert.deepEqual(await keys(), ["a"]);

  await click("Restore folder");
  await fill("As of (your local time)", "2020-01-01T00:00");
  await dialog.getByLabel("Delete newer objects").check();
  await submit("Count changes");
  await page.getByText("Would change 1 key.").waitFor();
  assert.deepEqual(await keys(), ["a"]);
  await click("Restore folder");
  await fill("As of (your local time)", "2020-01-01T00:00");
  await dialog.getByLabel("Delete newer objects").check();
  await dialog.getByLabel("Dry run").uncheck();
  await submit("Restore folder");
  assert.deepEqual(await keys(), []);
  assert.deepEqual(problems, []);
});
