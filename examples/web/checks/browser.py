"""Two customers use the page in Chromium while servers and connections fail. SCREENSHOTS can name a directory for pictures."""

import contextlib
import os
import shutil

from checks.network import Network
from harness import WAIT_SECONDS_MAX, wait_until
from playwright.sync_api import expect, sync_playwright

RESET = "event: reset"
EXPIRED = "the token has expired"


def check(site, cluster):
    expect.set_options(timeout=WAIT_SECONDS_MAX * 1000)
    with sync_playwright() as playwright:
        chromium = playwright.chromium.launch(executable_path=os.environ.get("CHROMIUM") or shutil.which("chromium"), args=["--disable-gpu"])
        members = cluster.settle()
        for member in members:
            member.sql("SELECT * FROM orders, products, leaderboard")  # Waits until the member has built them.
        ann = Customer("ann", chromium, site, members)
        bob = Customer("bob", chromium, site, members[::-1])

        for step in [own_orders, searches, short_disconnection, waiting_for_a_write, corrected_row, killed_leader, killed_cluster, long_disconnection]:
            step(cluster, ann, bob)
            ann.expect_current(cluster)
            bob.expect_current(cluster)
            print(step.__doc__, flush=True)
        ann.screenshot("live")
        bob.screenshot("live")

        expired_token(site, cluster, ann)
        for own, other in [(ann, bob), (bob, ann)]:
            assert own.network.count(f"for {own.name}") and not own.network.count(f"for {other.name}")
            assert not own.errors, own.errors
        print("Neither browser has received an order of the other customer.")
        other_origin(site, bob)


def own_orders(cluster, ann, bob):
    """Each customer sees their own orders, and both see the leaderboard."""
    ann.order("Tea")
    ann.order("Cake")
    bob.order("Coffee")
    sql(cluster, "UPDATE orders SET status = 'ready' WHERE product = 'Tea'")


def searches(cluster, ann, bob):
    """A search finds only the customer's own orders, also new ones, and in spite of a typing error."""
    for customer, words in [(ann, "cakes or coffee"), (bob, "cofee")]:
        customer.page.get_by_label("Search").press_sequentially(words)
    expect(ann.page.locator("#found tr")).to_have_text(["CakeCake for annplaced"])
    expect(bob.page.locator("#found tr")).to_have_text(["CoffeeCoffee for bobplaced"])

    sql(cluster, "UPDATE orders SET note = 'Coffee for bob, and for a friend' WHERE product = 'Coffee'")
    expect(bob.page.locator("#found tr")).to_contain_text(["for a friend"])
    bob.screenshot("search")
    for customer in (ann, bob):
        customer.page.get_by_label("Search").clear()
        expect(customer.page.locator("#found tr")).to_have_count(0)


def short_disconnection(cluster, ann, bob):
    """After a short disconnection, a page gets only the changes, from another member."""
    received = ann.network.count("Cake for ann")
    with ann.disconnected():
        bob.order("Cake")
        sql(cluster, "UPDATE orders SET status = 'collected' WHERE product = 'Tea'")
    ann.expect_current(cluster)
    assert ann.network.count(RESET) == 0 and ann.network.count("Cake for ann") == received


def waiting_for_a_write(cluster, ann, bob):
    """A client can wait for a write that does not change its result, and an error ends only its own subscription."""
    outcome = bob.page.evaluate("""async ([url, jwt]) => {
        const { Daybook } = await import("./daybook.js");
        const daybook = new Daybook({ url, accessToken: () => jwt });
        const first = (query) => new Promise((resolve) => {
            const subscription = daybook.subscribe({ query }, ({ status }) => status !== "connecting" && resolve(subscription));
        });
        const [products, wrong] = await Promise.all([first("SELECT 1 AS one FROM products"), first("SELECT * FROM salaries")]);

        const { token } = await daybook.execute("INSERT INTO orders (customer, product) VALUES (current_user, 'Tea')");
        await products.waitFor(token);
        const refusal = await products.waitFor("0:1:0123456789abcdef").catch((error) => error.problem.sqlstate);
        await products.waitFor(token);
        products.close();
        return [products.state.rows.length, wrong.state.error.problem.sqlstate, refusal];
    }""", [bob.network.urls, bob.site.token("bob")])
    assert outcome == [3, "42501", "22023"], outcome


def corrected_row(cluster, ann, bob):
    """While a query fails for a row, the client keeps trying. It continues when the row is corrected."""
    bob.page.evaluate("""async ([url, jwt]) => {
        const { Daybook } = await import("./daybook.js");
        const daybook = new Daybook({ url, accessToken: () => jwt });
        const query = "SELECT 1 / (price - 99) AS ratio FROM products WHERE name = 'Tea'";
        window.failures = 0;
        window.ratios = daybook.subscribe({ query }, ({ error }) => (failures += error?.problem.sqlstate === "22012"));
    }""", [bob.network.urls, bob.site.token("bob")])
    wait_until("the first result", lambda: bob.page.evaluate("ratios.state.status") == "live")

    token = sql(cluster, "UPDATE products SET price = 99 WHERE name = 'Tea'")["token"]
    wait_until("three attempts", lambda: bob.page.evaluate("failures") >= 3)
    assert bob.page.evaluate("(token) => ratios.waitFor(token).catch((error) => error.problem.sqlstate)", token) == "22012"

    sql(cluster, "UPDATE products SET price = 100 WHERE name = 'Tea'")
    wait_until("the corrected row", lambda: bob.page.evaluate("ratios.state.rows") == [{"ratio": 1}])
    bob.page.evaluate("ratios.close()")


