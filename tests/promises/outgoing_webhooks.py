"""A webhook sink with `format = 'request'` sends what the columns of each row say. All receivers are listeners of the test."""

import contextlib
import http.server
import json
import threading
import types

import standardwebhooks
from deployment import Deployment
from harness import WAIT_SECONDS_MAX, wait_until
from webhooks import SECRET

CALLS = "CREATE TABLE calls (url text, path text[], query jsonb, headers jsonb, secret text, body jsonb)"
PARKED = "SELECT reason FROM daybook.parked_rows"


@contextlib.contextmanager
def listener():
    """The path `/hangs` answers only after `release` is set, `/moved` redirects, and `/gone` fails."""
    seen = types.SimpleNamespace(requests=[], release=threading.Event())

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["content-length"]))
            seen.requests.append(types.SimpleNamespace(path=self.path, headers={name.lower(): value for name, value in self.headers.items()}, body=body))
            if self.path == "/hangs":
                seen.release.wait(WAIT_SECONDS_MAX)
            self.send_response({"/moved": 307, "/gone": 410}.get(self.path, 200))
            self.send_header("location", "/target")
            self.send_header("content-length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    class Server(http.server.ThreadingHTTPServer):
        request_queue_size = 128

    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        seen.port = server.server_port
        seen.url = f"http://127.0.0.1:{seen.port}"
        seen.paths = lambda: sorted(request.path for request in seen.requests)
        yield seen
        seen.release.set()
        server.shutdown()


def wait_for_parked(app, count):
    wait_until(lambda: f"{count} rows are parked, not {app.sql(PARKED)}", lambda: len(app.sql(PARKED)) == count)
    return [reason for (reason,) in app.sql(PARKED)]


def test_a_value_stays_one_header_or_one_part_of_the_url():
    with Deployment() as app, listener() as receiver:
        app.sql(CALLS, f"CREATE SINK chat FROM (SELECT path, query, headers, body FROM calls) INTO WEBHOOK (url = '{receiver.url}/api?v=1', "
                       "authorization = 'Bearer own', format = 'request')")
        good = (["a/b?c#d", "%2e%2e", "ü \\"], {"q": "x&y=z", "n": 1, "none": None}, {"X-Tenant": "Zoë"})
        bad = [([".."], {}, {}), (["a", None], {}, {}), ([".\t."], {}, {}), (["a"], {"v": "2"}, {}), (["a"], {}, {"x-a": "1\r\nx-b: 2"}),
               (["a"], {}, {"Host": "other"}), (["a"], {}, {"Authorization": "hidden-value"}), (["a"], {}, {"webhook-id": "1"})]
        with app.connect() as session:
            for path, query, headers in [*bad, good]:
                session.execute("""INSERT INTO calls (path, query, headers, body) VALUES (%s, %s, %s, '{"text": "hi"}')""", [path, json.dumps(query), json.dumps(headers)])

        wait_for_parked(app, len(bad))
        wait_until("the valid row arrives", lambda: receiver.requests)
        (request,) = receiver.requests
        assert request.path == "/api/a%2Fb%3Fc%23d/%252e%252e/%C3%BC%20%5C?v=1&n=1&q=x%26y%3Dz", request
        assert (json.loads(request.body), request.headers["content-type"], request.headers["authorization"]) == ({"text": "hi"}, "application/json", "Bearer own")
        assert request.headers["x-tenant"].encode("latin-1").decode() == "Zoë" and "webhook-signature" not in request.headers
        assert "hidden-value" not in str(app.sql("SELECT * FROM daybook.parked_rows"))

        for columns, reason in ("url", "column body"), ("body, secret AS note", "note"), ("body, url AS path", "text[]"), ("body, url", "option url"):
            refusal = app.refusal(f"CREATE SINK other FROM (SELECT {columns} FROM calls) INTO WEBHOOK (url = '{receiver.url}', format = 'request')")
            assert reason in str(refusal), refusal


def test_a_changing_row_is_sent_to_a_fixed_address_without_pings_or_deletions():
    with Deployment() as app, listener() as receiver:
        app.sql("CREATE TABLE alerts (id int PRIMARY KEY, body text)", "INSERT INTO alerts VALUES (1, 'disk')",
                f"CREATE SINK chat FROM alerts INTO WEBHOOK (url = '{receiver.url}', format = 'request')", "WAIT FOR SINK chat",
                "UPDATE alerts SET body = 'disk full'", "WAIT FOR SINK chat", "DELETE FROM alerts", "WAIT FOR SINK chat")
        assert [(each.body, each.headers["content-type"]) for each in receiver.requests] == [(body, "text/plain; charset=utf-8") for body in (b"disk", b"disk full")]


def test_a_tenant_that_moves_gets_its_rows_with_the_same_ids_and_no_second_reminder():
    target = "INTO WEBHOOK (format = 'request', allow_networks = '127.0.0.1'{})"
    with Deployment() as app, listener() as copies, listener() as reminders:
        app.sql("CREATE TABLE tenants (id int PRIMARY KEY, path text, trial_ends timestamptz)", "INSERT INTO tenants VALUES (1, '/old', now())",
                f"CREATE SINK copies FROM (SELECT id, id AS webhook_id, '{copies.url}' || path AS url, 'hi' AS body FROM tenants) " + target.format(", key = 'id'"),
                f"""CREATE SINK remind FROM (
                        SELECT 'call-' || id AS stream, 'TrialEnds' AS type, jsonb_build_object('url', '{reminders.url}' || path) AS data,
                               id::text AS cause, trial_ends AS cause_position
                        FROM tenants WHERE trial_ends - INTERVAL '3 days' <= now()
                    ) INTO EVENTS (category = 'call', if_unchanged = 'true')""",
                "CREATE SINK send_calls FROM (SELECT data ->> 'url' AS url, data - 'url' AS body FROM events('call')) " + target.format(""))
        for statement in "SELECT 1", "UPDATE tenants SET path = '/new'", "INSERT INTO tenants VALUES (2, '/other', now())":
            app.sql(statement, "WAIT FOR SINK copies", "WAIT FOR SINK remind", "WAIT FOR SINK send_calls")

        old, new, other = (request.headers["webhook-id"] for request in copies.requests)
        assert old == new != other and reminders.paths() == ["/old", "/other"], (copies.requests, reminders.requests)


def test_an_address_from_a_row_is_public_unless_the_connection_allows_it():
    with Deployment() as app, listener() as receiver:
        app.create_user("ann")
        app.sql(CALLS, "GRANT SELECT ON calls TO ann", "GRANT ALL ON SINK notify TO ann", "CREATE CONNECTION tenants TO WEBHOOK (targets = '*')",
                f"CREATE CONNECTION own TO WEBHOOK (url = '{receiver.url}', secret = '{SECRET}')", "GRANT USAGE ON CONNECTION tenants, own TO ann")
        create = "CREATE SINK notify FROM (SELECT url, secret, body FROM calls) INTO WEBHOOK CONNECTION {} (format = 'request'{})"
        for connection, options, reason in ("own", "", "option url"), ("tenants", ", allow_networks = '127.0.0.1'", "belongs to connection"):
            assert reason in str(refusal := app.refusal(create.format(connection, options), user="ann")), refusal
        app.sql(create.format("tenants", ""), user="ann")

        hosts = ["127.0.0.1", "localhost", "2130706433"]
        app.sql(*(f"INSERT INTO calls (url, secret, body) VALUES ('http://{host}:{receiver.port}/tenant', '{SECRET}', '{{}}')" for host in hosts))
        assert all("public address" in reason for reason in wait_for_parked(app, len(hosts))) and not receiver.requests
        assert SECRET not in str(app.sql("SELECT * FROM daybook.parked_rows"))

        app.sql("ALTER CONNECTION tenants SET (allow_networks = '127.0.0.1')")
        wait_for_parked(app, 0)
        assert [standardwebhooks.Webhook(SECRET).verify(each.body, each.headers) for each in receiver.requests] == [{}] * len(hosts)


def test_a_dead_receiver_delays_no_other():
    with Deployment() as app, listener() as receiver:
        app.sql(CALLS, f"CREATE SINK notify FROM (SELECT url, body FROM calls) INTO WEBHOOK (format = 'request', allow_networks = '127.0.0.1', timeout = '{WAIT_SECONDS_MAX}s')")

        def add(path, count):
            app.sql(f"INSERT INTO calls (url, body) SELECT '{receiver.url}/{path}', to_jsonb(n) FROM generate_series(1, {count}) n")

        for path, count in ("hangs", 20), ("moved", 1), ("gone", 1), ("fine", 300):
            add(path, count)
        wait_until("the other receiver gets its rows", lambda: receiver.paths().count("/fine") == 300)
        reasons = wait_for_parked(app, 22)
        assert [sum(text in reason for reason in reasons) for text in ("slow", "307", "410")] == [20, 1, 1], reasons

        receiver.release.set()
        wait_for_parked(app, 2)
        assert receiver.paths().count("/hangs") == 20 and "/target" not in receiver.paths(), receiver.paths()
