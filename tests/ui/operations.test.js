// Drives the web UI of a secured cluster: single sign-on, credentials, mail, and a lost node.
// The steps build on each other. HEDGEROW is the program, and HEDGEROW_FOLDER an empty folder.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { chmodSync } from "node:fs";
import { after, test } from "node:test";
import { loaded, openBrowser, overflow, until } from "./browser.js";
import * as servers from "./servers.js";

const { file, hedgerow, host, origin } = servers;
const [inbox, nodes] = [[], []];
process.on("exit", () => nodes.forEach((node) => node.kill("SIGKILL")));
const issuer = await servers.startProvider();
const mailServer = await servers.startMailServer(inbox);
servers.startCluster(issuer, nodes);
const { browser, page, problems } = await openBrowser(origin, issuer);
const dialog = page.getByRole("dialog");
const button = (name) => page.getByRole("button", { name, exact: true });
const ask = (line) => JSON.parse(hedgerow(`${line} --json`));
after(async () => {
  await browser.close();
  nodes.forEach((node) => node.kill("SIGKILL"));
});

async function visit(route, heading) {
  await page.goto(`${origin}/#/${route}`);
  await loaded(page, heading);
}

async function logIn(user) {
  await page.context().clearCookies();
  await page.getByRole("link", { name: "Use single sign-on" }).click();
  await page.locator("[name=login]").fill(user);
  await page.locator("[name=password]").fill("any");
  await button("Sign-in").click();
  await button("Continue").click();
}

test("a login gets the highest role of its groups, and signing out revokes it", async () => {
  const sessions = () => ask("token list").tokens.map(({ name, role }) => [name.slice(0, 8), role]);
  await page.goto(`${origin}/oidc/callback?code=stolen&state=other`);
  await page.getByText("began in another browser").waitFor();
  // Behind a load balancer, these failures of others would come from the users' own address.
  for (let failures = 0; failures < 10; failures += 1) {
    await page.evaluate(async () => (await fetch("/oidc/callback")).text());
  }
  await logIn("eve");
  await page.getByText("None of your groups has a role here").waitFor();
  await logIn("bob");
  await loaded(page, "Dashboard");
  assert.deepEqual(sessions(), [["oidc.bob", "viewer"]]);
  await button("Sign out").click();
  await until(() => sessions().length === 0);
  await logIn("ann");
  await loaded(page, "Dashboard");
  assert.deepEqual(sessions(), [["oidc.ann", "admin"]]);
});

test("the command line takes a credential that the browser has made", async () => {
  await visit("credentials", "Credentials");
  await button("Create credential").click();
  await dialog.getByLabel("Name", { exact: true }).fill("laptop");
  const download = page.waitForEvent("download");
  await button("Create and save").click();
  await (await download).saveAs(file("laptop.pem"));
  chmodSync(file("laptop.pem"), 0o600);
  assert.equal(ask("status --credential laptop.pem").disks, 0);
  assert.throws(() => ask("disk create no 1GiB --credential laptop.pem"), /has the role viewer/);
});

test("an operator revokes a host's certificate, and the audit log finds its name", async () => {
  hedgerow("cluster host-certificate create web-1");
  const [secret] = /hrt_\S+/.exec(hedgerow("token create ops --role operator"));
  const tab = await page.context().newPage();
  await tab.goto(`${origin}/#token=${secret}`);
  await tab.getByRole("link", { name: "Credentials" }).click();
  await tab.getByRole("button", { name: "Revoke web-1" }).click();
  assert.equal(await tab.getByRole("button", { name: "Create credential" }).count(), 0);
  await tab.getByRole("dialog").getByRole("button", { name: "Revoke" }).click();
  await tab.getByText("Revoked web-1.").waitFor();
  await tab.close();
  await visit("audit?action=host-certificate.revoke", "Audit log");
  assert.match(await page.locator("tbody").innerText(), /^host-certificate.revoke web-1\s+serial=/);
});

test("a node in maintenance says when that ends", async () => {
  hedgerow("cluster maintenance node-2 --for 2h --force");
  assert.match(hedgerow("status"), /maintenance until 20/);
  await visit("nodes", "Nodes");
  await page.locator(".server", { hasText: /node-2.*Maintenance ends in (2 h|1 h 5)/s }).waitFor();
  hedgerow("cluster maintenance node-2 --off");
});

test("mail says why it fails, and arrives with the right password", async () => {
  await visit("alerts", "Alerts");
  await button("Set up mail").click();
  await dialog.getByLabel("Recipients").fill("ops@example.org, left@a.test, on+call@example.org");
  await dialog.getByLabel("Sender").fill("cluster@example.org");
  await dialog.getByLabel("SMTP server").fill(mailServer);
  await dialog.getByLabel("User").fill("cluster");
  await dialog.getByLabel("Password").fill("wrong");
  await button("Save").click();
  await page.getByText(/The last delivery failed.*Not you/).waitFor();
  const { findings } = JSON.parse(servers.doctor());
  assert.match(findings.find(({ check }) => check === "alerts").message, /by mail.*Not you/);
  await button("Change mail").click();
  await dialog.getByLabel("Password").fill(servers.MAIL_PASSWORD);
  await button("Save").click();
  await until(() => inbox.length > 0);
  assert.deepEqual(inbox[0].to, ["ops@example.org", "on+call@example.org"]);
  await until(() => /refused left@a.test/.test(ask("alert mail").error));
  const shown = hedgerow("alert mail --json") + hedgerow("audit --json");
  assert.doesNotMatch(shown, /wrong|p%40ss|p@ss/);
});

