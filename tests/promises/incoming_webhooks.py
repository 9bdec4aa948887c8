"""A source `FROM WEBHOOK` stores each authentic request once, before it answers. Topics take JSON Lines and gzip."""

import concurrent.futures
import datetime
import gzip
import hmac
import json
import time
import urllib.error
import urllib.request

import standardwebhooks
import stripe
from deployment import Deployment
from harness import WAIT_SECONDS_MAX, long_tier
from harness.files import files_with
from three_members import running_cluster, sql
from webhooks import SECRET

TOKEN = "token-of-the-tests-0123"
CLICKS = f"CREATE SOURCE tracker FROM WEBHOOK (topic = 'clicks', token = '{TOKEN}', id_field = 'id')"
LINES = b'\xef\xbb\xbf{"id": 1, "n": 1.10}\r\n\r\n{"id": 2}\r\n'
ZIPPED = {"Content-Encoding": "gzip"}


def post(node, path, body, headers=()):
    request = urllib.request.Request(f"http://{node.addresses['http']}{path}", body if isinstance(body, bytes) else body.encode(), dict(headers))
    try:
        with urllib.request.urlopen(request, timeout=WAIT_SECONDS_MAX) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)


def receipt(stored, repeated=0):
    return 200, {"stored": stored, "repeated": repeated}


def test_a_request_of_stripe_is_stored_once_and_a_changed_or_old_one_is_refused():
    secret = "whsec_of_the_stripe_test"
    body = json.dumps({"id": "evt_1", "object": "event", "type": "invoice.paid", "data": {"name": "Zoë"}}, indent=2, ensure_ascii=False)

    def deliver(sent=body, key=secret, age=0):
        header = stripe.WebhookSignature.generate_signature_header(payload=body, secret=key, timestamp=int(time.time()) - age)
        return post(app, "/webhooks/from_stripe", sent, {"Stripe-Signature": header, "User-Agent": "Stripe/1.0"})

    with Deployment() as app:
        app.sql(f"CREATE SOURCE from_stripe FROM WEBHOOK (topic = 'stripe', signature = 'stripe', secret = 'whsec_new {secret}', header_names = 'User-Agent')")
        refused = [deliver(body.replace("paid", "void")), deliver(key="whsec_other"), deliver(age=400), post(app, "/webhooks/from_stripe", body)]
        assert [status for status, _ in refused] == [401] * 4, refused
        app.expect("SELECT count(*) FROM events('stripe')", [(0,)])

        assert deliver() == receipt(1)
        app.kill()
        app.start()
        assert deliver() == receipt(0, 1)
        app.expect("SELECT stream, type, data -> 'data' ->> 'name' FROM events('stripe')", [("stripe-evt_1", "invoice.paid", "Zoë")])
        stored = str(app.sql("SELECT headers FROM records('stripe')"))
        assert "Stripe/1.0" in stored and "signature" not in stored.lower(), stored
        assert secret not in str(app.sql("SHOW CREATE SOURCE from_stripe")) and not files_with(secret, app.data)

        app.sql("ALTER SOURCE from_stripe PAUSE")
        assert deliver()[0] == 503
        app.sql("DROP SOURCE from_stripe")
        assert deliver()[0] == 404


