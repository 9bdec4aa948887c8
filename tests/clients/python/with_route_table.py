"""Asks every route and gRPC method of the HTTP port as an anonymous, an unprivileged and a privileged client.

The routes are read from `/openapi.json` and the methods from the `.proto` files, so one that is missing from these tables fails the scenario.
"""

import functools
import pathlib
import re

import grpc

from harness import PROGRAM
from scenario import PATIENCE_S, equal, main, scenario, that
from secured_server import PASSWORD, SecuredServer, basic, run

CRATES = pathlib.Path(__file__).parents[3] / "crates"

# What a client needs: one of these three, or a tuple of rules.
NOTHING, SIGN_IN, ADMINISTRATOR = "nothing", "sign-in", "administrator"
READ, WRITE, DELETE, DESCRIBE = ((f"{operation} --category routes",) for operation in ["read", "write", "delete", "describe"])
ALL, MONITOR, OPERATE = ("read --category $all",), ("describe --cluster",), ("alter --cluster",)
CONSUME, CONFIGURE, DROP = ((*READ, f"{operation} --group routes") for operation in ["read", "alter-configs", "delete"])
LOOK_UP, REGISTER, RETIRE, SET_UP = ((f"{operation} --subject routes",) for operation in ["read", "write", "delete", "alter-configs"])
SPANS, LOGS = ((f"write --topic otel_{kind}", f"create --topic otel_{kind}") for kind in ["spans", "logs"])

EVENTS = [{"type": "t", "data": 1}]
RULES = [{"principal": "User:routes", "permission": "allow", "operation": "read", "resource_type": "topic", "pattern": "literal",
          "name": "routes", "host": "*"}]
VALUES = {"stream": "routes-1", "version": "0", "node": "99", "shard": "99", "lsn": "1", "name": "routes", "subject": "routes", "schema": "1", "namespace": "-", "topic": "routes",
          "group": "routes", "partition": "0", "offset": "0", "category": "routes", "positions": "0-256", "job": "99", "source": "routes"}

