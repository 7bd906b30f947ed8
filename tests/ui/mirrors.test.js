// Drives the pages of mirrors and peers in two real clusters, at a phone's width.
// The steps build on each other. HEDGEROW is the program, and HEDGEROW_FOLDER its folder.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { mkdirSync, openSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { loaded, openBrowser, overflow, until } from "./browser.js";

const { HEDGEROW: PROGRAM, HEDGEROW_FOLDER: FOLDER } = process.env;
/** Wider than the screen. */
const LONG = "long".repeat(30);

/** Starts a cluster of one node. */
function startSite(name, number) {
  const [host, folder] = [`127.4.${process.pid % 250}.${number}`, join(FOLDER, name)];
  const env = { HEDGEROW_CONFIG: join(folder, "node.toml"), HOME: folder };
  const options = { env, encoding: "utf8", stdio: "pipe" };
  const run = (line) => execFileSync(PROGRAM, line.split(" "), options);
  mkdirSync(folder);
  run(
    `cluster init --name ${name} --listen ${host} --iscsi off --config ${env.HEDGEROW_CONFIG} ` +
      `--data-directory ${join(folder, "data")} --pool pool-0:2GiB`,
  );
  // The runner reports these logs after a failure, and searches them for panics.
  mkdirSync(join(FOLDER, "logs"), { recursive: true });
  const log = openSync(join(FOLDER, `logs/${name}.log`), "a");
  const stdio = ["ignore", log, log];
  const node = spawn(PROGRAM, ["node", "--config", env.HEDGEROW_CONFIG], { env, stdio });
  process.on("exit", () => node.kill("SIGKILL"));
  const ask = (line) => JSON.parse(run(`${line} --json`));
  return { origin: `https://${host}:7480`, node, run, ask };
}

const [ams, fra] = [startSite("ams", 1), startSite("fra", 2)];
const { browser, page: firstTab, problems, openTab } = await openBrowser(ams.origin, fra.origin);
// Each site keeps its tab, since a browser caches nothing from a server that it does not trust.
[ams.tab, fra.tab] = [firstTab, await openTab()];
/** Those of the site that was visited last. */
let page, dialog;
const click = (name, within = page) => within.getByRole("button", { name, exact: true }).click();
const fact = (label) => page.locator(`dt:text-is("${label}") + dd`).innerText();
after(async () => {
  await browser.close();
  [ams, fra].forEach(({ node }) => node.kill("SIGKILL"));
});

async function visit(site, route, heading) {
  [page, dialog] = [site.tab, site.tab.getByRole("dialog")];
  // Leaving a page drops its data.
  await page.goto(`${site.origin}/#/classes`);
  await loaded(page, "Classes");
  await page.goto(`${site.origin}/#/${route}`);
  await loaded(page, heading);
  assert.equal(await overflow(page), 0, route);
}

/** Opens the mirror's page in `site`, once its JSON form is `wanted` there. */
async function show(site, wanted = () => true) {
  await until(() => site.ask("mirror list").mirrors.some(wanted));
  await visit(site, "mirrors/db", "db");
}

/** Whether the peer has a point with just these disks. */
function copying(...disks) {
  return (it) => it.state === "mirroring" && `${it.disks.toSorted()}` === `${disks}`;
}

/** Submits the open dialog, which must fit the screen. */
async function submit(action) {
  await dialog.waitFor();
  assert.equal(await overflow(page), 0, action);
  await click(action, dialog);
  await dialog.waitFor({ state: "detached" });
  assert.deepEqual(problems, []);
}

/** Submits the open dialog, which must stay open and show `reason`. */
async function refused(action, reason) {
  await click(action, dialog);
  await dialog.getByText(reason).waitFor();
  assert.equal(await overflow(page), 0, action);
  // The browser logs the status of the response.
  assert.match(problems.splice(0).join("\n"), /^Failed to load resource[^\n]*$/);
}

async function choose(action, disk) {
  await click(action);
  await dialog.getByLabel("Disk, share or bucket").selectOption(disk);
}

