"""Signs in with curl, KurrentDB's Python client, UmaDB's client and the command line, and tries to get around the rules."""

import json
import os
import tempfile
import uuid

import umadb
from kurrentdbclient import NewEvent, StreamState
from kurrentdbclient.exceptions import AccessDeniedError, KurrentDBClientError, UnauthenticatedError

from scenario import Wrong, equal, eventually, main, scenario, that
from secured_server import PASSWORD, SecuredServer, certificate, run

EVENTS = [{"type": "t", "data": 1}]


def raises(kind, action):
    try:
        action()
    except kind:
        return
    raise Wrong(f"want {kind.__name__}, but it succeeded")


def append(db, stream, data=b"1", type="t", **options):
    db.append_to_stream(stream, current_version=StreamState.ANY, events=[NewEvent(type, data)], **options)


def kcat(server, *words, input=""):
    settings = ["security.protocol=sasl_ssl", "sasl.mechanism=PLAIN", "sasl.username=admin", f"sasl.password={PASSWORD}",
                f"ssl.ca.location={server.ca}"]
    done = run("kcat", "-b", server.kafka, *(f"-X{setting}" for setting in settings), *words, input=input)
    equal(0, done.returncode, done.stderr)
    return done.stdout


@scenario
def curl_sign_in(server):
    user = server.user(f"write --category {server.name}")
    server.daybook("acl", "allow", "carol", "write", "--topic", server.name)
    token = server.daybook("token", "create", user, "--expires", "1h")
    issued = run("curl", "--noproxy", "*", "-u", f"{user}:secret", "-d", "grant_type=client_credentials&scope=daybook", os.environ["CLIENTS_OIDC"])
    carol, stranger = (["--cert", certificate(f"{name}.pem"), "--key", certificate(f"{name}.key")] for name in ["carol", "stranger"])
    for words, expected in [
        ([], "401"),
        (["-u", f"{user}:{PASSWORD}"], "201"),
        (["-u", f"{user}:{PASSWORD}", "--http1.1", "--tls-max", "1.2", "-H", "host: any.example"], "201"),
        (["-u", f"{user}:wrong"], "401"),
        (["-u", f"unknown:{PASSWORD}"], "401"),
        (["--oauth2-bearer", token], "201"),
        (["--oauth2-bearer", token + "x"], "401"),
        (["--oauth2-bearer", json.loads(issued.stdout)["access_token"]], "201"),
        (carol, "201"),
        ([*carol, "-u", "carol:wrong"], "401"),
        ([*carol, "-H", "origin: https://site.example"], "403"),
        (stranger, "000"),
    ]:
        done = run("curl", "-sS", "--noproxy", "*", "--cacert", server.ca, "-w", "%{http_code}", "--json", json.dumps(EVENTS), *words,
                   f"https://{server.http}/streams/{server.name}-1")
        equal(expected, done.stdout[-3:], f"{words}: {done.stdout} {done.stderr}")
    that("tls-required" in run("curl", "--noproxy", "*", f"http://{server.http}/healthz").stdout, "plain text is refused")


@scenario
def kurrent_sign_in(server):
    stream, writer = f"{server.name}-1", server.user(f"write --category {server.name}")
    db = server.kurrent(writer)
    append(db, stream)
    raises(AccessDeniedError, lambda: append(db, "other-1"))
    raises(AccessDeniedError, lambda: db.get_stream(stream))
    equal(1, len(db.get_stream(stream, credentials=db.construct_call_credentials("admin", PASSWORD))), "credentials of one call")
    raises(UnauthenticatedError, lambda: server.kurrent(writer, "wrong").get_stream(stream))


@scenario
def umadb_api_key(server):
    user = server.user("read,write --topic _events")
    key = server.daybook("token", "create", user, "--expires", "1h")

    def connect(key):
        return umadb.Client(f"https://{server.http}", ca_path=server.ca, api_key=key)

    events, query = [umadb.Event("t", b"1", [server.name])], umadb.Query([umadb.QueryItem([], [server.name])])
    for each in [None, "wrong", key]:
        raises(umadb.AuthenticationError, lambda: connect(each).append(events, umadb.AppendCondition(query)))
    server.daybook("acl", "allow", user, "read", "--category", "$all")
    db = connect(key)
    db.append(events, umadb.AppendCondition(query))
    equal(1, len(list(db.read(query))), "events")


