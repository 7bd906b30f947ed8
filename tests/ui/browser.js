// Starts Chromium for a test, and records what a page must never do.

import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";

/** Long enough for a debug build on a busy machine. Nothing waits this long when it passes. */
const TIMEOUT_MS = 60_000;

/**
 * `problems` collects console errors, uncaught exceptions and requests to other origins.
 * @param {string[]} origins
 */
export async function openBrowser(...origins) {
  const executablePath = process.env.CHROMIUM ?? "/usr/bin/chromium";
  const browser = await chromium.launch({ executablePath });
  const viewport = { width: 1280, height: 800 };
  const context = await browser.newContext({ viewport, ignoreHTTPSErrors: true });
  context.setDefaultTimeout(TIMEOUT_MS);
  /** @type {string[]} */
  const problems = [];
  const openTab = async () => {
    const page = await context.newPage();
    page.on("console", (message) => {
      if (message.type() !== "error") return;
      problems.push(`${message.text()} (${message.location().url})`);
    });
    page.on("pageerror", (error) => problems.push(String(error.stack)));
    page.on("request", (request) => {
      const url = request.url();
      if (!origins.includes(new URL(url).origin)) problems.push(`request to ${url}`);
    });
    return page;
  };
  return { browser, page: await openTab(), problems, openTab };
}

/**
 * Polls for two minutes at most, and returns the first result that is true.
 * @template T
 * @param {() => T | Promise<T>} condition
 */
export async function until(condition) {
  for (let tries = 0; tries < 240; tries += 1) {
    const result = await condition();
    if (result) return result;
    await sleep(500);
  }
  throw new Error(`not so: ${condition}`);
}

/**
 * Presses Tab until `target` has the focus, as a user without a mouse does.
 * @param {import("playwright-core").Locator} target
 */
export async function tabTo(target) {
  await target.waitFor();
  for (let presses = 0; presses < 60; presses += 1) {
    if (await target.evaluate((element) => element === document.activeElement)) return;
    await target.page().keyboard.press("Tab");
  }
  throw new Error(`Tab does not reach ${target}`);
}

/**
 * Waits until the page with this heading has loaded all its data.
 * @param {import("playwright-core").Page} page
 * @param {string} heading
 */
export async function loaded(page, heading) {
  await page.getByRole("heading", { level: 1, name: heading }).waitFor();
  await page.locator(".skeleton").first().waitFor({ state: "detached" });
}

/**
 * By how many pixels the page, or the open dialog, is wider than its window.
 * @param {import("playwright-core").Page} page
 */
export function overflow(page) {
  return page.evaluate(() => {
    const boxes = [...document.querySelectorAll("html, dialog, .dialog-body, .card")];
    return Math.max(...boxes.map((box) => box.scrollWidth - box.clientWidth));
  });
}