# Method, path with any query, need, and body.
ROUTES = [
    ("GET", "/healthz", NOTHING),
    ("GET", "/readyz", NOTHING),
    *((method, "/session", SIGN_IN) for method in ["GET", "POST", "DELETE"]),
    *((method, "/oidc", NOTHING) for method in ["GET", "POST", "PUT"]),
    ("GET", "/openapi.json", SIGN_IN),
    ("GET", "/metrics", MONITOR),
    *(("GET", f"/distances/{path}", SIGN_IN) for path in ["readers", "positions?kind=group&name=routes", "stuck", "topics", "graph", "contracts"]),
    ("GET", "/distances/history", MONITOR),
    ("GET", "/distances/topics/{topic}/partitions", DESCRIBE),
    ("GET", "/distances/topics/{topic}/keys", READ),
    ("POST", "/streams/{stream}", WRITE, EVENTS),
    ("POST", "/append", WRITE, {"streams": [{"stream": "routes-1", "events": EVENTS}]}),
    ("POST", "/append", ("write --topic _events",), {"events": EVENTS}),
    ("GET", "/streams/{stream}", READ),
    ("GET", "/streams/{stream}?follow=true", READ),
    ("GET", "/streams/{stream}/{version}", READ),
    ("POST", "/read", READ, {"streams": [{"stream": "routes-1"}]}),
    ("GET", "/streams/{stream}/info", DESCRIBE),
    ("GET", "/streams/{stream}/settings", READ),
    ("PUT", "/streams/{stream}/settings", DELETE, {"max_count": 5}),
    ("DELETE", "/streams/{stream}", DELETE),
    ("GET", "/streams", SIGN_IN),
    ("GET", "/categories", SIGN_IN),
    ("GET", "/all", ALL),
    ("GET", "/all?follow=true", ALL),
    ("GET", "/all?category=routes", READ),
    ("POST", "/query", ALL, {"items": []}),
    *(("GET", "/ldes/{category}" + part, READ) for part in ["", "/{positions}"]),
    ("POST", "/v1/traces", SPANS, {}),
    ("POST", "/v1/logs", LOGS, {}),
    ("GET", "/otlp/tables.sql", SIGN_IN),
    ("GET", "/sql/subscribe?query=SUBSCRIBE+routes_view", ("read --view routes_view",)),
    ("POST", "/subjects/{subject}/versions", REGISTER, {"schema": '"int"'}),
    *(("GET", path, SIGN_IN) for path in ["/schemas", "/schemas/types", "/subjects", "/config", "/mode", "/contexts",
                                          "/associations/resources/{namespace}/{topic}"]),
    *(("GET", "/schemas/ids/{schema}" + part, LOOK_UP) for part in ["", "/schema", "/subjects", "/versions"]),
    *(("GET", "/subjects/{subject}/versions" + part, LOOK_UP) for part in ["", "/{version}", "/{version}/schema", "/{version}/referencedby"]),
    *(("GET", path, LOOK_UP) for path in ["/schemas/guids/{schema}", "/subjects/{subject}/metadata", "/config/{subject}", "/mode/{subject}"]),
    ("POST", "/subjects/{subject}", LOOK_UP),
    *(("POST", "/compatibility/subjects/{subject}/versions" + part, LOOK_UP) for part in ["", "/{version}"]),
    *(("DELETE", "/subjects/{subject}" + part, RETIRE) for part in ["", "/versions/{version}"]),
    *((method, path + part, need) for method in ["PUT", "DELETE"] for path in ["/config", "/mode"]
      for part, need in [("", ("alter-configs --cluster",)), ("/{subject}", SET_UP)]),
    ("POST", "/webhooks/{source}", NOTHING, {}),
    ("GET", "/sources/{name}/wait", MONITOR),
    ("GET", "/sinks/{name}/wait", ("describe --sink routes",)),
    *(("GET", path, SIGN_IN) for path in ["/topics", "/groups", "/subscriptions", "/sources", "/sinks", "/sql/history", "/sql/relations"]),
    ("POST", "/sql/subscribe", SIGN_IN, {"subscriptions": [{"id": "a", "query": "SELECT * FROM nowhere"}]}),
    ("POST", "/sql", ("read --view routes_view",), {"query": "SELECT * FROM routes_view"}),
    ("POST", "/mcp", SIGN_IN, {}),
    ("POST", "/topics", ("create --topic routes",), {"name": "routes"}),
    *((method, "/topics/{topic}" + part, (f"{operation} --topic routes",), *body) for method, part, operation, *body in [
        ("GET", "", "describe"), ("GET", "/partitions", "describe"), ("GET", "/configs", "describe-configs"),
        ("PATCH", "/configs", "alter-configs", {}), ("GET", "/records", "read"), ("GET", "/records/{partition}/{offset}", "read"),
        ("POST", "/records", "write", {"records": []}), ("POST", "/trim", "delete", {"before": 0}), ("DELETE", "", "delete")]),
    *(("GET", "/groups/{group}" + part, ("describe --group routes",)) for part in ["", "/members", "/offsets"]),
    ("POST", "/groups/{group}/reset", ("read --group routes",), {"to": "latest"}),
    ("DELETE", "/groups/{group}", ("delete --group routes",)),
    *(("GET", "/subscriptions/{stream}/{group}" + part, CONSUME) for part in ["", "/parked"]),
    ("POST", "/subscriptions/{stream}/{group}/replay", CONFIGURE, {}),
    ("PUT", "/subscriptions/{stream}/{group}/backoff", CONFIGURE, {"first_ms": 0}),
    ("GET", "/users", MONITOR),
    ("POST", "/users", OPERATE, {"name": "routes", "password": "first"}),
    ("POST", "/users/alter", OPERATE, {"name": "routes", "password": "second"}),
    ("POST", "/users/delete", OPERATE, {"name": "routes"}),
    ("GET", "/roles", MONITOR),
    ("POST", "/roles", OPERATE, {"name": "routes"}),
    ("POST", "/roles/members", OPERATE, {"name": "routes", "add": ["other"]}),
    ("POST", "/roles/delete", OPERATE, {"name": "routes"}),
    ("GET", "/grants", MONITOR),
    ("GET", "/tokens", SIGN_IN),
    ("POST", "/tokens", ADMINISTRATOR, {"user": "admin", "lifetime_seconds": 60}),
    ("DELETE", "/tokens/{id}", OPERATE),
    ("GET", "/acls", MONITOR),
    ("POST", "/acls", OPERATE, RULES),
    ("POST", "/acls/delete", OPERATE, RULES),
    ("GET", "/scavenge", MONITOR),
    ("POST", "/scavenge", OPERATE),
    ("DELETE", "/scavenge", OPERATE),
    ("GET", "/cluster", MONITOR),
    ("GET", "/cluster/members/{node}/can-stop", MONITOR),
    ("DELETE", "/cluster/members/{node}", ADMINISTRATOR),
    ("POST", "/cluster/members/{node}/lead", ADMINISTRATOR),
    ("POST", "/cluster/jobs/{job}/cancel", ADMINISTRATOR),
    ("POST", "/cluster/upgrade", ADMINISTRATOR),
    ("POST", "/cluster/switchover", ADMINISTRATOR),
    ("POST", "/cluster/promote", ADMINISTRATOR),
    ("POST", "/cluster/shards", ADMINISTRATOR),
    ("POST", "/cluster/shards/{shard}/abandon", ADMINISTRATOR),
    ("POST", "/cluster/shards/{shard}/recover", ADMINISTRATOR),
    ("POST", "/erasures", ADMINISTRATOR, {"topic": "routes", "keys": ["routes-1"], "dry_run": True}),
    ("GET", "/erasures", ADMINISTRATOR),
    ("GET", "/erasures/{lsn}", ADMINISTRATOR),
    ("POST", "/erasures/export", ADMINISTRATOR),
    ("POST", "/backup/pin", ADMINISTRATOR),
    ("POST", "/backup/pin-stale", ADMINISTRATOR),
    ("POST", "/backup/read", ADMINISTRATOR),
]

