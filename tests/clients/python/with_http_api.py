"""Topics, records, groups, subscriptions, SQL and browser sessions over HTTP. All requests go to a follower of three members."""

import base64
import functools
import json

from confluent_kafka import Consumer, Producer

from scenario import PATIENCE_S, equal, eventually, main, scenario, that
from secured_cluster import Cluster
from secured_server import PASSWORD

LARGE_NUMBER = 2**63 - 1


@functools.cache
def follower():
    cluster = Cluster()
    for member in cluster.members:
        status = member.json("admin", "GET", "/cluster")
        if status["leader"] != status["node"]:
            member.cluster = cluster
            return member


def get(server, path, status=200, user="admin"):
    return server.json(user, "GET", path, status=status)


def post(server, path, body, status=200):
    return server.json("admin", "POST", path, body, status)


def fill(server, topic, count, partitions=1, padding=0):
    """Record number n has the timestamp n."""
    post(server, "/topics", {"name": topic, "partitions": partitions, "configs": {"retention.ms": "-1"}})
    records = [{"value": {"text": f"Note {n}." + " " * padding}, "partition": n % partitions, "timestamp_ms": n} for n in range(count)]
    for start in range(0, count, 50):
        post(server, f"/topics/{topic}/records", {"records": records[start:start + 50]})


def browse(server, topic, query="", user="admin"):
    """The records of all pages."""
    records, cursor = [], ""
    while cursor is not None:
        lines = [json.loads(line) for line in server.request(user, "GET", f"/topics/{topic}/records?{query}{cursor}")]
        equal("end", lines[-1]["type"], f"the last line {lines[-1]}")
        records += [line for line in lines if line["type"] == "record"]
        cursor = lines[-1]["cursor"] and f"&cursor={lines[-1]['cursor']}"
    return records


def kafka(server, **more):
    return {"bootstrap.servers": server.kafka, "security.protocol": "SASL_SSL", "ssl.ca.location": server.ca, "sasl.mechanism": "PLAIN",
            "sasl.username": "admin", "sasl.password": PASSWORD} | {key.replace("_", "."): value for key, value in more.items()}


@scenario
def topics_and_configs(server):
    for name in ["list-c", "list-a", "list-b"]:
        fill(server, name, 4, 2)
    post(server, "/topics", {"name": "list-a"}, 409)
    post(server, "/topics", {"name": "list d"}, 422)
    get(server, "/topics?limits=1", 400)

    page = get(server, "/topics?search=LIST&offset=1&limit=1")
    equal((3, [("list-b", 4)]), (page["total"], [(each["name"], each["records"]) for each in page["items"]]), "a page")
    page = get(server, "/topics", user=server.user("read --topic list-c"))
    equal((1, ["read", "describe"]), (page["total"], page["items"][0]["operations"]), "the list of a reader")

    for value in ["123456", None]:
        server.json("admin", "PATCH", "/topics/list-a/configs", {"max.message.bytes": value})
        [config] = get(server, "/topics/list-a/configs?search=max.message.bytes")["items"]
        equal((value or config["default"], bool(value)), (config["value"], config["is_set"]), "the config")

    post(server, "/topics/list-a/trim", {"partition": 1, "before": 1})
    equal([0, 1], [each["start_offset"] for each in get(server, "/topics/list-a/partitions")["items"]], "the starts")
    get(server, "/topics/list-a/records/1/0", 404)
    server.json("admin", "DELETE", "/topics/list-a")
    get(server, "/topics/list-a", 404)


@scenario
def pages_have_each_record_once(server):
    fill(server, "pages", 300, 3, padding=9000)
    for query, expected in [("limit=70", range(299, -1, -1)), ("from=oldest&limit=130", range(300)), ("time_ms=290&limit=3", range(290, 300)),
                            ("partition=1&offset=98", [295, 298]), ("search=note+7.", [7]), ("from=end", [])]:
        equal(list(expected), [each["timestamp_ms"] for each in browse(server, "pages", query)], query)


@scenario
def aborted_and_open_transactions_are_hidden(server):
    fill(server, "atomic", 0)
    producer = Producer(kafka(server, transactional_id="atomic"))
    producer.init_transactions(PATIENCE_S)
    for value, end in [("first", producer.commit_transaction), ("aborted", producer.abort_transaction),
                       ("second", producer.commit_transaction), ("open", producer.flush)]:
        producer.begin_transaction()
        producer.produce("atomic", value)
        producer.flush(PATIENCE_S)
        end(PATIENCE_S)
    equal(["second", "first"], [each["value"]["text"] for each in browse(server, "atomic", "limit=1")], "the values")


