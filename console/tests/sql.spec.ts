// The SQL page.

import { api, button, choose, downloaded, expect, inspect, open, rows, test } from "./fixtures";

test("the editor completes names, and a statement in a link runs only on request", async ({ page }) => {
  const statements: unknown[] = [];
  page.on("request", (request) => request.url().endsWith("/sql") && statements.push(request.postData()));
  await open(page, "sql?query=DROP MATERIALIZED VIEW views_by_page", "viewer");
  const editor = page.getByLabel("SQL statement");
  await expect(editor).toContainText("DROP");
  await expect(button(page, "Query products")).toBeVisible();
  expect(statements).toEqual([]);

  await button(page, "Run").click();
  await expect(page.getByRole("alert")).toContainText("Permission denied");

  await editor.press("Control+a");
  await editor.pressSequentially("SELECT * FROM revenue_b");
  await page.getByRole("option", { name: "revenue_by_product" }).click();
  await editor.press("Control+Enter");
  await expect(page.getByRole("columnheader")).toContainText(["product", "orders", "revenue"]);
  await inspect(page, "sql result");
});

test("a result is exact, follows changes, and moves through time", async ({ page }) => {
  await api("sql", { query: "CREATE TABLE counters (id int PRIMARY KEY, n bigint)" });
  await api("sql", { query: "INSERT INTO counters VALUES (1, 9007199254740993)" });
  const second = Math.ceil(Date.now() / 1000);
  const cells = rows(page, "Result");

  await open(page, "sql?query=SELECT n FROM counters", "viewer");
  await button(page, "Run").click();
  await expect(cells).toHaveText(["9007199254740993"]);
  expect(await downloaded(page, () => button(page, "Export CSV").click())).toBe("n\r\n9007199254740993\r\n");

  await button(page, "Follow live").click();
  const slider = page.getByRole("slider");
  await expect.poll(async () => Number(await slider.getAttribute("max"))).toBeGreaterThan(second);
  await api("sql", { query: "UPDATE counters SET n = n + 2" });
  await expect(cells).toHaveText(["9007199254740995"]);

  await slider.fill(String(second));
  await expect(cells).toHaveText(["9007199254740993"]);
  await page.reload();
  await button(page, "Run").click();
  await expect(cells).toHaveText(["9007199254740993"]);

  await button(page, "Back to now").click();
  await expect(cells).toHaveText(["9007199254740995"]);
});

test("more tabs follow queries than the browser has connections", async ({ page, context }) => {
  await api("sql", { query: "CREATE TABLE tabs (id int PRIMARY KEY, n int)" });
  await open(page, "sql");

  const tabs = [];
  for (let id = 0; id < 7; id++) {
    await api("sql", { query: "INSERT INTO tabs VALUES ($1, 100)", parameters: [id] });
    const tab = await context.newPage();
    await tab.goto(`${process.env.DEMO_URL}#/sql?query=SELECT n FROM tabs WHERE id = ${id}`);
    await expect(tab.getByLabel("SQL statement")).toContainText("tabs");
    await button(tab, "Follow live").click();
    await expect(rows(tab, "Result")).toHaveText(["100"]);
    tabs.push(tab);
  }

  // The tab that has started the worker is not needed for the others.
  await tabs.shift()!.close({ runBeforeUnload: true });
  await api("sql", { query: "UPDATE tabs SET n = id" });
  for (const [at, tab] of tabs.entries()) await expect(rows(tab, "Result")).toHaveText([String(at + 1)]);

  const query = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'SUBSCRIBE%FROM tabs%'";
  await expect.poll(async () => (await api("sql", { query })).rows).toEqual([["6"]]);
});

test("a chart follows its query", async ({ page }) => {
  await api("sql", { query: "CREATE TABLE profits (shop text, day date, n int, PRIMARY KEY (shop, day))" });
  await api("sql", { query: "INSERT INTO profits VALUES ('east', '2026-01-01', 30), ('west', '2026-01-01', -10)" });

  await open(page, "sql?query=SELECT * FROM profits ORDER BY n DESC");
  await button(page, "Follow live").click();
  await button(page, "Chart").click();
  await expect(page.getByText("only one of them is drawn")).toBeVisible();
  await choose(page, { "One line for each": "shop" });
  await api("sql", { query: "INSERT INTO profits VALUES ('east', '2026-01-09', 20), ('west', '2026-01-09', 40)" });
  await expect(page.locator(".legend li")).toHaveText(["2026-01-09", "east 20", "west 40"]);
  await inspect(page, "lines");

  await choose(page, { By: "shop" });
  await api("sql", { query: "UPDATE profits SET n = 90 WHERE n = 20" });
  await expect(page.locator(".bars li")).toHaveText(["east90", "west40", "east30", "west-10"]);
  await expect(page.locator(".bars i").first()).toHaveAttribute("style", /margin-left: 10%; width: 90%/);
  await inspect(page, "bars");
});
