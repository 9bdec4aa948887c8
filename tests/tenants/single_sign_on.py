"""Staff sign in to the console at a real OpenID Connect provider. SCREENSHOTS can name a directory for pictures."""

import os
import shutil
import subprocess
import urllib.parse

import requests
from application import Application
from harness import ROOT, WAIT_SECONDS_MAX, install, process, wait_until
from harness.ports import free_port
from playwright.sync_api import expect, sync_playwright

PROVIDER = ROOT / "tests/clients/oidc"
SCHEMA = ["CREATE ROLE analysts", "CREATE ROLE payroll", "CREATE ACL ALLOW ALTER ON CLUSTER TO analysts"]


def test_staff_sign_in_and_out_in_chromium():
    app = Application({"oidc.user_claim": "email"})
    Provider(app).start("userinfo")
    expect.set_options(timeout=WAIT_SECONDS_MAX * 1000)

    with app, sync_playwright() as playwright:
        app.sql(*SCHEMA)
        chromium = playwright.chromium.launch(executable_path=os.environ.get("CHROMIUM") or shutil.which("chromium"), args=["--disable-gpu"])
        page = chromium.new_page()
        page.set_default_timeout(WAIT_SECONDS_MAX * 1000)
        # The form of the provider loads a font from the internet.
        page.route("https://*/**", lambda route: route.abort())
        page.goto(f"{console_url(app)}#/topics")

        page.get_by_role("button", name="single sign-on").click()
        page.get_by_role("link", name="Cancel").click()
        expect(page.get_by_role("alert")).to_contain_text("The provider has not signed you in")
        screenshot(page, "single-sign-on-cancelled")

        page.get_by_role("button", name="single sign-on").click()
        page.locator("[name=login]").fill("ann")
        page.locator("[name=password]").fill("any")
        page.get_by_role("button", name="Sign-in").click()
        page.get_by_role("button", name="Continue").click()
        expect(page.locator(".sidebar")).to_contain_text("oidc::ann@example.com")
        expect(page.get_by_role("heading", level=1)).to_have_text("Topics")
        assert page.url == f"{console_url(app)}#/topics"
        screenshot(page, "single-sign-on-done")

        copy = Browser()
        copy.cookies.update({cookie["name"]: cookie["value"] for cookie in page.context.cookies(console_url(app))})
        assert copy.user(app) == "oidc::ann@example.com"
        page.get_by_role("button", name="Sign out").click()
        page.get_by_role("button", name="single sign-on").click()
        expect(page.locator("[name=password]")).to_be_visible()
        assert copy.user(app) is None

        assert Browser().sign_in(app, "unverified").status_code == 401


def test_a_code_works_once_in_its_own_browser_and_on_any_member():
    cluster = {"cluster.secret": "secret-of-this-test", "cluster.election_timeout_ms": 5000}
    first = Application(cluster)
    second = Application(cluster | {"cluster.join": first.addresses["cluster"], "node.role": "serving"})
    provider = Provider(first, second)
    provider.start()

    with first:
        first.sql(*SCHEMA)
        refuse_forged_returns(first)

        with second:
            ann = Browser()
            returned = ann.visit_provider(first, "ann")
            assert ann.finish(second, returned).ok
            assert "invalid_grant" in ann.finish(first, returned).text

            query = "SELECT current_user, pg_has_role('analysts', 'member')::text, pg_has_role('payroll', 'member')::text"
            assert ann.sql(second, query).json()["rows"] == [["oidc::ann", "true", "false"]]
            assert ann.sql(second, "CREATE ROLE interns").ok, "the staff are not end users"

        provider.stop()
        provider.start()
        assert Browser().sign_in(first, "ann").ok, "the provider has a new key"


def refuse_forged_returns(app):
    eve = Browser()
    assert eve.post(f"{console_url(app)}oidc", json={"console_url": "https://other.example/"}).status_code == 400

    stolen = Browser().visit_provider(app, "ann")
    own = eve.visit_provider(app, "admin")
    assert "did not begin in this browser" in eve.finish(app, stolen).text
    assert "invalid_grant" in eve.finish(app, own | {"code": stolen["code"]}).text

    attempt = next(cookie for cookie in eve.cookies if cookie.name == "daybook_oidc")
    state, _, verifier = attempt.value.split(".")
    attempt.value = f"{state}.other.{verifier}"
    assert "nonce" in eve.finish(app, own).text
    assert eve.user(app) is None


