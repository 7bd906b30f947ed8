// What all pages share: buttons, focus, the pager and dialogs, on a phone against `hedgerow dev`.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { after, test } from "node:test";
import { loaded, openBrowser } from "./browser.js";

const { origin } = new URL(process.env.HEDGEROW_API ?? "");
const token = process.env.HEDGEROW_TOKEN;
const { browser, page, problems } = await openBrowser(origin);
const dialog = page.getByRole("dialog");
const button = (name, within = page) => within.getByRole("button", { name, exact: true });
after(async () => {
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await browser.close();
});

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

/** Answers the requests for `url` with the JSON that `answer` gives for their query. */
function script(url, answer) {
  return page.route(url, async (route) => {
    await route.fulfill({ json: await answer(new URL(route.request().url()).searchParams) });
  });
}

await page.setViewportSize({ width: 360, height: 640 });
await page.goto(`${origin}/#token=${token}`);
await loaded(page, "Dashboard");

test("a double click sends one request, whether the answer is fast or slow", async () => {
  let [scrubs, answered] = [0, Promise.resolve()];
  await script(/\/scrub$/, () => ((scrubs += 1), answered.then(() => ({}))));
  await visit("damage", "Damage");
  await button("Scrub now").dblclick({ delay: 100 });
  await page.getByText("Started a scrub").first().waitFor();
  assert.equal(scrubs, 1);
  answered = sleep(500);
  for (let presses = 0; presses < 2; presses += 1) await page.keyboard.press("Enter");
  await page.locator("[aria-busy=true]").waitFor({ state: "detached" });
  assert.equal(scrubs, 2);
});

test("the focus stays in its card when the focused row goes", async () => {
  await api("POST", "/alerts/silences", { pattern: "clock_*", duration_seconds: 5400 });
  await visit("alerts", "Alerts");
  await button("End the silence of clock_*").click();
  await button("End", dialog).click();
  await dialog.waitFor({ state: "detached" });
  await button("End the silence of clock_*").waitFor({ state: "detached" });
  assert.equal(await page.locator(":focus h2").innerText(), "Silences");
});

test("a refusal names no flag and no query parameter", async () => {
  await api("POST", "/tenants", { name: "leaver" });
  await api("POST", "/disks", { name: "left", size_bytes: 2 ** 20, tenant: "leaver" });
  await api("POST", "/snapshots", { name: "last", disks: ["left"] });
  await api("DELETE", "/disks/left");
  await visit("tenants", "Tenants");
  await button("Delete leaver").click();
  await button("Delete tenant").click();
  assert.match(await dialog.getByRole("alert").innerText(), /has expired, or destroy it now$/);
  assert.match(problems.pop() ?? "", /status of 409/);
  await api("DELETE", "/tenants/leaver?purge=true");
});

test("a standby bucket offers no change", async () => {
  await api("POST", "/buckets", { name: "copied" });
  const bucket = await api("GET", "/buckets/copied");
  await script(/\/buckets\/copied$/, () => ({ ...bucket, mirror: { name: "m", standby: true } }));
  for (const tab of ["", "configuration", "notifications"]) {
    await visit(`buckets/copied?tab=${tab}`, "copied");
    const name = /^(Try|Upload|Quotas|Delete|Add|Edit|Set|Enable)/;
    assert.deepEqual(await page.getByRole("button", { name }).allInnerTexts(), []);
  }
  await visit("damage", "Damage");
  await api("DELETE", "/buckets/copied?purge=true");
});

test("a bulk deletion's field stays in view, and the emptied last page is left", async () => {
  const disk = { ...(await api("GET", "/disks/demo")), snapshots: 1, clients: [] };
  let disks = Array.from({ length: 56 }, (_, id) => ({ ...disk, id, name: `row-${id}` }));
  await script(/\/disks\?/, (query) => {
    const start = Number(query.get("cursor"));
    const next = disks.length > start + 50 ? "50" : null;
    return { items: disks.slice(start, start + 50), next_cursor: next, total: disks.length };
  });
  await script(/\/row-\d+\/snapshots/, () => ({ items: [{ name: "a", holds: ["audit"] }] }));
  await script(/\/row-\d+$/, () => ((disks = disks.slice(0, -1)), {}));
  await visit("disks", "Disks");
  await button("Next").click();
  await page.getByText("row-55").waitFor();
  await page.getByLabel("Select all").check();
  await button("Delete").click();
  await dialog.getByText("held by audit").nth(5).waitFor();
  await page.evaluate(() => new Promise((done) => requestAnimationFrame(() => setTimeout(done))));
  const field = await dialog.getByLabel("to confirm").boundingBox();
  assert.ok(field.y + field.height <= (await dialog.locator("footer").boundingBox()).y);
  await page.keyboard.type("delete 6 disks\n");
  await button("Done").click();
  await page.getByText("row-49").waitFor();
  assert.equal(await page.getByRole("navigation", { name: "Pages" }).count(), 0);
  assert.equal(await page.locator("main:focus, main :focus").count(), 1);
  assert.deepEqual(problems, []);
});
