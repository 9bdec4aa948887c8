// Opens every view by its link: as the administrator in the light theme, and as the read-only user in the dark theme
// below a path prefix.

import { api, button, expect, inspect, open, rows, test, visit } from "./fixtures";

/** The address, text that only the demo's data supplies, and a button that the read-only user cannot use. */
const VIEWS: [string, string | RegExp, string?][] = [
  ["topics", "page-views", "Create topic"],
  ["topics/payments?limit=1", "payment_id", "Produce"],
  ["topics/page-views?tab=activity", /Partition 5.*\d%/],
  ["topics/page-views?tab=partitions", /Stable offset.*Partition 5/, "Trim"],
  ["topics/page-views?tab=readers", "recommendations"],
  ["topics/page-views?tab=configs&search=ms", "daybook.contract", "Edit retention.ms"],
  ["streams?category=order", "order-1"],
  ["streams/order-1", "OrderPlaced"],
  ["tables", /orders\s*Live.*page_views\s*Not stored/],
  ["tables/products", /Rows\s*6.*espresso/],
  ["views", "orders_by_status"],
  ["views/revenue_by_product", /espresso|sencha|mug/],
  ["views/revenue_by_product?tab=plan", /Aggregate.*Join.*Reading the input/],
  ["views/revenue_by_product?tab=lag", "Oldest unread record"],
  ["views/revenue_by_product?tab=definition", "GROUP BY product"],
  ["views/revenue_by_product?tab=members", /Node 1\s*Voter.*Live/],
  ["views/revenue_by_product?tab=errors", "No invalid records"],
  ["schemas", "payments-value"],
  ["schemas/payments-value", /[1-9]\d* added/],
  ["groups", "nightly-export"],
  ["groups/recommendations", /Oldest unread record \d.*page-views/, "Reset offsets"],
  ["groups/billing?tab=members", "127.0.0.1", "Delete"],
  ["subscriptions", "shipping"],
  ["subscriptions/$ce-order/shipping", /order-\d|"viewer" does not have READ on group/, "Replay all"],
  ["subscriptions/$ce-order/shipping?tab=consumers", "Free slots"],
  ["sources", "archive", "Add source"],
  ["sources?add=true", "Choose or add a connection", "Add connection"],
  ["sources/archive", "Streaming", "Pause"],
  ["sinks", "revenue_feed"],
  ["sinks/revenue_feed", /Rows written\s*[1-9]/],
  ["sinks/revenue_feed?tab=definition", "CREATE SINK"],
  ["sinks/revenue_feed?tab=parked-rows", "No parked rows"],
  ["sinks/revenue_feed?tab=errors", "Recent errors"],
  ["performance", "revenue_by_product"],
  ["performance?tab=statements&all=true", "Share of the time"],
  // The read-only user has no such tab, and gets the first one.
  ["performance?tab=disk", /write-ahead log.*page-views|View or table/],
  ["sql", "revenue_by_product"],
  ["members", "Node 1"],
  ["access", "SCRAM-SHA-256", "Create user"],
  ["access/viewer", "DESCRIBE", "Add rule"],
  ["access?tab=rules", "DESCRIBE", "Add rule"],
  ["access?tab=tokens", "Create token"],
  ["distances", "recommendations"],
  ["distances?tab=stuck", "daybook subscription replay"],
  ["distances?tab=contracts", "page-views"],
  ["distances?tab=busiest-topics", "× average"],
  ["", /p99 \d.*Parked messages.*\d\/slag \d.*revenue_feed/],
];

for (const [user, colorScheme] of [
  ["admin", "light"],
  ["viewer", "dark"],
] as const) {
  test(`every view as ${user}`, async ({ page }) => {
    await page.emulateMedia({ colorScheme });
    await open(page, "nothing", user);
    await expect(page.locator("html")).toHaveAttribute("data-theme", colorScheme);
    await expect(page.locator("main")).toContainText("This page does not exist");

    for (const [view, text, change] of VIEWS) {
      await visit(page, view);
      await expect.soft(page.locator("main"), view).toContainText(text);
      if (change) await expect.soft(button(page, change).first(), view).toBeEnabled({ enabled: user === "admin" });

      await inspect(page, `${colorScheme} ${view || "overview"}`);
      await expect
        .soft(page.locator("main"), view)
        .not.toContainText(/could not be loaded|not have access(?!.*"shipping")|Not found|NaN|undefined/);
    }
  });
}

