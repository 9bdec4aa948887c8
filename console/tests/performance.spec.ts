// Finding what is costly, slow or failing among many healthy parts, in a small window.

import type { Page } from "@playwright/test";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test as base, api, button, expect, fill, follow, inspect, rows, visit } from "./fixtures";
import { startEmptyNode } from "./program";

type Sql = (...statements: string[]) => Promise<void>;

/** `sql` starts a node of its own, and opens its overview. */
const test = base.extend<{ sql: Sql }>({
  sql: async ({ page }, use) => {
    const node = await startEmptyNode();
    await page.goto(node.url);
    await use(async (...statements) => {
      for (const query of statements) {
        const response = await page.request.post(`${node.url}sql`, { data: { query }, timeout: 0 });
        expect(response.ok(), await response.text()).toBe(true);
      }
    });
    await page.close();
    await node.stop();
  },
});
test.use({ viewport: { width: 1280, height: 800 } });

const numbers = (length: number) => Array.from({ length }, (_, index) => index + 1);
const card = (page: Page, name: string) => page.getByRole("region", { name, exact: true });

test("the overview leads to the one costly operator among 30 views", async ({ page, sql }) => {
  const cheap = "SELECT id % 10 AS digit, count(*) FROM orders GROUP BY 1";
  const costly = `SELECT count(*) FROM orders o JOIN customers c ON c.shop = o.shop AND md5(c.name || o.id::text) < '001'`;
  await sql(
    "CREATE TABLE customers (id int PRIMARY KEY, shop int, name text)",
    "CREATE TABLE orders (id int PRIMARY KEY, shop int)",
    "INSERT INTO customers SELECT i, 1, 'name ' || i FROM generate_series(1, 10000) g(i)",
    ...numbers(30).map((n) => `CREATE MATERIALIZED VIEW report_${n} AS ${n === 17 ? costly : cheap}`),
  );

  // The recent share of a core falls without writes.
  let orders = 0;
  const write = () =>
    sql(
      `INSERT INTO orders SELECT i, 1 FROM generate_series(${orders + 1}, ${(orders += 20)}) g(i)`,
      "SET daybook.wait_ms = 120000; SELECT * FROM report_17",
    );
  const attention = card(page, "Needs attention");
  await expect(async () => {
    await write();
    await expect(attention).toContainText(/report_17.*% of that time goes to one Join operator/, { timeout: 100 });
  }).toPass({ timeout: 120_000 });
  await inspect(page, "costly overview");

  await attention.getByRole("link", { name: "See the plan" }).click();
  const marked = rows(page, "Plan").filter({ hasText: "Most costly" });
  await expect(marked).toHaveText([/\d%.*Join.*md5.*\d,\d+ rows/]);
  await expect(marked).toBeInViewport({ ratio: 1 });
  await inspect(page, "costly plan");

  await write();
  await follow(page, "Views");
  await expect(rows(page, "Views")).toHaveCount(30);
  await expect(rows(page, "Views").first()).toContainText("report_17");
  await button(page, "Name").press("Enter");
  await expect(rows(page, "Views").first()).toContainText(/report_1\s*Materialized/);

  await follow(page, "Performance");
  await expect(rows(page, "Operators").first()).toContainText(/report_17.*Join/);
  await follow(page, "Statements");
  await expect(rows(page, "Statements").first()).toBeVisible();
  await expect(page.locator("main")).not.toContainText("daybook.view_operators");
  await button(page, "Calls").click();
  await fill(page, { "Search statements": "into orders" });
  await expect(rows(page, "Statements")).toHaveText([new RegExp(`INSERT INTO orders.*s${orders / 20}\\d`)]);
  await fill(page, { "Search statements": "view_operators" });
  await button(page, "All").click();
  await expect(rows(page, "Statements").first()).toContainText("FROM daybook.view_operators");
});