def test_github_standard_webhooks_and_a_condition_in_sql():
    slack = """headers ->> ''x-signature'' = ''v0='' || encode(hmac(''v0:'' || (headers ->> ''x-time'') || '':'' || body, secret, ''sha256''), ''hex'')
               AND to_timestamp((headers ->> ''x-time'')::bigint) > received_at - INTERVAL ''5 minutes''"""
    with Deployment() as app:
        app.sql("CREATE SOURCE hub FROM WEBHOOK (topic = 'github', signature = 'github', secret = 'a secret with spaces')",
                f"CREATE SOURCE plain FROM WEBHOOK (topic = 'standard', signature = 'standard', secret = '{SECRET}')",
                f"CREATE SOURCE chat FROM WEBHOOK (topic = 'commands', body = 'bytes', secret = 'chat-secret', check = '{slack}')")

        headers = {"X-Hub-Signature-256": "sha256=" + hmac.digest(b"a secret with spaces", b"{}", "sha256").hex(), "X-GitHub-Event": "push", "X-GitHub-Delivery": "d-1"}
        assert [post(app, "/webhooks/hub", body, headers)[0] for body in ("{}", "{ }", "{}")] == [200, 401, 200]
        app.expect("SELECT stream, type FROM events('github')", [("github-d-1", "push")])

        now, body = datetime.datetime.now(datetime.UTC), '{"type": "user.created"}'
        headers = {"webhook-id": "m1", "webhook-timestamp": str(int(now.timestamp())), "webhook-signature": standardwebhooks.Webhook(SECRET).sign("m1", now, body)}
        assert [post(app, "/webhooks/plain", body, headers | other)[0] for other in ({}, {"webhook-id": "m2"})] == [200, 401]
        app.expect("SELECT stream, type FROM events('standard')", [("standard-m1", "user.created")])

        def command(at, body="text=hi"):
            return post(app, "/webhooks/chat", body, {"X-Time": str(at), "X-Signature": "v0=" + hmac.digest(b"chat-secret", f"v0:{at}:text=hi".encode(), "sha256").hex()})

        seconds = int(time.time())
        answers = [command(seconds), command(seconds, "text=ho"), command(seconds - 400), command("soon"), post(app, "/webhooks/chat", "text=hi")]
        assert [status for status, _ in answers] == [200, 401, 401, 401, 401], answers
        app.expect("SELECT data FROM events('commands')", [("text=hi",)])

        for options, reason in ("", "signature, check or token"), (", check = 'nothing = 1'", "nothing"), (", check = 'body'", "boolean"):
            assert reason in str(app.refusal(f"CREATE SOURCE other FROM WEBHOOK (topic = 'others'{options})")), options
        for name in "md5", "sha1", "sha224", "sha256", "sha384", "sha512":
            app.expect(f"SELECT hmac('größe', 'key', '{name}'), hmac('\\x00'::bytea, '\\xff'::bytea, '{name}')",
                       [(hmac.digest(b"key", "größe".encode(), name), hmac.digest(b"\xff", b"\0", name))])


def test_json_lines_and_gzip_reach_an_endpoint_and_a_topic():
    with Deployment() as app:
        app.sql(CLICKS, "CREATE TOPIC plain")
        path = f"/webhooks/tracker?token={TOKEN}"
        assert [post(app, wrong, LINES)[0] for wrong in ("/webhooks/tracker", path[:-1])] == [401, 401]
        assert post(app, path, gzip.compress(LINES), ZIPPED) == receipt(2)
        assert post(app, "/webhooks/tracker", LINES + b'{"id": 3}', {"Authorization": f"Bearer {TOKEN}"}) == receipt(1, 2)

        bad = [(b'{"id": 4}\n{"id":', {}), (b'{"id": 4}\n{}', {}), (LINES, ZIPPED), (gzip.compress(b" " * 50_000_000), ZIPPED), (LINES, {"Content-Encoding": "br"})]
        assert [post(app, path, *request)[0] for request in bad] == [422, 422, 400, 413, 415]
        app.expect("SELECT stream FROM events('clicks')", [("clicks-1",), ("clicks-2",), ("clicks-3",)])

        status, answer = post(app, "/topics/plain/records", gzip.compress(LINES), ZIPPED | {"Content-Type": "application/x-ndjson; charset=utf-8"})
        assert status == 200, answer
        app.expect("SELECT value FROM records('plain')", [('{"id": 1, "n": 1.10}',), ('{"id": 2}',)])


@long_tier
def test_all_members_receive_the_same_deliveries_at_once():
    with running_cluster() as cluster, concurrent.futures.ThreadPoolExecutor(9) as pool:
        sql(cluster.members[0], CLICKS)
        sql(cluster.members[0], "CREATE TOPIC plain")
        cluster.settle()
        requests = [(member, json.dumps({"id": number})) for number in range(100) for member in cluster.members]
        answers = list(pool.map(lambda request: post(request[0], f"/webhooks/tracker?token={TOKEN}", request[1]), requests))
        assert (answers.count(receipt(1)), answers.count(receipt(0, 1))) == (100, 200), answers

        for member in cluster.members:
            assert post(member, "/topics/plain/records", gzip.compress(LINES), ZIPPED | {"Content-Type": "application/jsonl"})[0] == 200
        assert sql(cluster.members[1], "SELECT (SELECT count(*) FROM events('clicks')), (SELECT count(*) FROM records('plain'))") == [(100, 6)]
