"""The listener for end users, and the address of a client behind a proxy."""

import contextlib
import pathlib
import re
import ssl
import tempfile

import httpx
from application import Application, Token, authorization
from harness import PROGRAM, WAIT_SECONDS_MAX, Server, free_port, install, long_tier, run, wait_until

PAGE_ORIGIN = "https://shop.example"
PROXY = "127.0.0.9"
ANN = "127.0.0.2"
EVE = "127.0.0.3"
QUERY = {"query": "SELECT id FROM news"}


@contextlib.contextmanager
def shop(settings):
    end_users = f"127.0.0.1:{free_port()}"
    with Application({"http.end_user_listen": end_users} | settings) as app:
        app.addresses["end_users"] = end_users
        app.sql("CREATE ROLE customers", "CREATE TABLE news (id int PRIMARY KEY)", "GRANT SELECT ON news TO customers")
        yield app


def client(source, target, user):
    """An HTTP client that connects from the address `source`."""
    return httpx.Client(base_url=f"http://{target}", headers={"Authorization": authorization(user)}, timeout=WAIT_SECONDS_MAX,
                        transport=httpx.HTTPTransport(local_address=source))


def test_the_listener_serves_only_the_pages_of_end_users():
    with shop({"http.allowed_origins": PAGE_ORIGIN, "security.allow_anonymous": "true"}) as app:
        ann = app.token("ann")
        with app.page(ann, "SELECT id FROM news", listener="end_users") as page:
            app.sql("INSERT INTO news VALUES (1)")
            page.wait_for_rows({"id": 1})

        answer = app.http("POST", "/sql", ann, {"Origin": PAGE_ORIGIN}, "end_users", json=QUERY)
        assert answer.json()["rows"] == [["1"]] and answer.headers["Access-Control-Allow-Origin"] == PAGE_ORIGIN
        health = app.http("GET", "/readyz", None, listener="end_users")
        assert health.ok and not health.text

        paths = app.http("GET", "/openapi.json").json()["paths"] | {"/": ["get"], "/event_store.client.streams.Streams/Read": ["post"]}
        routes = [(method.upper(), re.sub(r"{\w+}", "x", path)) for path, methods in paths.items() for method in methods]
        served = {path for method, path in routes if "does not serve" not in app.http(method, path, ann, listener="end_users").text}
        assert served == {"/sql", "/sql/subscribe", "/healthz", "/readyz", "/webhooks/x"}, served

        api_token = Token(app.run("token", "create", "admin").stdout.split()[0])
        console = {"Daybook-Console": "1"}
        cookie = app.http("POST", "/session", headers=console).headers["Set-Cookie"].split(";")[0]
        for user, headers in [("admin", {}), (api_token, {}), (None, console | {"Cookie": cookie}), (None, {})]:
            statuses = [app.http("POST", "/sql", user, headers, listener, json={"query": "SELECT 1"}).status_code for listener in ("http", "end_users")]
            assert statuses == [200, 401], (user, headers, statuses)


def test_the_listener_refuses_the_jwt_of_a_stored_user():
    with shop({"security.jwt_stored_users": "true"}) as app:
        service = app.token(app.create_user("billing"))
        statuses = [app.http("POST", "/sql", service, listener=listener, json=QUERY).status_code for listener in ("http", "end_users")]
        assert statuses == [200, 401], statuses


def test_a_forwarded_address_counts_only_from_a_trusted_proxy():
    blocked = b"192.0.2.1"
    with shop({"http.trusted_proxies": f"{PROXY}, 10.0.0.0/8"}) as app:
        app.sql("CREATE ACL DENY ALL ON VIEW '*' TO PUBLIC FROM HOST '192.0.2.1'")

        for source, lines, status in [
            (PROXY, [blocked], 403),
            (EVE, [blocked], 200),
            (PROXY, [], 200),
            (PROXY, [blocked + b":4711, 10.1.1.1"], 403),
            (PROXY, [b"::ffff:" + blocked], 403),
            (PROXY, [b"\xff, " + blocked], 403),
            (PROXY, [b"192.0.2.2", blocked], 403),
            (PROXY, [blocked, b"192.0.2.2"], 200),
            (PROXY, [blocked + b", unknown"], 200),
        ]:
            for listener in ("http", "end_users"):
                with client(source, app.addresses[listener], app.token("ann")) as http:
                    answer = http.post("/sql", json=QUERY, headers=[(b"X-Forwarded-For", line) for line in lines])
                assert answer.status_code == status, (source, lines, listener, answer.text)


@long_tier
def test_end_users_need_no_client_certificate():
    port = free_port()
    with tempfile.TemporaryDirectory() as directory:
        files = pathlib.Path(directory)
        run(PROGRAM, "cert", "dev", files)
        tls = {"tls.certificate": files / "node.crt", "tls.key": files / "node.key", "tls.client_ca": files / "ca.crt"}

        with Application(tls | {"tls.require_client_certificate": "true", "http.end_user_listen": f"127.0.0.1:{port}"}) as app:
            request = {"json": {"query": "SELECT 1"}, "headers": {"Authorization": authorization(app.token("ann"))}, "timeout": WAIT_SECONDS_MAX}
            trust = ssl.create_default_context(cafile=files / "ca.crt")
            assert httpx.post(f"https://127.0.0.1:{port}/sql", verify=trust, **request).json()["rows"] == [["1"]]
            assert "requires TLS" in httpx.post(f"http://127.0.0.1:{port}/sql", **request).text


@long_tier
def test_behind_haproxy_each_client_has_its_own_limits():
    settings = {"http.trusted_proxies": PROXY, "http.end_user_requests_per_address_max": 2, "security.sign_in_failures_max": 1}
    as_ann = {"X-Forwarded-For": ANN}
    with shop(settings) as app:
        staff = start_haproxy(app, "http")
        with client(EVE, staff, "admin") as eve, client(ANN, staff, "admin") as ann:
            assert eve.get("/users", auth=("admin", "a guess"), headers=as_ann).status_code == 401
            assert eve.get("/users").status_code == 429
            assert ann.get("/users").status_code == 200
        wait_until("Eve's address in the audit topic", lambda: EVE in app.http("GET", "/topics/_audit/records").text)

        public = start_haproxy(app, "end_users")
        with client(EVE, public, app.token("eve")) as eve, client(ANN, public, app.token("ann")) as ann:
            with contextlib.ExitStack() as pages:
                for account in ("eve-1", "eve-2"):
                    headers = as_ann | {"Authorization": authorization(app.token(account))}
                    assert pages.enter_context(eve.stream("GET", "/sql/subscribe", params=QUERY, headers=headers)).status_code == 200

                assert "end_user_requests_per_address_max" in eve.post("/sql", json=QUERY).text
                assert ann.post("/sql", json=QUERY).status_code == 200
            wait_until("the end of Eve's pages", lambda: eve.post("/sql", json=QUERY).status_code == 200)


def start_haproxy(app, listener):
    """Returns the address of a proxy for the listener. Its clients share its connections to Daybook."""
    install.need_program("haproxy", "haproxy")
    proxy = Server(app.directory / f"haproxy-{listener}")
    configuration = app.directory / f"{listener}.cfg"
    configuration.write_text(f"""
        listen daybook
            mode http
            bind 127.0.0.1:{proxy.port}
            option forwardfor
            http-reuse always
            timeout connect 1m
            timeout client 1m
            timeout server 1m
            server first {app.addresses[listener]} source {PROXY}
""")
    proxy.spawn("haproxy", "-n", "100", "-f", configuration)
    return f"127.0.0.1:{proxy.port}"