test("a node's page shows its drives as text, and a failing one raises an alert", async () => {
  await until(() => ask("status").alerts.some(({ id }) => id === "drive_failing:node-2/WORN-1"));
  await visit("nodes/node-2", "node-2");
  const rows = page.getByRole("table", { name: "Drives" }).getByRole("row");
  await rows.filter({ hasText: /sda.*pool-0.*<b>Mock<\/b>.*WORN-1.*Failing/ }).waitFor();
  await rows.filter({ hasText: /sdb.*Unused.*SPARE-2.*OK/ }).waitFor();
  await visit("drives", "Drives");
  assert.match(await rows.nth(1).innerText(), /node-2.*WORN-1.*Failing/s);
  await page.getByRole("searchbox").fill("spare-2");
  await page.getByText("1 drive", { exact: true }).waitFor();
  assert.equal(await overflow(page), 0);
});

test("a node with a failing drive is not healthy, and its next drive is of its kind", async () => {
  await visit("nodes?health=unhealthy", "Nodes");
  await page.locator(".server.warn", { hasText: /node-2.*Drive failing/s }).waitFor();
  assert.equal(await page.locator(".server").count(), 1);
  await visit("nodes/node-2", "node-2");
  await button("Add pool").click();
  const device = dialog.getByLabel("Device", { exact: true });
  assert.equal(await device.inputValue(), "flash");
  await device.selectOption("hdd");
  await dialog.getByText("As the only HDD pool of node-2").waitFor();
  await page.keyboard.press("Escape");
});

test("no page stays green when the cluster loses its quorum", async () => {
  const json = { code: "unavailable", detail: "the root metadata group is unavailable" };
  const green = page.locator("main .ok");
  for (const [route, heading] of [
    ["nodes", "Nodes"],
    ["nodes/node-1", "node-1"],
    ["damage", "Damage"],
  ]) {
    await visit(route, heading);
    await green.first().waitFor();
    await page.route("**/api/v1/**", (request) => request.fulfill({ status: 503, json }));
    // A tab that is shown again loads all of its resources at once.
    await page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
    await page.getByRole("link", { name: /^Alerts\s*Critical$/ }).waitFor();
    await green.first().waitFor({ state: "detached" });
    await page.unrouteAll();
  }
  await green.first().waitFor();
  // The browser logs each refusal.
  for (const problem of problems.splice(0)) assert.match(problem, /503/);
});

test("the audit log has a node's name in place of its id", async () => {
  const actor = `node:${ask("status").nodes.find(({ name }) => name === "node-2").id}`;
  const items = [{ id: 1, time: "", actor, action: "pki.renew", outcome: "done" }];
  await page.route("**/api/v1/audit?*", (route) => route.fulfill({ json: { items } }));
  await visit("audit", "Audit log");
  await page.getByText("node:node-2").waitFor();
  await page.unrouteAll();
});

test("a lost node is mailed, its disk is listed first, and its loss is accepted", async () => {
  await until(() => ask("status").nodes.filter(({ state }) => state === "up").length === 2);
  hedgerow("disk create empty 1GiB --replication-factor 1");
  hedgerow("disk create single 16GiB --replication-factor 1 --allow-ip any");
  const writes = Array.from({ length: 16 }, (_, gib) => ["-c", `write ${gib}G 4k`]).flat();
  const url = `iscsi://${host(1)}/iqn.2026-11.io.hedgerow:single/0`;
  execFileSync("qemu-io", ["-f", "raw", ...writes, url]);
  await until(() => ask("alert history drive_failing").total > 0);
  hedgerow("snapshot create single kept");
  nodes[1].kill("SIGKILL");
  await until(() => inbox.some(({ text }) => text.includes("node node-2 is down")));
  await visit("alerts", "Alerts");
  // The node cannot report its drive any more, and that resolves nothing.
  await button("Silence drive_failing:node-2/WORN-1").click();
  await dialog.getByLabel("Comment").fill("<b>ordered</b>");
  await dialog.getByRole("button", { name: "Silence", exact: true }).click();
  await page.getByText(/^Silenced until/).waitFor();
  await page.getByRole("table", { name: "Silences" }).getByText("<b>ordered</b>").waitFor();
  await page.getByRole("table", { name: "History" }).getByText("Node node-2 is down").waitFor();
  await visit("", "Dashboard");
  await page.getByText("Another lost node").waitFor();
  const listed = page.getByRole("table").getByRole("link");
  await visit("disks?sort=health", "Disks");
  assert.deepEqual(await listed.allInnerTexts(), ["single", "empty"]);
  await page.getByLabel("Health", { exact: true }).selectOption("critical");
  await listed.getByText("empty").waitFor({ state: "detached" });

  await page.setViewportSize({ width: 360, height: 740 });
  await visit("damage", "Damage");
  await button("Damage of single").click();
  await dialog.getByText(/^4 KiB from byte .*: unavailable$/).first().waitFor();
  await dialog.getByText("Damaged snapshots: kept").waitFor();
  assert.equal(await overflow(page), 0);
  await page.keyboard.press("Escape");
  const accept = async (lost, outcome) => {
    await button("Accept the loss").click();
    await dialog.getByLabel("node-2").setChecked(lost);
    await dialog.getByLabel("Type accept to confirm").fill("accept");
    await dialog.getByRole("button", { name: "Accept the loss" }).click();
    await page.getByText(outcome).waitFor();
    await dialog.waitFor({ state: "detached" });
  };
  await accept(false, /^Nothing was marked as lost/);
  await accept(true, /^Marked as lost: .* of single\.$/);
  assert.ok(ask("disk damage").damage[0].lost_bytes > 0);
  assert.deepEqual(problems, []);
});
