// The pages of mirrors at a phone's width. `hedgerow dev` has no peer, so the test scripts the
// answers on mirrors and peers, and checks the requests that the dialogs send.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { loaded, openBrowser, overflow } from "./browser.js";

const { origin } = new URL(process.env.HEDGEROW_API ?? "");
const { browser, page, problems } = await openBrowser(origin);
const dialog = page.getByRole("dialog");
const click = (name, within = page) => within.getByRole("button", { name, exact: true }).click();
after(() => browser.close());

const peer = { name: "ams", state: "invited", addresses: ["ams.invalid:7100"], prefix: "" };
const mirror = {
  ...{ name: "db", peer: "ams", role: "secondary", state: "mirroring", serving: false, epoch: 1 },
  ...{ disks: ["db", "long".repeat(30)], every_seconds: 300, point: "mirror-1", lag_seconds: 121 },
  ...{ uncopied_disks: ["db"], failing: true, error: "at ams: <b>bold</b>" },
};
const sent = [];
await page.route(/\/api\/v1\/(mirrors|peers)/, (route) => {
  const request = route.request();
  const target = request.url().split("/api/v1")[1];
  if (request.method() !== "GET") sent.push([request.method(), target, request.postDataJSON()]);
  const item = target.startsWith("/peers") ? peer : mirror;
  return route.fulfill({ json: target.includes("limit=") ? { items: [item] } : item });
});
await page.setViewportSize({ width: 360, height: 740 });

/** Submits the open dialog, which must fit the screen and send `expected`. */
async function submit(action, ...expected) {
  await dialog.waitFor();
  assert.equal(await overflow(page), 0, action);
  await click(action, dialog);
  await dialog.waitFor({ state: "detached" });
  assert.deepEqual([sent.splice(0), problems], [[expected], []]);
}

test("a mirror is created, shows its peer's error as text, is promoted and deleted", async () => {
  await page.goto(`${origin}/#token=${process.env.HEDGEROW_TOKEN}`);
  await loaded(page, "Dashboard");
  await page.goto(`${origin}/#/mirrors`);
  await loaded(page, "Mirrors");
  await click("Add mirror");
  await dialog.getByRole("heading", { name: "A mirror needs a peer" }).waitFor();
  peer.state = "paired";
  await page.reload();
  await click("Add mirror");
  await dialog.getByLabel("Disk, share or bucket").selectOption("demo");
  await dialog.getByLabel("Peer", { exact: true }).selectOption("ams");
  const spec = { name: null, disks: ["demo"], peer: "ams", every_seconds: 300 };
  await submit("Create mirror", "POST", "/mirrors", spec);
  await page.getByText(mirror.error).waitFor();

  await click("Resync");
  await submit("Resync", "POST", "/mirrors/db/resync", { full: false });
  await click("Drill");
  await submit("Create clones", "POST", "/mirrors/db/drill", { suffix: "-drill" });
  await click("Promote");
  await dialog.getByRole("checkbox").check();
  await dialog.getByText("The point is 3 min old.").waitFor();
  Object.assign(mirror, { role: "primary", serving: true });
  await submit("Promote by force", "POST", "/mirrors/db/promote", { force: true });
  await click("Add disk");
  await dialog.getByLabel("Disk, share or bucket").selectOption("demo");
  await submit("Add disk", "POST", "/mirrors/db/disks", { disks: ["demo"] });
  await click("Remove disk");
  await dialog.getByLabel("Disk, share or bucket").selectOption("db");
  await submit("Remove disk", "DELETE", "/mirrors/db/disks/db", null);
  await click("Demote");
  await submit("Demote", "POST", "/mirrors/db/demote", null);
  await click("Delete");
  await submit("Delete mirror", "DELETE", "/mirrors/db", null);
});

test("a peer is added, changed in one setting only, and removed", async () => {
  await click("Add peer");
  await dialog.getByLabel("Name").fill("ams");
  await dialog.getByLabel("Token").fill("hrp1_x");
  await submit("Pair", "POST", "/peers", { name: "ams", token: "hrp1_x", addresses: [] });
  await click("Edit ams");
  await dialog.getByLabel("Bandwidth", { exact: true }).fill("10");
  await submit("Save", "PATCH", "/peers/ams", { bandwidth: 10 * 2 ** 20 });
  await click("Remove ams");
  await submit("Remove peer", "DELETE", "/peers/ams", null);
});