@scenario
def hidden_events(server):
    # The last two categories share the topic _streams.
    mine, secret, odd, odd_secret = (server.name + suffix for suffix in ["a", "b", "!a", "!b"])
    anonymous_stream, admin = str(uuid.uuid4()), server.kurrent("admin")
    user = server.user(*(f"read --category {name}" for name in [mine, odd, "$all", anonymous_stream[:8]]))
    for stream in [anonymous_stream, *(f"{category}-1" for category in [mine, secret, odd, odd_secret])]:
        append(admin, stream, type=server.name)
    kcat(server, "-P", "-t", secret, "-K:", input=f"{mine}-9:1")
    db, visible = server.kurrent(user), [f"{mine}-1", f"{odd}-1"]
    equal(visible, [event.stream_name for event in db.read_all()], "$all")
    equal(visible, [event.stream_name for event in db.get_stream(f"$et-{server.name}", resolve_links=True)], "$et-")
    equal(sorted(visible), [each["stream"] for each in server.json(user, "GET", "/streams")["streams"]], "streams")
    equal([mine], server.json(user, "GET", "/categories")["categories"], "categories")
    for stream in [f"{secret}-1", f"{secret}-absent", f"$${secret}-1", f"$ce-{secret}", f"{odd_secret}-1", anonymous_stream]:
        raises(AccessDeniedError, lambda: db.get_stream(stream))
    server.daybook("acl", "deny", user, "read", "--topic", mine)
    equal(visible[1:], [event.stream_name for event in db.read_all()], "$all after a DENY")


@scenario
def standalone_streams(server):
    first, denied, secret = (server.name + suffix for suffix in ["a1", "a2", "b1"])
    for stream in [first, denied, secret]:
        append(server.kurrent("admin"), stream)
    for kind in ["category", "topic"]:
        user = server.user(f"read --{kind} {first}", f"read --category {denied}", "read --category $all")
        server.daybook("acl", "deny", user, "read", f"--{kind}", denied)
        db = server.kurrent(user)
        for events in [db.read_all(), db.get_stream(first), db.get_stream(f"$ce-{first}", resolve_links=True)]:
            equal([first], [event.stream_name for event in events], f"with rules for the {kind}")
        for stream in [denied, secret, f"$ce-{secret}", "$ce-_standalone"]:
            raises(AccessDeniedError, lambda: db.get_stream(stream))


@scenario
def hidden_by_append(server):
    stream, other, user = f"{server.name}-1", f"{server.name}x-1", server.user(f"write --category {server.name}")
    server.json(user, "POST", f"/streams/{stream}", EVENTS, 201)
    for each, count in [(user, 0), ("admin", 1)]:
        conflict = server.json(each, "POST", f"/streams/{stream}?missed_events=true", {"expected": "none", "events": EVENTS}, 409)
        equal(count, len(conflict["events"]), "events with a conflict")
    own = {"stream": stream, "events": EVENTS}
    for body in [{"streams": [own, {"stream": other, "events": EVENTS}]}, {"streams": [own, {"stream": other, "expected": "none"}]},
                 {"streams": [own], "condition": {"unless": {"items": []}}}, {"streams": [own | {"stream": f"$${stream}"}]}]:
        server.json(user, "POST", "/append", body, 403)
    equal(1, len(server.json("admin", "GET", f"/streams/{stream}")["events"]), "events after the refusals")


@scenario
def hidden_by_link(server):
    name, admin = server.name, server.kurrent("admin")
    db = server.kurrent(server.user(f"read,write --category {name}", "read --category $all", f"all --group {name}"))
    for stream, data in [(f"{name}x-1", b"secret"), (f"{name}-1", b"mine")]:
        append(admin, stream, data, name)
        append(db, f"{name}-links", f"0@{stream}".encode(), "$>")

    def resolved(events):
        return [event.data for event in events if event.type == name]

    equal([b"secret", b"mine"], resolved(admin.get_stream(f"{name}-links", resolve_links=True)), "for the administrator")
    equal([b"mine"], resolved(db.get_stream(f"{name}-links", resolve_links=True)), "a read")
    db.create_subscription_to_stream(name, f"{name}-links", resolve_links=True)
    with db.read_subscription_to_stream(name, f"{name}-links") as consumer:
        equal(b"mine", next(event.data for event in consumer if event.type == name), "a persistent subscription")
    db.create_subscription_to_stream(name, f"$et-{name}", resolve_links=True)
    raises(AccessDeniedError, lambda: next(db.read_subscription_to_stream(name, f"$et-{name}")))
    admin.create_subscription_to_stream(name, f"{name}x-1")
    equal(2, len(db.list_subscriptions()), "listed subscriptions")


