// The page on damage. A test cannot rot the drives of `hedgerow dev`, so it edits the
// cluster's status on its way to the page. Accepting a loss reaches the real cluster.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { loaded, openBrowser } from "./browser.js";

const { origin } = new URL(process.env.HEDGEROW_API ?? "");
const { browser, page, problems } = await openBrowser(origin);
const dialog = page.getByRole("dialog");
const click = (name, within = page) => within.getByRole("button", { name, exact: true }).click();
after(async () => {
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await browser.close();
});

let edit = (status) => status;
await page.route(/\/api\/v1\/status$/, async (route) => {
  const status = await (await route.fetch()).json();
  await route.fulfill({ json: edit(status) });
});
await page.goto(`${origin}/#token=${process.env.HEDGEROW_TOKEN}`);
await loaded(page, "Dashboard");

/** Opens the page on damage, with these keys in the status. */
async function visitWith(keys) {
  edit = (status) => ({ ...status, ...keys });
  await page.goto(`${origin}/#/damage`);
  await page.reload();
  await loaded(page, "Damage");
}

const corrupt = { name: "demo", id: 1, unavailable_bytes: 65536, corrupt_bytes: 65536 };
const critical = { health: "critical", disk_health: [{ ...corrupt, lost_bytes: 0 }] };

test("only a healthy cluster says that all data can be read", async () => {
  await visitWith({ health: "ok", disk_health: [] });
  await page.getByText("All data can be read").waitFor();
  await visitWith({ health: "degraded", disk_health: [], damaged: 1 });
  await page.getByText("No data is known to be unreadable").waitFor();
});

test("data beyond repair is called corrupt, and is not promised to return", async () => {
  await visitWith(critical);
  const table = page.getByRole("table", { name: "Damaged disks" });
  const texts = async (role) => (await table.getByRole(role).allTextContents()).slice(1, 4);
  await table.waitFor();
  assert.deepEqual(await texts("columnheader"), ["Corrupt", "Unavailable", "Lost"]);
  assert.deepEqual(await texts("cell"), ["64 KiB", "0 B", "0 B"]);
  assert.equal(await page.getByText("returns with its node").count(), 0);
});

test("an acceptance that marks nothing says so", async () => {
  await visitWith(critical);
  await click("Accept the loss");
  await dialog.getByLabel("Type accept to confirm").fill("accept");
  await click("Accept the loss", dialog);
  await page.getByText(/^Nothing was marked as lost/).waitFor();
  assert.deepEqual(problems, []);
});
