// Signing out of a browser that has several tabs. The environment is that of console.test.js.

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import { loaded, openBrowser } from "./browser.js";

const { origin } = new URL(process.env.HEDGEROW_API ?? "");
const admin = process.env.HEDGEROW_TOKEN;
const { browser, page, problems } = await openBrowser(origin);
const context = page.context();
const button = (tab, name) => tab.getByRole("button", { name, exact: true });
after(() => browser.close());
afterEach(() => Promise.all(context.pages().flatMap((tab) => (tab === page ? [] : tab.close()))));

async function post(path, body) {
  const headers = { Authorization: `Bearer ${admin}`, "Content-Type": "application/json" };
  const request = { method: "POST", headers, body: JSON.stringify(body) };
  const response = await fetch(`${origin}/api/v1${path}`, request);
  assert.ok(response.ok, `${path}: ${response.status}`);
  return response.json();
}

await post("/tenants", { name: "guest" });
const { secret: guest } = await post("/tokens", { name: "visit", role: "tenant", tenant: "guest" });
await post("/disks", { name: "private", size_bytes: 2 ** 20 });
await page.goto(origin);

async function signIn(secret, remember = false) {
  await page.getByLabel("Access token").fill(secret);
  await page.getByLabel("Stay signed in").setChecked(remember);
  await button(page, "Sign in").click();
  await button(page, "Sign out").waitFor();
}

/** Opens a tab that is signed in. */
async function openTab(fragment = "") {
  const tab = await context.newPage();
  await tab.goto(`${origin}/${fragment}`);
  await button(tab, "Sign out").waitFor();
  return tab;
}

/** The tab shows the login page, also after a reload, and has no token left. */
async function checkSignedOut(tab) {
  await loaded(tab, "Sign in");
  await tab.reload();
  await loaded(tab, "Sign in");
  const stored = await tab.evaluate(() => JSON.stringify([localStorage, sessionStorage]));
  assert.doesNotMatch(stored, /hrt_/);
}

test("every tab is signed out, even one that shows another page meanwhile", async () => {
  await signIn(admin, true);
  const [second, away] = [await openTab(), await openTab()];
  const linked = await openTab(`#token=${guest}`);
  await away.goto(`${origin}/api/docs`);
  await button(page, "Sign out").click();
  await away.goBack();
  for (const tab of [page, second, linked, away]) await checkSignedOut(tab);
});

test("signing out of a tenant's link forgets the remembered admin", async () => {
  await signIn(admin, true);
  const tab = await openTab(`#token=${guest}`);
  await tab.getByRole("banner").getByText("Tenant guest").waitFor();
  await button(tab, "Sign out").click();
  await checkSignedOut(tab);
  await checkSignedOut(page);
});

test("a sign-in after a sign-out lasts", async () => {
  await signIn(admin, true);
  await page.reload();
  await button(page, "Sign out").waitFor();
  await button(await openTab(), "Sign out").click();
  await checkSignedOut(page);
});

test("the next user sees no message of the last one, not even a late one", async () => {
  await signIn(admin);
  await page.goto(`${origin}/#/disks/private`);
  const resize = async (answer) => {
    await page.route("**/private/resize", answer, { times: 1 });
    await button(page, "Resize").click();
    await page.getByLabel("New size", { exact: true }).fill("2");
    await page.keyboard.press("Enter");
  };
  const warned = { headers: { Warning: '299 - "private matter"' }, json: {} };
  await resize((route) => route.fulfill(warned));
  await page.getByText("Warning: private matter.").waitFor();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  const late = await new Promise((resolve) => void resize(resolve));
  await page.keyboard.press("Escape");
  await page.evaluate(() => (location.hash = "#/disks"));
  await button(page, "Sign out").click();
  await signIn(guest);
  await late.fulfill(warned);
  await loaded(page, "Disks");
  assert.deepEqual([await page.locator(".toast").allInnerTexts(), problems], [[], []]);
});