@scenario
def revoked_while_following(server):
    name, stream = server.name, f"{server.name}-1"
    user = server.user(f"read --category {name}", f"all --group {name}")
    db = server.kurrent(user)
    db.create_subscription_to_stream(name, stream)
    followers = [db.subscribe_to_stream(stream), db.subscribe_to_stream(f"$ce-{name}"), db.read_subscription_to_stream(name, stream)]
    response = server.request(user, "GET", f"/streams/{stream}?follow=true")
    server.daybook("acl", "delete", user, "read", "--category", name)
    for follower in followers:
        raises(AccessDeniedError, lambda: next(follower))
    that(response.status == 200 and b"access-denied" in response.read(), "the event stream ends with a problem")


@scenario
def audited(server):
    user = server.user("alter --cluster", f"read --category {server.name}", f"all --group {server.name}")
    for method, path in [("DELETE", "/scavenge"), ("POST", "/backup/pin"), ("GET", "/streams/other-1")]:
        server.request(user, method, path)
    server.kurrent(user).create_subscription_to_stream(server.name, f"{server.name}-1")

    def recorded():
        records = map(json.loads, kcat(server, "-C", "-e", "-t", "_audit").splitlines())
        return [(record["action"].lower(), record["result"]) for record in records if record["user"] == user]

    eventually(recorded, lambda: recorded() == [("stop_scavenge", "ok"), ("backup", "denied"), ("read", "denied"), ("create_subscription", "ok")])


@scenario
def access_list_of_a_stream_is_refused(server):
    stream = f"{server.name}-1"
    db = server.kurrent("admin")
    db.set_stream_metadata(stream, metadata={"$maxCount": 5, "$acl": {}})

    raises(KurrentDBClientError, lambda: db.set_stream_metadata(stream, metadata={"$acl": {"$r": "ann"}}))
    problem = server.json("admin", "PUT", f"/streams/{stream}/settings", {"acl": {"$r": []}}, 422)
    that("daybook acl" in problem["detail"], problem)
    equal({"$maxCount": 5, "$acl": {}}, db.get_stream_metadata(stream)[0], "the metadata")


@scenario
def erasure_is_audited_without_selectors(server):
    stream = f"{server.name}-lovelace"
    server.json("admin", "POST", f"/streams/{stream}", [{"type": "t", "data": 1, "tags": ["lovelace"]}], 201)
    answers = [server.json("admin", "POST", "/erasures", {"topic": server.name} | body, status)
               for body, status in [({"tags": ["lovelace"]}, 422), ({"keys": [stream], "dry_run": True}, 200), ({"keys": [stream]}, 200)]]

    def recorded():
        records = map(json.loads, kcat(server, "-C", "-e", "-t", "_audit").splitlines())
        return [record for record in records if record["resource"] == server.name and "eras" in record["action"]]

    eventually(recorded, lambda: [(record["action"], record["result"]) for record in recorded()] == [("erase", "failed"), ("plan_erasure", "ok"), ("erase", "ok")])
    that("lovelace" not in repr([answers, recorded()]), "a selector is shown")


@scenario
def command_line(server):
    server.daybook("stream", "append", f"{server.name}-1", "--type", "t", input="41\n")
    token = server.daybook("token", "create", server.user(f"read --category {server.name}"), "--expires", "1h")
    that("41" in server.daybook("stream", "read", f"{server.name}-1", "--api-token", token), "stream read")
    equal(1, server.daybook("category", "list", "--api-token", token).count(server.name), "category list")
    that("admin" in server.daybook("sql", "-c", "SELECT current_user"), "sql")
    with tempfile.TemporaryDirectory() as directory:
        that("verified" in server.daybook("backup", directory), "backup")


if __name__ == "__main__":
    main(SecuredServer)
