// Signing in, and the effect of users, roles, rules and tokens.

import { api, button, choose, expect, fill, follow, inspect, open, rows, submit, test, visit } from "./fixtures";

test("a session needs the right password, is of no use to other pages, and ends with signing out", async ({
  page,
  context,
}) => {
  const response = await page.goto(process.env.PREFIXED_URL!);
  expect(response!.headers()["content-security-policy"]).toMatch(/^(?!.*unsafe).*default-src 'none'/);
  await fill(page, { User: "admin", Password: "wrong" });
  await button(page, "Sign in").click();
  await expect(page.getByRole("alert")).toBeVisible();
  await inspect(page, "sign in");

  await open(page, "members");
  expect(await context.cookies()).toMatchObject([{ httpOnly: true, sameSite: "Strict" }]);

  // These requests carry the cookie, as those of a page on another port of the same host would.
  const post = async (headers: Record<string, string>) =>
    (await context.request.post(`${process.env.DEMO_URL}sql`, { headers, data: { query: "SELECT 1" } })).status();
  expect(await post({ "daybook-console": "1" })).toBe(200);
  expect(await post({})).toBe(401);
  expect(await post({ "daybook-console": "1", origin: "http://other.example" })).toBe(403);

  await button(page, "Sign out").click();
  await expect(button(page, "Sign in")).toBeVisible();
  expect(await post({ "daybook-console": "1" })).toBe(401);
});

test("a new user sees only what its rule allows, until it is deleted", async ({ page }) => {
  await open(page, "access");
  await button(page, "Create user").click();
  await submit(page, { Name: "ann", "New password": "a long password", "Repeat the password": "a long password" });
  await visit(page, "access?tab=rules&search=ann");
  await button(page, "Add rule").click();
  await submit(page, { "User or role": "ann", Name: "payments" });
  await expect(rows(page, "Rules")).toHaveText([/annAllowREADTopicpayments/]);

  await visit(page, "access?tab=tokens");
  await button(page, "Create token").click();
  await submit(page, { User: "ann" });
  const token = await page.getByRole("group", { name: "Token", exact: true }).innerText();
  await button(page, "Close").click();
  await button(page, "Sign out").click();

  await button(page, "Use a token instead").click();
  await visit(page, "");
  await fill(page, { "API token or JWT": token });
  await button(page, "Sign in").click();
  await expect(page.locator(".node strong")).toHaveText(["payments"]);
  await visit(page, "topics");
  await expect(rows(page, "Topics")).toHaveText([/payments/]);
  await visit(page, "sources");
  await expect(page.locator("main")).toContainText(/No sources.*permitted to see/);
  await visit(page, "members");
  await expect(page.getByText("You do not have access")).toBeVisible();

  await api("users/delete", { name: "ann" });
  await visit(page, "topics");
  await expect(button(page, "Sign in")).toBeVisible();
});

test("a user has the privileges of its role", async ({ page }) => {
  const role = `the "A" team's`;
  await api("users", { name: "bob", password: "a long password" });
  const headers = { authorization: `Basic ${btoa("bob:a long password")}` };
  const data = { query: "SELECT * FROM orders_by_status" };
  const mayRead = async () => (await page.request.post(`${process.env.DEMO_URL}sql`, { headers, data })).ok();

  await open(page, "access?tab=roles");
  await button(page, "Create role").click();
  await submit(page, { Name: role });
  await button(page, "Add member").click();
  await submit(page, { Member: "bob" });
  expect(await mayRead()).toBe(false);

  await button(page, "Grant privileges").click();
  await choose(page, { Object: "orders_by_status" });
  await inspect(page, "grant");
  await submit(page);
  expect(await mayRead()).toBe(true);

  await follow(page, "bob");
  await expect(rows(page, "Member of")).toHaveText([role]);
  await expect(rows(page, "Privileges")).toContainText([/orders_by_status.*SELECT.*team/]);
  await follow(page, role);
  await expect(rows(page, "Members")).toHaveText(["bob"]);
  await inspect(page, "role");

  await button(page, "Revoke SELECT on orders_by_status").click();
  await submit(page);
  expect(await mayRead()).toBe(false);
  await button(page, `Remove bob from ${role}`).click();
  await submit(page);
  await expect(rows(page, "Members")).toHaveCount(0);

  await visit(page, "access?tab=roles");
  await button(page, `Delete ${role}`).click();
  await submit(page, { [`Type ${role} to confirm`]: role });
  await expect(page.getByText("No roles")).toBeVisible();
});