# Messages are written by field number.
STREAM = {3: "routes-2"}
GROUP = {1: {1: STREAM, 2: "routes"}}
PARKED = {1: {1: "routes", 2: STREAM, 5: {}}}
DEFINITION = {1: {4: {1: STREAM, 3: {}}, 2: "routes", 3: {10: 500, 11: 20, 12: 500}}}
RECORD = {3: {1: 1, 2: "t"}, 4: "1", 5: "routes-2"}

# Method, need, and message.
METHODS = [
    ("Gossip/Read", NOTHING, {}),
    ("ServerFeatures/GetSupportedMethods", NOTHING, {}),
    ("Health/Check", NOTHING, {}),
    ("Health/Watch", SIGN_IN, {}),
    ("Streams/Append", WRITE, {1: {1: STREAM, 4: {}}}),
    ("Streams/BatchAppend", WRITE, {1: {1: {1: 1, 2: 1}}, 2: {1: STREAM, 4: {}}, 4: 1}),
    ("StreamsService/AppendSession", WRITE, {1: "routes-2", 2: RECORD}),
    ("StreamsService/AppendRecords", WRITE, {1: RECORD}),
    *(("Streams/Read", need, {1: source | amount | {8: {}, 9: {1: {}}}})
      for need, source in [(READ, {1: {1: STREAM, 3: {}}}), (READ, {1: {1: {3: "$ce-routes"}, 3: {}}}),
                           (ALL, {1: {1: {3: "$et-t"}, 3: {}}}), (ALL, {2: {2: {}}})]
      for amount in [{5: 1}, {6: {}}]),
    ("PersistentSubscriptions/Create", CONFIGURE, DEFINITION),
    ("PersistentSubscriptions/Update", CONFIGURE, DEFINITION),
    ("PersistentSubscriptions/Read", CONSUME, {1: GROUP[1] | {3: 1}}),
    ("PersistentSubscriptions/GetInfo", CONSUME, {1: {1: STREAM, 3: "routes"}}),
    ("PersistentSubscriptions/List", SIGN_IN, {1: {1: {}}}),
    ("PersistentSubscriptions/ReplayParked", CONFIGURE, PARKED),
    ("PersistentSubscriptions/TruncateParked", DROP, PARKED),
    ("PersistentSubscriptions/Delete", DROP, GROUP),
    ("PersistentSubscriptions/RestartSubsystem", OPERATE, {}),
    ("Streams/Delete", DELETE, {1: {1: STREAM, 4: {}}}),
    ("Streams/Tombstone", DELETE, {1: {1: STREAM, 4: {}}}),
    ("DCB/Append", ("write --topic _events",), {1: {1: "t"}}),
    ("DCB/Read", ALL, {}),
    ("DCB/Subscribe", (*ALL, "read --topic _events"), {}),
    ("DCB/Head", ALL, {}),
    ("DCB/GetTrackingInfo", ("read --category umadb",), {1: "routes"}),
    ("Operations/StartScavenge", OPERATE, {}),
    ("Operations/StopScavenge", OPERATE, {}),
    *((f"Operations/{name}", ADMINISTRATOR, {})
      for name in ["Shutdown", "MergeIndexes", "ResignNode", "SetNodePriority", "RestartPersistentSubscriptions"]),
    ("Monitoring/Stats", ADMINISTRATOR, {}),
    ("TraceService/Export", SPANS, {}),
    ("LogsService/Export", LOGS, {}),
]