test("two clusters are paired, and an edit changes one setting only", async () => {
  for (const site of [ams, fra]) {
    site.run("status --wait");
    const [token] = /hrt_\S+/.exec(site.run("token create browser --role admin"));
    await site.tab.setViewportSize({ width: 360, height: 740 });
    await site.tab.goto(`${site.origin}/#token=${token}`);
    await loaded(site.tab, "Dashboard");
  }
  await visit(ams, "mirrors", "Mirrors");
  await click("Add mirror");
  await dialog.getByRole("heading", { name: "A mirror needs a peer" }).waitFor();
  await click("Invite", dialog);
  await dialog.getByLabel("Name").fill("fra");
  await click("Create token", dialog);
  const [token] = /hrp1_\S+/.exec(await dialog.getByText(/hrp1_/).innerText());
  await click("Done", dialog);

  await visit(fra, "mirrors", "Mirrors");
  await click("Add peer");
  await dialog.getByLabel("Name").fill("ams");
  await dialog.getByLabel("Token").fill(token);
  await submit("Pair");
  ams.run("peer set fra --class bronze");
  await click("Edit ams");
  await dialog.getByLabel("Class").selectOption("bronze");
  const patch = page.waitForRequest((request) => request.method() === "PATCH");
  await submit("Save");
  assert.deepEqual((await patch).postDataJSON(), { class: "bronze" });
});

test("a disk whose name is taken at the peer is left out, until that name is free", async () => {
  for (const name of ["db", "log", LONG]) ams.run(`disk create ${name} 16MiB --class bronze`);
  fra.run("disk create log 16MiB --class bronze");
  await visit(ams, "mirrors", "Mirrors");
  await choose("Add mirror", "db");
  await dialog.getByLabel("Together with").fill("log");
  await dialog.getByLabel("Peer", { exact: true }).selectOption("fra");
  await submit("Create mirror");
  for (const [site, action] of [
    [ams, "Demote"],
    [fra, "Promote"],
  ]) {
    await show(site, (it) => it.state === "incomplete");
    await page.getByText("Incomplete", { exact: true }).waitFor();
    await page.getByText(/log is left out: .*delete or rename/).waitFor();
    assert.match(await fact("Left out"), /^log/);
    await click(action);
    await dialog.getByText("has no copy of log").waitFor();
    await click("Cancel", dialog);
  }
  fra.run("disk rename log own");
  await show(ams, copying("db", "log"));
  await page.getByText("Mirroring", { exact: true }).waitFor();
});

test("a removed disk is added again only when its old copy is out of the way", async () => {
  await choose("Remove disk", "log");
  await submit("Remove disk");
  await choose("Add disk", LONG);
  await submit("Add disk");
  await show(ams, copying("db", LONG));
  await choose("Add disk", "log");
  await refused("Add disk", "At fra, delete or rename log");
  fra.run("disk rename log old");
  await submit("Add disk");
  await show(ams, copying("db", "log", LONG));
});

test("a point is taken on request, and a drill clones it", async () => {
  const { point } = ams.ask("mirror show db").mirror;
  await click("Sync now");
  await until(() => ams.ask("mirror show db").mirror.point !== point);
  await show(fra);
  await click("Drill");
  await submit("Create clones");
  assert.match(fra.run("disk list"), /db-drill/);
});

test("a planned failover, and a forced failback with its resync", async () => {
  await show(ams);
  await click("Demote");
  await submit("Demote");
  await show(fra, (it) => it.state === "ready-to-promote");
  await click("Promote");
  await submit("Promote");
  await show(ams, (it) => it.role === "secondary" && it.peer_role === "primary");
  await click("Promote");
  await dialog.getByRole("checkbox").check();
  await dialog.getByText(/The point is .* old/).waitFor();
  await submit("Promote by force");

  await show(fra, (it) => it.state === "split-brain");
  await page.getByText("both primaries").waitFor();
  await click("Demote");
  await submit("Demote");
  await until(() => fra.ask("mirror demote db").mirror.role === "demoted");
  await show(fra);
  await click("Resync");
  await submit("Resync");
  await show(fra, (it) => it.state === "mirroring" && it.role === "secondary");
  assert.match(await fact("Diverged data"), /^diverged-/);
});

test("a peer's error is shown as text, and a point's age is rounded up", async () => {
  const error = "at ams: <b>bold</b>";
  const json = { ...fra.ask("mirror show db").mirror, error, lag_seconds: 121 };
  await fra.tab.route(`${fra.origin}/api/v1/mirrors/db`, (route) => route.fulfill({ json }));
  await show(fra);
  await page.getByText(error).waitFor();
  await click("Promote");
  await dialog.getByRole("checkbox").check();
  await dialog.getByText("The point is 3 min old.").waitFor();
});

test("the mirror is deleted, and then its peer removed", async () => {
  await show(ams);
  await click("Delete");
  await click("Delete mirror", dialog);
  await page.getByText("Nothing is mirrored").waitFor();
  await click("Remove fra");
  await dialog.getByRole("heading", { name: "Remove fra?" }).waitFor();
  await click("Remove peer", dialog);
  await page.getByText("No peers").waitFor();
});
