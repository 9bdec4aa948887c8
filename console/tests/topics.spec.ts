// Records and topics.

import { api, button, downloaded, expect, fill, inspect, open, rows, submit, test, visit } from "./fixtures";

const MARKUP = "<img src=x onerror=alert(1)><script>alert(2)</script>";
const HOSTILE = `{"id":9223372036854775807,"price":1.10,"__proto__":{"type":"img"},"note":"${MARKUP}"}`;

async function produce(topic: string, texts: string[]) {
  await api(`topics/${topic}/records`, { records: texts.map((text) => ({ value: { text } })) });
}

test("a hostile record stays text and a 64-bit number stays exact, from creating a topic to deleting it", async ({
  page,
}) => {
  await open(page, "topics");
  await button(page, "Create topic").click();
  await submit(page, { Name: "hostile" });
  await button(page, "Produce").click();
  await button(page, "Add header").click();
  await inspect(page, "produce");
  await submit(page, { Key: "=1+1", Value: HOSTILE, "Header name": MARKUP, "Header value": MARKUP });

  await expect(rows(page, "Records")).toContainText([HOSTILE]);
  await button(page, "Details").click();
  await expect(page.getByRole("group", { name: "Value" })).toContainText('"id": 9223372036854775807, "price": 1.10,');
  await expect(rows(page, "Headers")).toHaveText([MARKUP + MARKUP]);
  await expect(page.locator("main img, main script")).toHaveCount(0);
  await inspect(page, "record");

  await button(page, "Export").click();
  expect(JSON.parse(await downloaded(page, () => submit(page))).value.text).toBe(HOSTILE);
  await button(page, "Export").click();
  await page.getByLabel("Format").selectOption("csv");
  expect(await downloaded(page, () => submit(page))).toContain(`,'=1+1,"{""id"":9223372036854775807,`);

  await visit(page, "topics/hostile?tab=configs&search=retention.ms");
  await button(page, "Edit retention.ms").click();
  await submit(page, { Value: "7200000" });
  await expect(rows(page, "Configs").first()).toContainText("72000002 hSet");
  await button(page, "Reset retention.ms").click();
  await submit(page);
  await expect(page.getByText("7200000")).toBeHidden();

  await visit(page, "topics/hostile?tab=partitions");
  await button(page, "Trim").click();
  await submit(page, { "Delete all records before offset": "1", "Type hostile to confirm": "hostile" });
  await expect(page.locator(".figures")).toContainText("Records0");

  await button(page, "Delete").click();
  await expect(button(page.getByRole("dialog"), "Delete")).toBeDisabled();
  await submit(page, { "Type hostile to confirm": "hostile" });
  expect((await api("topics?search=hostile")).total).toBe(0);
});

test("sending again keeps the bytes of a large record, and encodes an edited one with its schema", async ({ page }) => {
  await api("topics", { name: "copies", partitions: 1 });
  const record = { key: { base64: "/wD+" }, value: { text: "line\r\n".repeat(12_000) }, headers: [{ name: "none" }] };
  await api("topics/copies/records", { records: [record] });

  await open(page, "topics/copies");
  await button(page, "Details").click();
  await button(page, "Send again").click();
  await submit(page);
  expect(await api("topics/copies/records/0/1")).toMatchObject(record);

  await visit(page, "topics/payments?limit=1");
  await expect(rows(page, "Records")).toContainText(["payment_id"]);
  await button(page, "Details").click();
  await button(page, "Send again").click();
  const edited = (await page.getByRole("textbox", { name: "Value", exact: true }).inputValue()).replace(
    /\d{16,}/,
    "9223372036854775805",
  );
  await submit(page, { Topic: "copies", Value: edited });
  expect((await api("topics/copies/records/0/2")).value).toMatchObject({ format: "avro", text: edited });
});

test("the server divides a long list into pages", async ({ page }) => {
  await api("topics", { name: "wide", partitions: 52 });
  await open(page, "topics/wide?tab=partitions");
  await button(page, "Next page").click();

  await expect(rows(page, "Partitions").getByRole("link")).toHaveText(["Partition 50", "Partition 51"]);
  await expect(page.getByText("51–52 of 52")).toBeVisible();
});

test("records are paged, searched and followed", async ({ page }) => {
  await api("topics", { name: "numbers", partitions: 1 });
  await produce(
    "numbers",
    Array.from({ length: 120 }, (_, index) => `number ${index}.`),
  );

  await open(page, "topics/numbers", "viewer");
  await expect(rows(page, "Records").first()).toContainText("number 119.");
  await button(page, "Load more").click();
  await button(page, "Next page").click();
  await expect(rows(page, "Records").first()).toContainText("number 69.");

  await fill(page, { Contains: "NUMBER 7." });
  await button(page, "Search").click();
  await expect(page.getByText("1 record · searched 120 of 120")).toBeVisible();

  await Promise.all([page.waitForResponse(/follow=true/), button(page, "Follow live").click()]);
  await produce("numbers", ["other", "a new number 7."]);
  await expect(rows(page, "Records")).toHaveText([/a new number 7/]);

  await button(page, "Details").click();
  await produce("numbers", ["the last number 7."]);
  await button(page, "Resume").click();
  await expect(rows(page, "Records")).toHaveText([/the last/, /a new/]);

  // This request gets no answer, like a search of a very large topic.
  await page.route(/search=slow/, () => {});
  await Promise.all([page.waitForRequest(/search=slow/), visit(page, "topics/numbers?search=slow")]);
  await Promise.all([
    page.waitForEvent("requestfailed", (request) => request.url().includes("slow")),
    button(page, "Cancel").click(),
  ]);
  await expect(page.getByText("Cancelled · 0 records")).toBeVisible();
});

test("an SQL condition filters records, only on request, and can change nothing", async ({ page }) => {
  await api("topics", { name: "amounts", partitions: 1 });
  await produce(
    "amounts",
    [5, 150, 99, 2000].map((amount) => JSON.stringify({ amount })),
  );

  await open(page, "topics/amounts?where=(value::jsonb ->> 'amount')::int > 100 -- large");
  await expect(page.getByText("not applied yet")).toBeVisible();
  await expect(rows(page, "Records")).toHaveCount(4);
  const [newest, , older] = await rows(page, "Records").allTextContents();
  await button(page, "Search").click();
  await expect(rows(page, "Records")).toHaveText([newest!, older!]);
  await button(page, "Details").first().click();
  await expect(page.getByRole("group", { name: "Value" })).toContainText('"amount": 2000');
  await inspect(page, "condition");

  await page.getByLabel("Start at").selectOption("time_ms");
  await fill(page, { Contains: "15", Partition: "0", Time: "2020-01-01T00:00" });
  await button(page, "Search").click();
  await expect(rows(page, "Records")).toHaveText([older!]);

  await page.getByLabel("SQL condition").fill("true); CREATE SCHEMA injected; SELECT 1 WHERE (true");
  await button(page, "Search").click();
  await expect(page.getByRole("alert")).toContainText("read-only request");
});