@scenario
def data_stays_exact(server):
    fill(server, "exact", 0)
    schema = {"type": "record", "name": "Payment", "fields": [{"name": "id", "type": "long"}]}
    post(server, "/subjects/payment/versions", {"schema": json.dumps(schema)})
    post(server, "/subjects/note/versions", {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; message Note { string text = 1; }'})
    record = {"key": {"text": '{"text": "a"}', "subject": "note"}, "value": {"text": json.dumps({"id": LARGE_NUMBER}), "subject": "payment"},
              "headers": [{"name": "h", "value": {"base64": "/wA="}}, {"name": "h"}]}
    post(server, "/topics/exact/records", {"records": [record, {"value": {"text": "€" * 50_000}}]})
    post(server, "/topics/exact/records", {"records": [{"value": {"text": "{}", "subject": "payment"}}]}, 422)

    large, shown = browse(server, "exact")
    equal([("protobuf", {"text": "a"}), ("avro", {"id": LARGE_NUMBER})],
          [(shown[part]["format"], json.loads(shown[part]["text"])) for part in ["key", "value"]], "the decoded data")
    equal(["/wA=", None], [each["value"] and each["value"]["base64"] for each in shown["headers"]], "the headers")
    equal((True, None), (large["value"]["truncated"], large["value"]["base64"]), "a large value in a list")
    equal("€" * 50_000, base64.b64decode(get(server, "/topics/exact/records/0/1")["value"]["base64"]).decode(), "the whole value")

    post(server, "/topics/exact/records", {"records": [{"value": {"base64": shown["value"]["base64"]}}]})
    equal([shown["value"]] * 2, [each["value"] for each in browse(server, "exact", f"search={LARGE_NUMBER}")], "the value and its copy")
    hidden = browse(server, "exact", user=server.user("read --topic exact"))[0]["value"]
    that(hidden["text"] is None and "READ on a subject" in hidden["error"], f"without rights on the schema: {hidden}")


@scenario
def following_ends_with_the_right_to_read(server):
    fill(server, "live", 2, 2)
    user = server.user("read --topic live")
    lines = (line for line in map(json.loads, server.request(user, "GET", "/topics/live/records?follow=true")) if line["type"] != "progress")
    for text in ["one", "two"]:
        post(server, "/topics/live/records", {"records": [{"value": {"text": text}}]})
        equal(text, next(lines)["value"]["text"], "a new record")

    server.daybook("acl", "deny", user, "read", "--topic", "live")
    equal(["problem"], [line["type"] for line in lines], "the remaining lines")


@scenario
def groups_and_resets(server):
    fill(server, "work", 10, 2)
    for kind in ["classic", "consumer"]:
        path = f"/groups/{kind}"
        post(server, f"{path}/reset", {"to": "offset", "value": 1, "topic": "work"})
        consumer = Consumer(kafka(server, group_id=kind, group_protocol=kind, enable_auto_commit=False))
        consumer.subscribe(["work"])
        equal(1, consumer.poll(PATIENCE_S).offset(), "the first offset of a consumer")

        equal([[{"topic": "work", "partitions": [0, 1]}]], [each["assignment"] for each in get(server, f"{path}/members")["items"]], kind)
        preview = post(server, f"{path}/reset", {"to": "time", "value": 5, "dry_run": True})
        equal([(1, 3), (1, 2)], [(each["from"], each["to"]) for each in preview["changes"]], "the preview")
        post(server, f"{path}/reset", {"to": "latest"}, 409)
        equal([kind, 8], [get(server, path)[field] for field in ["kind", "lag"]], "the unchanged group")

        consumer.close()
        eventually("the member leaves", lambda: get(server, path)["members"] == 0)
        post(server, f"{path}/reset", {"to": "shift", "value": LARGE_NUMBER})
        equal([5, 5], [each["offset"] for each in get(server, f"{path}/offsets")["items"]], "the offsets")

    listed = get(server, "/groups", user=server.user("describe --group classic"))["items"]
    equal([("classic", [])], [(each["name"], each["topics"]) for each in listed], "the list without rights on the topic")
    server.json("admin", "DELETE", "/groups/classic")
    equal(["consumer"], [each["name"] for each in get(server, "/groups?topic=work")["items"]], "the remaining groups")


@scenario
def a_chosen_parked_message_is_replayed(server):
    post(server, "/streams/job-1", [{"type": name, "data": 1} for name in "abc"], 201)
    status = get(server, "/cluster")
    leader = next(each for each in server.cluster.members if get(each, "/cluster")["node"] == status["leader"])
    client = leader.kurrent("admin")
    client.create_subscription_to_stream("workers", "job-1")
    path = "/subscriptions/job-1/workers"

    with client, client.read_subscription_to_stream("workers", "job-1") as subscription:
        for _ in range(3):
            subscription.nack(next(subscription), "park")
        eventually("all are parked", lambda: get(server, "/subscriptions")["items"][0]["parked"] == 3)

        first, chosen, last = get(server, f"{path}/parked")["items"]
        post(server, f"{path}/replay", {"numbers": [chosen["number"]]})
        equal(chosen["event"]["type"], next(subscription).type, "the replayed event")
        equal([first["event"], last["event"]], [each["event"] for each in get(server, f"{path}/parked")["items"]], "the others")


@scenario
def sql_parameters(server):
    def sql(query, parameters, status=200):
        return post(server, "/sql", {"query": query, "parameters": parameters}, status)

    for kind, value, expected in [
        ("bigint", LARGE_NUMBER, str(LARGE_NUMBER)), ("numeric", 10**30 + 1, str(10**30 + 1)), ("int", "7", "7"), ("int", None, None),
        ("text", "'); DROP TABLE t; --", "'); DROP TABLE t; --"), ("bool", True, "t"), ("jsonb", {"a": [1]}, '{"a": [1]}'),
        ("text[]", ['a"\\', None, "NULL"], r'{"a\"\\",NULL,"NULL"}'), ("int[]", [], "{}"),
        ("timestamptz", "2026-01-02T03:04:05.000Z", "2026-01-02 03:04:05+00"),
    ]:
        equal([[expected]], sql(f"SELECT $1::{kind}", [value])["rows"], f"{value!r} as {kind}")

    for query, parameters, sqlstate in [("SELECT $1::int", ["x"], "22P02"), ("SELECT $1", [1, 2], "22023"), ("SELECT $1; SELECT 2", [1], "42601")]:
        equal(sqlstate, sql(query, parameters, 400)["sqlstate"], query)


@scenario
def sql_statements(server):
    def sql(query, status=200, **more):
        return post(server, "/sql", {"query": query} | more, status)

    equal("INSERT 0 2", sql(f"CREATE TABLE amounts (n bigint); INSERT INTO amounts VALUES ({LARGE_NUMBER}), (NULL);")["tag"], "the tag")
    before, history = sql("SELECT n FROM amounts ORDER BY n"), get(server, "/sql/history")
    equal(([{"name": "n", "type": "int8"}], [[str(LARGE_NUMBER)], [None]]), (before["columns"], before["rows"]), "the result")
    that(0 < history["first_time_ms"] < history["time_ms"], f"the range {history}")

    sql("BEGIN; INSERT INTO amounts VALUES (1)", 400)
    sql("INSERT INTO amounts VALUES (2)")
    for position, count in [({}, 3), ({"as_of_lsn": before["lsn"]}, 2), ({"as_of_time_ms": history["time_ms"]}, 2)]:
        equal([[str(count)]], sql("SELECT count(*) FROM amounts; -- all", **position)["rows"], f"the count at {position}")

    # Before its topic was created, another topic can have had that name.
    first = {"as_of_time_ms": history["first_time_ms"]}
    that("partial_history" in sql("SELECT count(*) FROM amounts", 400, **first)["hint"], "a time before the topic is refused")
    equal([["0"]], sql("SET daybook.partial_history = on; SELECT count(*) FROM amounts", **first)["rows"], "the records that remain")

    equal([True, False], [sql("SELECT * FROM amounts", limit=limit)["truncated"] for limit in [2, 3]], "truncation")
    equal("0A000", sql("SUBSCRIBE (SELECT 1)", 400)["sqlstate"], "a result without an end")

    sql("CREATE MATERIALIZED VIEW amounts_counted AS SELECT n, count(*) FROM amounts GROUP BY n")
    equal([("table", 1), ("view", 2)],
          [(each["kind"], len(each["columns"])) for each in get(server, "/sql/relations?search=amounts")["items"]], "the relations")
    sql("CREATE SINK feed FROM amounts_counted INTO TOPIC (topic = 'feed')")
    that("CREATE SINK feed" in get(server, "/sinks")["items"][0]["definition"], "the sink has its definition")
    user = server.user()
    equal([0] * 3, [get(server, path, user=user)["total"] for path in ["/sinks", "/sources", "/sql/relations?search=amounts"]], "no rights")


@scenario
def browser_sessions(server):
    page = server.request(None, "GET", "/")
    that("default-src 'none'" in page.headers["content-security-policy"], "the page has a policy, and needs no sign-in")
    equal(304, server.request(None, "GET", "/", headers={"if-none-match": page.headers["etag"]}).status, "an unchanged page")

    def sign_in():
        cookie, *attributes = server.request(user, "POST", "/session").headers["set-cookie"].split("; ")
        equal(["HttpOnly", "SameSite=Strict", "Secure"], attributes, "the attributes of the cookie")
        return {"cookie": f"other=1; {cookie}", "daybook-console": "1"}

    user = server.user()
    first, second = sign_in(), sign_in()
    for method, path, headers, status in [
        ("GET", "/groups", first, 200),
        ("GET", "/users", first, 403),
        ("POST", "/session", first, 400),
        ("DELETE", "/session", {"cookie": first["cookie"]}, 401),
        ("DELETE", "/session", first | {"origin": "https://site.example", "sec-fetch-site": "same-site"}, 403),
        ("DELETE", "/session", first | {"origin": "https://proxy.example", "sec-fetch-site": "same-origin"}, 200),
        ("GET", "/session", first, 401),
        ("GET", "/session", second, 200),
    ]:
        equal(status, server.request(None, method, path, headers=headers).status, f"{method} {path} with {headers}")

    post(server, "/users/alter", {"name": user, "password": "another"})
    refused = server.request(None, "GET", "/session", headers=second)
    equal((401, None), (refused.status, refused.headers["www-authenticate"]), "after a change of the password")


if __name__ == "__main__":
    main(lambda *_: follower())