def varint(number):
    return bytes([number]) if number < 128 else bytes([number % 128 + 128]) + varint(number // 128)


def encode(message):
    def field(number, value):
        if isinstance(value, int):
            return varint(number * 8) + varint(value)
        content = value.encode() if isinstance(value, str) else encode(value)
        return varint(number * 8 + 2) + varint(len(content)) + content

    return b"".join(field(*pair) for pair in message.items())


@functools.cache
def user_with(server, rules):
    return server.user(*rules)


def check(server, what, need, ask):
    """`ask` takes a user and returns 401, 403 or any other result."""
    expected = {None: "served" if need == NOTHING else 401, user_with(server, ()): "served" if need in (NOTHING, SIGN_IN) else 403}
    if need == ADMINISTRATOR:
        expected |= {user_with(server, ("all --cluster",)): 403, "admin": "served"}
    elif isinstance(need, tuple):
        # The closest permissions that are not enough.
        weaker = {READ: [WRITE], WRITE: [READ], DELETE: [WRITE], ALL: [READ], OPERATE: [MONITOR],
                  REGISTER: [LOOK_UP], RETIRE: [REGISTER], SET_UP: [REGISTER], SPANS: [LOGS, SPANS[1:]], LOGS: [SPANS],
                  CONSUME: [READ, CONSUME[1:]], CONFIGURE: [CONSUME], DROP: [CONFIGURE]}.get(need, [])
        if re.fullmatch(r"(?!describe )\S+ --(topic|group) routes", need[0]):
            weaker = [("describe --topic routes", "describe --group routes")]
        expected |= {user_with(server, rules): 403 for rules in weaker} | {user_with(server, need): "served"}
    for number, (user, want) in enumerate(expected.items()):
        got = ask(user)
        equal(want, got if got in (401, 403) else "served", f"{what} gave {got} to client {number}")


@scenario
def every_http_route(server):
    server.json("admin", "POST", "/streams/routes-1", EVENTS, 201)
    server.daybook("sql", "-c", "CREATE MATERIALIZED VIEW routes_view AS SELECT count(*) AS n FROM events('routes')")
    server.daybook("acl", "allow", user_with(server, ()), "describe", "--view", "routes_view")
    VALUES["id"] = server.json("admin", "POST", "/tokens", {"user": server.user(), "lifetime_seconds": 600})["id"]
    served = set(server.json("admin", "GET", "/openapi.json")["paths"])
    listed = {(method, path.split("?")[0]) for method, path, *_ in ROUTES}
    equal(set(), served ^ {path for _, path in listed}, "paths that are only in the document or only in the table")
    for path in served:
        allowed = server.request("admin", "TRACE", path.format(**VALUES)).headers["allow"].split(",")
        equal({method for method, each in listed if each == path}, set(allowed) - {"HEAD"}, f"the methods of {path}")
    for method, path, need, *body in ROUTES:
        check(server, f"{method} {path}", need, lambda user: server.request(user, method, path.format(**VALUES), *body).status)


@scenario
def every_grpc_method(server):
    packages = {f"{signal.title()}Service/Export": f"opentelemetry.proto.collector.{signal}.v1" for signal in ["trace", "logs"]}
    for path in (CRATES / "protocol" / "event_api" / "proto").glob("**/*.proto"):
        names = {}
        for kind, name in re.findall(r"^\s*(package|service|rpc) ([\w.]+)", path.read_text(), re.MULTILINE):
            names[kind] = name
            if kind == "rpc":
                packages[f"{names['service']}/{name}"] = names["package"]
    equal(set(), set(packages) ^ {method for method, *_ in METHODS}, "methods that are only in the source or only in the table")
    channel = grpc.secure_channel(server.http, grpc.ssl_channel_credentials(pathlib.Path(server.ca).read_bytes()))
    server.open.append(channel)

    def call(method, message, user):
        start = channel.stream_stream(f"/{packages[method]}.{method}")
        answers = start(iter([encode(message)]), metadata=list(basic(user).items()), timeout=PATIENCE_S)
        try:
            # BatchAppend reports errors in its messages.
            return 403 if b"AccessDenied" in next(answers, b"") else "an answer"
        except grpc.RpcError as error:
            that(error.code().name not in ["INVALID_ARGUMENT", "INTERNAL", "DEADLINE_EXCEEDED"], f"{method}: {error.details()}")
            return {"UNAUTHENTICATED": 401, "PERMISSION_DENIED": 403}.get(error.code().name, error.code())
        finally:
            answers.cancel()

    for method, need, message in METHODS:
        check(server, f"{method} {message}", need, functools.partial(call, method, message))


@scenario
def one_address_is_enough(server):
    """With TLS, a user without rights finds every listener from each of the others."""
    credentials = {"DAYBOOK_CA": server.ca, "DAYBOOK_USER": server.user(), "DAYBOOK_PASSWORD": PASSWORD}
    for flag, address in [("--bootstrap", server.kafka), ("--http", server.http), ("--sql", server.sql)]:
        for words in [["topic", "list"], ["stream", "list"], ["sql", "-c", "SELECT 1"]]:
            done = run(PROGRAM, flag, address, *words, **credentials)
            equal(0, done.returncode, f"{flag} {words}: {done.stderr}")


if __name__ == "__main__":
    shared = functools.cache(SecuredServer)
    main(lambda addresses, _: shared(addresses))
