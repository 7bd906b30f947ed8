// A provider limits, confines, bills and suspends a tenant, against `hedgerow dev`.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { after, test } from "node:test";
import { loaded, openBrowser, overflow } from "./browser.js";

const { origin } = new URL(process.env.HEDGEROW_API ?? "");
const token = process.env.HEDGEROW_TOKEN;
const { browser, page, problems } = await openBrowser(origin);
const dialog = page.getByRole("dialog");
const button = (name, within = page) => within.getByRole("button", { name, exact: true });
after(() => browser.close());

async function api(method, path, body, secret = token) {
  const headers = { Authorization: `Bearer ${secret}`, "Content-Type": "application/json" };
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

async function signIn(secret) {
  await page.goto("about:blank");
  await page.goto(`${origin}/#token=${secret}`);
  await loaded(page, "Dashboard");
}

async function submit(action) {
  await button(action, dialog).click();
  await dialog.waitFor({ state: "detached" });
}

await api("POST", "/tenants", { name: "payer" });
const own = await api("POST", "/tokens", { name: "payer", role: "tenant", tenant: "payer" });

test("an admin limits a tenant and confines it to a class", async () => {
  await signIn(token);
  await visit("tenants", "Tenants");
  await button("Edit payer").click();
  await dialog.getByLabel("Maximum IOPS").fill("500");
  await dialog.getByLabel("bronze").check();
  await submit("Save");
  await page.getByText("Limit: 500 IOPS").waitFor();
  const { qos, classes } = await api("GET", "/tenants/payer");
  assert.deepEqual([qos.max_iops, classes], [500, ["bronze"]]);
});

test("the tenant is offered only its class, and downloads its own usage", async () => {
  await signIn(own.secret);
  await visit("buckets", "Buckets");
  await button("Add bucket").first().click();
  await dialog.getByLabel("Name", { exact: true }).fill("invoices");
  await dialog.getByRole("radio", { checked: true, name: /^bronze/ }).waitFor();
  assert.equal(await dialog.getByRole("radio").count(), 1);
  await submit("Create bucket");
  assert.equal((await api("GET", "/buckets/invoices")).class, "bronze");

  await visit("usage", "Usage");
  assert.deepEqual(await page.locator("main h2").allInnerTexts(), ["payer"]);
  const download = page.waitForEvent("download");
  await button("Download CSV").click();
  assert.match(await readFile(await (await download).path(), "utf8"), /^period,tenant,/);
});

test("a suspended tenant is told so, and still sees its usage", async () => {
  await signIn(token);
  await visit("tenants", "Tenants");
  await button("Suspend payer").click();
  await submit("Suspend");
  await button("Resume payer").waitFor();
  await signIn(own.secret);
  await page.getByText("This tenant is suspended").waitFor();
  await visit("usage", "Usage");
  assert.equal(await overflow(page), 0);
  assert.deepEqual(problems, []);
  await api("PATCH", "/tenants/payer", { suspended: false });
});

test("a token is revoked together with the keys that it has created", async () => {
  await api("POST", "/keys", { name: "of-payer" }, own.secret);
  await signIn(token);
  await visit("tokens", "Tokens");
  await button("Revoke payer").click();
  await dialog.getByLabel("Delete the access keys that it created").check();
  await submit("Revoke");
  assert.ok((await api("GET", "/keys")).items.every(({ name }) => name !== "of-payer"));
});