test("the first screen shows the failing view among 500 tables, and its page keeps the error", async ({
  page,
  sql,
}) => {
  await sql(
    ["BEGIN", ...numbers(500).map((n) => `CREATE TABLE t${n} (id int PRIMARY KEY)`), "COMMIT"].join(";"),
    "CREATE MATERIALIZED VIEW ratios AS SELECT 100 / id AS ratio FROM t377",
    "SELECT * FROM ratios",
  );
  const problems = card(page, "Failing or behind");
  await expect(card(page, "Data flow")).toContainText(/9\d\d more are not shown/);
  await expect(problems).toBeHidden();

  await sql("INSERT INTO t377 VALUES (0)");
  await expect(problems.locator(".node")).toHaveText([/t377/, /ratios.*Stalled/]);
  await expect(problems).toBeInViewport({ ratio: 1 });
  await expect(page.locator(".node")).toHaveCount(2);
  await expect(card(page, "Needs attention")).toContainText("ratios");
  await inspect(page, "500 tables");
  await button(page, "Show the graph").click();
  await expect(card(page, "Data flow").locator(".node")).toHaveCount(60);

  await problems.getByRole("link", { name: /ratios/ }).click();
  await follow(page, "Errors");
  await expect(rows(page, "Recent errors")).toHaveText([/Continues.*SQLSTATE 22012/]);
  await sql("DELETE FROM t377");
  await expect(rows(page, "Recent errors")).toHaveText([/Ended.*SQLSTATE 22012.*\d{4}-\d\d-\d\d \d\d:/]);
  await inspect(page, "recent errors of a view");
});

test("the overview names the first slow view, and not those that wait for it", async ({ page, sql }) => {
  await sql(
    "CREATE TABLE calls (id int PRIMARY KEY)",
    "CREATE MATERIALIZED VIEW pairs AS SELECT count(*) AS n FROM calls a JOIN calls b ON a.id % 2 = b.id % 2 AND md5(a.id || '-' || b.id) < '0001'",
    "CREATE MATERIALIZED VIEW doubled AS SELECT n * 2 AS n FROM pairs",
    "SELECT * FROM doubled",
    "INSERT INTO calls SELECT generate_series(1, 100000)",
  );

  const findings = card(page, "Needs attention").getByRole("listitem");
  await expect(findings).toHaveText([/pairs\s*Slow reader.*can time out.*one Join operator/], { timeout: 120_000 });
  await expect(card(page, "Failing or behind").locator(".cause")).toHaveText([/pairs.*Behind/]);
  await inspect(page, "slow view");

  await follow(page, "See the plan");
  await expect(rows(page, "Plan").filter({ hasText: "Most costly" })).toHaveText([/Join/]);
});

test("a source and a sink list their errors", async ({ page, sql }) => {
  // Both systems must answer when the source and the sink are created.
  const receiver = createServer((_, response) => response.end()).listen(0, "127.0.0.1");
  await once(receiver, "listening");
  const { port } = receiver.address() as AddressInfo;
  const upstream = await startEmptyNode();
  const { host } = new URL(upstream.url);
  await sql(
    `CREATE SOURCE absent FROM KURRENTDB (connection = 'kurrentdb://${host}?tls=false')`,
    "CREATE TABLE notes (id int PRIMARY KEY)",
    `CREATE SINK hook FROM notes INTO WEBHOOK (url = 'http://127.0.0.1:${port}/', secret = 'whsec_${btoa("a secret that is long enough")}')`,
  ).finally(() => {
    receiver.close().closeAllConnections();
    return upstream.stop();
  });
  await sql("INSERT INTO notes VALUES (1)");

  for (const view of ["sources/absent", "sinks/hook"]) {
    await visit(page, `${view}?tab=errors`);
    await expect(page.locator("h1")).toHaveText(view.split("/")[1]!);
    await expect(rows(page, "Recent errors").first()).toContainText(/(Continues|Ended)\w/);
    await inspect(page, `errors of ${view}`);
  }
});

test("a user who may read only a view sees its cost, but neither its plan nor the disk", async ({ page }) => {
  await api("sql", { query: "CREATE USER carol PASSWORD 'a long password'" });
  await api("sql", { query: "GRANT SELECT ON orders_by_status TO carol" });
  const refused: string[] = [];

  await page.goto(process.env.DEMO_URL!);
  await fill(page, { User: "carol", Password: "a long password" });
  await page.keyboard.press("Enter");
  await expect(button(page, "Sign out")).toBeVisible();
  page.on("response", (response) => response.status() >= 400 && refused.push(response.url()));
  await expect(card(page, "Needs attention")).toContainText("Nothing that you can see");

  await follow(page, "Views");
  await expect(rows(page, "Views")).toHaveText([/orders_by_status.*\d%/]);
  await rows(page, "Views").getByRole("link", { name: /%/ }).click();
  await expect(page.locator("main")).toContainText("The plan is not shown");

  await follow(page, "Performance");
  await expect(page.locator("main")).toContainText("No operators");
  await expect(page.locator(".tabs a")).toHaveText(["Operators", "Statements"]);
  await follow(page, "Statements");
  await expect(page.locator("main")).toContainText("No statements");
  expect(refused).toEqual([]);
});