def killed_leader(cluster, ann, bob):
    """The pages continue when the leader is killed."""
    leader, other, _ = cluster.settle()
    leader.kill()
    wait_until("a new leader", lambda: (other.status() or {}).get("leader") not in (None, leader.node))
    other.sql("UPDATE products SET price = 7 WHERE name = 'Cake'")


def killed_cluster(cluster, ann, bob):
    """They also continue after all members were killed."""
    for member in cluster.members:
        member.kill()
    expect(ann.status).to_have_text("Reconnecting…")

    # A single member has no leader, and must ask the page to try again.
    unavailable = ann.network.count("503 Service Unavailable")
    cluster.members[0].spawn()
    wait_until("an answer of the starting member", lambda: ann.network.count("503 Service Unavailable") > unavailable)
    cluster.settle()
    cluster.members[0].wait_ready()
    ann.order("Coffee")


def long_disconnection(cluster, ann, bob):
    """If the server no longer has the missed changes, a page gets the current rows."""
    # By default, a table keeps its changes for an hour.
    sql(cluster, "ALTER TABLE orders SET (retain = '1 changes')")
    sql(cluster, "UPDATE orders SET status = 'ready' WHERE product = 'Coffee'")
    ann.expect_current(cluster)

    resets = ann.network.count(RESET)
    with ann.disconnected():
        ann.screenshot("disconnected")
        sql(cluster, "UPDATE orders SET customer = 'customer:bob', note = 'A gift for bob' WHERE note = 'Cake for ann'")
        sql(cluster, "INSERT INTO orders (customer, product, note) VALUES ('customer:ann', 'Tea', 'By phone for ann')")
        bob.order("Tea")
    ann.expect_current(cluster)
    assert ann.network.count(RESET) > resets
    sql(cluster, "ALTER TABLE orders RESET (retain)")


def expired_token(site, cluster, customer):
    usual_seconds = site.token_seconds
    site.token_seconds = 3
    customer.reload()
    wait_until("the end of the token", lambda: customer.network.count(EXPIRED))
    site.token_seconds = usual_seconds

    sql(cluster, "UPDATE orders SET status = 'ready' WHERE status = 'placed'")
    customer.expect_current(cluster)
    print("When its token expires, a page continues with a new one.")


def other_origin(site, customer):
    script = "(url) => fetch(url + '/healthz').then(() => 'read', () => 'refused')"
    assert customer.page.evaluate(script, customer.network.urls[0]) == "read"
    customer.page.goto(site.origin.replace("localhost", "127.0.0.1"))
    assert customer.page.evaluate(script, customer.network.urls[0]) == "refused"
    print("A page of an origin that is not listed is refused.")


def sql(cluster, query, *parameters):
    return next(member for member in cluster.members if member.process).sql(query, *parameters)


class Customer:
    def __init__(self, name, chromium, site, members):
        self.name = name
        self.site = site
        self.network = Network(members)
        self.errors = []
        self.page = chromium.new_page(viewport={"width": 1000, "height": 520})
        self.page.on("pageerror", lambda error: self.errors.append(error))
        self.status = self.page.locator("#status")

        site.daybook_urls = self.network.urls
        self.page.goto(site.origin)
        self.page.get_by_label("Name").fill(name)
        self.page.get_by_role("button", name="Sign in").click()
        expect(self.status).to_have_text("Live")

    def reload(self):
        self.site.daybook_urls = self.network.urls
        self.page.reload()
        expect(self.page.locator("#customer")).to_have_text(self.name)

    def order(self, product):
        note = f"{product} for {self.name}"
        expect(self.status).to_have_text("Live")
        self.page.get_by_label("Product").select_option(product)
        self.page.get_by_label("Note").fill(note)
        self.page.get_by_role("button", name="Order").click()

        # The page confirms an order only when its list includes it.
        expect(self.page.locator("output")).to_have_text("Thank you!")
        assert note in self.page.locator("#orders").inner_text()

    def expect_current(self, cluster):
        """Waits until the page shows what the administrator computes from the tables."""
        orders = "SELECT concat(product, note, status) FROM orders WHERE customer = $1 AND status <> 'collected' ORDER BY placed DESC"
        totals = "SELECT concat(name, count(*), sum(price)) FROM orders JOIN products ON name = product GROUP BY name ORDER BY sum(price) DESC"
        for table, result in [("orders", sql(cluster, orders, f"customer:{self.name}")), ("leaderboard", sql(cluster, totals))]:
            expect(self.page.locator(f"#{table} tr")).to_have_text([text for (text,) in result["rows"]])
        expect(self.status).to_have_text("Live")

    @contextlib.contextmanager
    def disconnected(self):
        self.network.disconnect()
        expect(self.status).to_have_text("Reconnecting…")
        yield
        self.network.is_connected = True

    def screenshot(self, name):
        if directory := os.environ.get("SCREENSHOTS"):
            self.page.screenshot(path=f"{directory}/{self.name}-{name}.png")
