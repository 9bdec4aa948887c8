// The pages of tables, and the links between topics, tables, views and sinks.

import { api, button, choose, expect, fill, inspect, open, rows, test, visit } from "./fixtures";

test("links lead from a topic through its table and a view to a sink", async ({ page }) => {
  await api("sql", { query: "CREATE INDEX by_price ON products (price)" });
  const follow = (name: string) => page.locator("main").getByRole("link", { name, exact: true }).first().click();

  await open(page, "topics/products");
  await expect(page.locator(".notice")).toContainText("The table products keeps a row when retention");
  await page.locator(".notice a").click();

  await follow("Columns");
  await expect(rows(page, "Columns")).toHaveText([/name\s*Key\s*text\s*No/, /department/, /price/]);
  await follow("Indexes");
  await expect(rows(page, "Indexes")).toHaveText([/by_price\s*price.*Ready\s*[1-9][\d.]* (B|KiB)/]);
  await inspect(page, "indexes of a table");

  await follow("Readers");
  await follow("revenue_by_product");
  await expect(page.locator(".page-header")).toContainText("It reads orders, products.");
  await follow("Readers");
  await follow("revenue_feed");
  await expect(page.locator(".page-header")).toContainText("It reads revenue_by_product.");
});

test("a table without stored rows shows no figures of them", async ({ page }) => {
  await api("sql", { query: `CREATE TABLE "it's early" (id int PRIMARY KEY) FROM TOPIC later ENVELOPE UPSERT` });

  await open(page, "tables?search=IT'S");
  await rows(page, "Tables").getByRole("link", { name: "it's early" }).click();
  await expect(page.locator("main")).toContainText(/Waiting.*topic "later" does not exist.*rows are not shown/);

  await visit(page, "tables/page_views");
  await expect(rows(page, "Rows").first()).toBeVisible();
  await expect(page.locator("main")).toContainText("It stores nothing itself");
  await expect(page.locator("main")).not.toContainText(/Size on disk|Indexes/);
});

test("a plain view is created from a query, and is listed", async ({ page }) => {
  await open(page, "views?add=true");
  await button(page, "Edit as SQL").click();
  await fill(page, { Query: "SELECT 42 AS answer;", Name: "Plain one" });
  await choose(page, { Kind: "VIEW" });
  await button(page, "Create view").click();
  await expect(rows(page, "Rows")).toHaveText(["42"]);
  await expect(page.locator(".tabs a")).toHaveText(["First rows", "Readers", "Definition"]);

  await visit(page, "views");
  await expect(rows(page, "Views")).toContainText([/Plain one\s*Plain/]);
  await inspect(page, "plain view in the list");
});