def test_a_person_is_a_stored_user_only_by_a_setting():
    app = Application({"security.administrators": "oidc::boss"})
    provider = Provider(app)

    with app:
        app.sql(*SCHEMA)
        assert Browser().begin(app).status_code == 503
        provider.start()
        wait_until("the discovery of the provider", lambda: Browser().begin(app).ok)

        assert "has no role" in Browser().sign_in(app, "visitor").text
        for name, is_administrator in ("admin", False), ("boss", True):
            browser = Browser()
            assert browser.sign_in(app, name).ok
            assert browser.get(f"{console_url(app)}session").json()["administrator"] == is_administrator

        app.settings["oidc.stored_users"] = "true"
        app.restart()
        assert "does not exist" in Browser().sign_in(app, "bob").text
        bob = Browser()
        assert bob.sign_in(app, app.create_user("bob")).ok
        assert bob.user(app) == "bob"
        app.sql("DROP USER bob")
        assert bob.user(app) is None


def test_a_session_follows_changes_at_the_provider():
    for claims_in in "id_token", "userinfo":
        app = Application({"oidc.roles": "analysts,payroll"})
        provider = Provider(app)
        provider.start(claims_in)
        with app:
            app.sql(*SCHEMA)
            follow_changes(app, provider)
        provider.stop()


def follow_changes(app, provider):
    browsers = {name: Browser() for name in ("brief-moved", "brief-removed", "brief-without-role", "brief-once")}
    for name, browser in browsers.items():
        provider.set_groups(name, "analysts")
        assert browser.sign_in(app, name).ok
    moved = browsers.pop("brief-moved")

    def has_roles(*expected):
        answer = moved.sql(app, "SELECT pg_has_role('analysts', 'member')::text, pg_has_role('payroll', 'member')::text")
        return answer.ok and answer.json()["rows"] == [list(expected)]

    provider.set_groups("brief-moved", "payroll")
    provider.set_groups("brief-without-role")
    provider.remove("brief-removed")
    wait_until("the new roles", lambda: has_roles("false", "true"))
    wait_until("the end of the other sessions", lambda: not any(browser.user(app) for browser in browsers.values()))

    # The provider has replaced the refresh token, and accepts only the new one.
    provider.set_groups("brief-moved", "analysts", "payroll")
    wait_until("the roles of a further refresh", lambda: has_roles("true", "true"))


class Provider:
    """Adds itself to the settings of `members`."""

    def __init__(self, *members):
        self.port = free_port()
        self.consoles = [console_url(member) for member in members]
        for member in members:
            member.settings |= {
                "oidc.issuer": f"http://localhost:{self.port}",
                "oidc.client_id": "console",
                "oidc.client_secret": "secret",
                "oidc.console_urls": ",".join(self.consoles),
            }
            member.settings.setdefault("oidc.roles", "analysts")

    def start(self, claims_in="id_token"):
        words = ["node", PROVIDER / "staff.js", install.node_packages(PROVIDER), str(self.port), claims_in, *self.consoles]
        self.process = process.start(words, stdout=subprocess.PIPE)
        assert self.process.stdout.readline(), "the provider did not start"

    def stop(self):
        process.end(self.process)

    def set_groups(self, name, *groups):
        requests.put(f"http://127.0.0.1:{self.port}/people", params={"name": name, "group": groups}, timeout=WAIT_SECONDS_MAX).raise_for_status()

    def remove(self, name):
        requests.delete(f"http://127.0.0.1:{self.port}/people", params={"name": name}, timeout=WAIT_SECONDS_MAX).raise_for_status()


class Browser(requests.Session):
    """Sends the requests of the console, so that a test can change them."""

    def __init__(self):
        super().__init__()
        self.headers["daybook-console"] = "1"

    def sign_in(self, app, name):
        return self.finish(app, self.visit_provider(app, name))

    def begin(self, app):
        return self.post(f"{console_url(app)}oidc", json={"console_url": console_url(app)})

    def visit_provider(self, app, name):
        """Returns the parameters for `finish`."""
        form = self.get(self.begin(app).json()["url"])
        consent = self.post(form.url, {"prompt": "login", "login": name, "password": "any"})
        console, _, query = self.post(consent.url, {"prompt": "consent"}).url.partition("?")
        returned = dict(urllib.parse.parse_qsl(query))
        return {"console_url": console, "code": returned["code"], "state": returned["state"]}

    def finish(self, app, returned):
        return self.put(f"{console_url(app)}oidc", params=returned)

    def user(self, app):
        return self.get(f"{console_url(app)}session").json().get("user")

    def sql(self, app, query):
        return self.post(f"{console_url(app)}sql", json={"query": query})


def console_url(app):
    return f"http://{app.addresses['http']}/"


def screenshot(page, name):
    if directory := os.environ.get("SCREENSHOTS"):
        page.screenshot(path=f"{directory}/{name}.png")