test("a new node needs no sign-in, and explains its empty pages", async ({ page }) => {
  await page.goto(process.env.OPEN_URL!);
  await expect(page.getByText("No data yet")).toBeVisible();
  await inspect(page, "empty overview");

  for (const name of [
    "Topics",
    "Streams",
    "Tables",
    "Views",
    "Schemas",
    "Groups",
    "Subscriptions",
    "Sources",
    "Sinks",
    "Connections",
  ]) {
    await page.getByRole("link", { name, exact: true }).click();
    await expect(page.locator(".empty strong")).toHaveText(new RegExp(`^No .*${name}$`, "i"));
  }
  await visit(page, "topics/absent");
  await expect(page.locator(".empty")).toContainText(/Not found.*absent/);
});

test("data shards show their replicas, problems and moves", async ({ page }) => {
  // The demo has one node, so the answer describes a cluster that is removing node 3.
  const cluster = await api("cluster");
  const members = [1, 2, 3, 4].map((node) => ({
    ...cluster.members[0],
    node,
    role: ["leader", "follower", "follower", "learner"][node - 1],
    stop_risks: node === 1 ? [{ shard: 3, reason: "shard 3 would have 1 of the 2 voters in sync that it needs" }] : [],
  }));
  const nodes = [1, 2, 3];
  const shard = { leader: 1, voters: nodes, in_sync: nodes, wanted: nodes, partitions: 4, bytes: 8e9, copied_bytes: 0 };
  const shards = [
    { ...shard, id: 1 },
    { ...shard, id: 2, leader: 2, moving: true, wanted: [2, 1, 4], copied_bytes: 2e9, problem: "node 4: catching up" },
    { ...shard, id: 3, in_sync: [1, 3], problem: "a replica is behind" },
    { ...shard, id: 4, abandoned: true },
  ];
  const jobs = [
    { id: 1, state: "overdue", description: "copy shard 1 to node 4", shard: 1, started_at_ms: 1e12 },
    { id: 2, state: "running", description: "remove node 3", node: 3, started_at_ms: 1e12, remaining_bytes: 22e9 },
  ];
  const json = { ...cluster, members, shards, draining: [3], jobs, hints: ["run `daybook cluster jobs`"] };
  await page.route("**/cluster", (route) => route.fulfill({ json }));

  await open(page, "members");
  await expect(rows(page, "Data shards")).toHaveText([
    /Ready.*Node 1 leads/,
    /Moving.*Node 3 to node 4.*25%/,
    /Degraded.*Node 2 is behind/,
  ]);
  await expect(rows(page, "Members").nth(0)).toContainText(/No\s*shard 3 would have/);
  await expect(rows(page, "Members").nth(2)).toContainText(/Leaving.*Yes/);
  await expect(page.locator("main")).toContainText(/Failures tolerated\s*0/);
  await expect(rows(page, "Jobs")).toHaveText([/Running.*Remove node 3/, /Overdue.*Copy shard 1/]);
  await expect(page.locator("main")).toContainText("Run daybook cluster jobs");
  await inspect(page, "data shards");
});

test("data is marked as out of date while the server does not answer", async ({ page, context }) => {
  await open(page, "groups");
  await expect(page.getByText("billing")).toBeVisible();

  await context.setOffline(true);
  await expect(page.locator("main")).toContainText(/out of date.*billing/);
  await context.setOffline(false);
  await expect(page.getByText("out of date")).toBeHidden();
});

test("the keyboard reaches pages, searches and dialogs, and the theme is kept", async ({ page }) => {
  await open(page, "topics");
  await expect(page.getByText("payments")).toBeVisible();
  await page.keyboard.type("/page-v");
  await expect(page.locator("tbody tr")).toHaveText([/page-views/]);

  await button(page, "Create topic").press("Enter");
  await expect(page.getByLabel("Name")).toBeFocused();
  await page.keyboard.press("Escape");
  await expect(button(page, "Create topic")).toBeFocused();

  await page.keyboard.press("Control+k");
  await page.keyboard.type("billi");
  await expect(page.getByRole("option")).toHaveText([/billing/]);
  await inspect(page, "go to");
  await page.keyboard.press("Enter");
  await expect(page).toHaveTitle("billing · Daybook");

  await button(page, "Use the dark theme").press("Enter");
  await page.goBack();
  await page.reload();
  await expect(page.getByRole("searchbox")).toHaveValue("page-v");
  await expect(page.locator("html")).toHaveAttribute("data-theme", "dark");
});
