// What all browser tests share. Each test fails on a script error, a violation of the Content-Security-Policy,
// a server error, or a request to another host.

import { test as base, expect, type Locator, type Page } from "@playwright/test";
import axeCore from "axe-core";
import { readFile } from "node:fs/promises";
import { join } from "node:path";

export { expect };

declare const axe: typeof axeCore;

export const test = base.extend({
  page: async ({ page }, use) => {
    const faults: string[] = [];
    page.on("pageerror", (error) => faults.push(String(error.stack)));
    page.on("console", (message) => /Content.Security.Policy/i.test(message.text()) && faults.push(message.text()));
    page.on(
      "response",
      (response) => response.status() >= 500 && faults.push(`${response.status()} ${response.url()}`),
    );
    page.on(
      "request",
      (request) => /^(blob:)?http:\/\/127\.0\.0\.1:/.test(request.url()) || faults.push(request.url()),
    );
    if (process.env.CONSOLE_DIST) await replaceFiles(page, process.env.CONSOLE_DIST);

    await use(page);
    expect(faults).toEqual([]);
  },
});

/** Opens a view of the demo and signs in. All users except `admin` go through the path prefix. */
export async function open(page: Page, view: string, user = "admin") {
  await page.goto(`${user === "admin" ? process.env.DEMO_URL : process.env.PREFIXED_URL}#/${view}`);
  await fill(page, { User: user, Password: `demo-${user}-password` });
  await page.keyboard.press("Enter");
  await expect(button(page, "Sign out")).toBeVisible();
}

export async function visit(page: Page, view: string) {
  await page.goto(new URL(`#/${view}`, page.url()).href);
}

/** A request of the administrator: POST if it has a body, and GET otherwise. */
export async function api(path: string, body?: unknown) {
  const headers = { authorization: `Basic ${btoa("admin:demo-admin-password")}`, "content-type": "application/json" };
  const response = await fetch(process.env.DEMO_URL + path, {
    method: body ? "POST" : "GET",
    headers,
    body: JSON.stringify(body),
  });
  if (!response.ok) throw new Error(`${path}: ${await response.text()}`);
  return response.json();
}

export function button(scope: Page | Locator, name: string) {
  return scope.getByRole("button", { name, exact: true });
}

export function rows(page: Page, table: string) {
  return page.locator(`table[aria-label="${table}"] > tbody > tr:not(.details)`);
}

export async function fill(scope: Page | Locator, fields: Record<string, string>) {
  for (const [label, value] of Object.entries(fields)) await scope.getByLabel(label, { exact: true }).fill(value);
}

export async function choose(scope: Page | Locator, fields: Record<string, string>) {
  for (const [label, value] of Object.entries(fields))
    await scope.getByLabel(label, { exact: true }).selectOption(value);
}

export async function follow(page: Page, name: string) {
  await page.getByRole("link", { name, exact: true }).first().click();
}

/** Completes the open dialog, and waits for it to succeed. */
export async function submit(page: Page, fields: Record<string, string> = {}) {
  const form = page.locator("dialog form");
  await fill(form, fields);
  await form.locator("[type=submit]").click();
  await expect(form).toHaveText([]);
}

export async function downloaded(page: Page, start: () => Promise<void>): Promise<string> {
  const [download] = await Promise.all([page.waitForEvent("download"), start()]);
  return readFile(await download.path(), "utf8");
}

/** Runs axe. If the variable SCREENSHOTS names a directory, it also saves a picture there. */
export async function inspect(page: Page, name: string) {
  await expect(page.locator(".skeleton")).toHaveCount(0);
  if (process.env.SCREENSHOTS)
    await page.screenshot({ path: join(process.env.SCREENSHOTS, `${name.replace(/\W+/g, "-")}.png`) });

  // Loading axe and checking the navigation take time, so both happen only once for each document.
  const isFirst = await page.evaluate(() => !("axe" in window));
  if (isFirst) await page.evaluate(axeCore.source);

  const violations = await page.evaluate(
    async (exclude) =>
      (await axe.run({ exclude }, { resultTypes: ["violations"], preload: false, selectors: false })).violations,
    isFirst ? [] : [".sidebar"],
  );
  expect
    .soft(
      violations.map(({ id, nodes: [first] }) => `${id}: ${first?.html} ${first?.failureSummary}`),
      name,
    )
    .toEqual([]);
}

/** Serves another build with the headers of the embedded one, so that the program need not be compiled again. */
async function replaceFiles(page: Page, directory: string) {
  await page.route(/\/(assets\/[\w.-]+)?$/, async (route) => {
    const file = /assets\/.*/.exec(route.request().url())?.[0] ?? "index.html";
    const { "content-length": _length, "content-encoding": _encoding, ...headers } = (await route.fetch()).headers();
    await route.fulfill({ headers, body: await readFile(join(directory, file)) });
  });
}
