"""The limits of topics, events, schemas and users. They are tried over HTTP, and most apply to the other protocols too."""

import json

from limit import Client, Json, Section

topic = Section("Topics and records")
event = Section("Events")
other = Section("Schemas, users and other requests")


def events(count: int = 1, **fields: Json) -> list[Json]:
    return [{"type": "probed", "data": 1} | fields for _ in range(count)]


def padded(body: Json, count: int) -> bytes:
    return json.dumps(body).encode().ljust(count)


@topic("Characters in the name of a topic", "base/types/ident.rs:LENGTH_MAX")
def topic_name(client: Client, count: int) -> None:
    client.http("POST", "/topics", {"name": f"{client.name:n<{count}}"})


@topic("Partitions of a topic", "sql/session/execute/topic.rs:PARTITIONS_MAX")
def partitions(client: Client, count: int) -> None:
    client.sql(f"CREATE TOPIC {client.name} WITH (partitions = {count})")
    client.http("DELETE", f"/topics/{client.name}")


@topic("Records that one HTTP request writes", "protocol/http_api/topic/records/produce.rs:RECORDS_MAX")
def produced_records(client: Client, count: int) -> None:
    client.http("POST", "/topics", {"name": client.name})
    client.http("POST", f"/topics/{client.name}/records", {"records": [{"value": {"text": "a"}} for _ in range(count)]})


@topic("Records that one HTTP request reads", "protocol/http_api/topic/records/browse.rs:RECORDS_MAX")
def browsed_records(client: Client, count: int) -> None:
    client.http("POST", "/topics", {"name": client.name})
    client.http("GET", f"/topics/{client.name}/records?limit={count}")


@event("Size of the name of a stream", "base/record/event/stream_name_to_topic.rs:STREAM_NAME_BYTES_MAX")
def stream_name(client: Client, count: int) -> None:
    client.http("POST", f"/streams/{client.name + '-':n<{count}}", events())


@event("Size of one append", "service/event_store/append.rs:APPEND_BYTES_MAX", margin=4096)
def append_bytes(client: Client, count: int) -> None:
    client.http("POST", f"/streams/{client.name}-1", events(2, data="x" * (count // 2)))


@event("Events and tags of one append together", "base/record/event.rs:INDEX_ENTRIES_MAX", is_slow=True)
def appended_events(client: Client, count: int) -> None:
    client.http("POST", f"/streams/{client.name}-1", events(count))


@event("Size of an HTTP request", "protocol/event_api/http/limits.rs:BODY_BYTES_MAX")
def event_request(client: Client, count: int) -> None:
    client.http("POST", f"/streams/{client.name}-1", padded(events(), count))


@event("Size of an id, a type, a tag or the name of a header, over HTTP", "protocol/event_api/http/limits.rs:WORD_BYTES_MAX")
def event_type(client: Client, count: int) -> None:
    client.http("POST", f"/streams/{client.name}-1", events(type="t" * count))


@event("Tags of an event, over HTTP", "protocol/event_api/http/limits.rs:EVENT_TAGS_MAX")
def tags(client: Client, count: int) -> None:
    client.http("POST", f"/streams/{client.name}-1", events(tags=[f"tag:{number}" for number in range(count)]))


@event("Headers of an event, over HTTP", "protocol/event_api/http/limits.rs:EVENT_HEADERS_MAX")
def headers(client: Client, count: int) -> None:
    client.http("POST", f"/streams/{client.name}-1", events(headers=[{"name": f"h{number}", "value": "a"} for number in range(count)]))


@event("Size of the settings of a stream", "protocol/event_api/http/limits.rs:SETTINGS_BYTES_MAX", margin=256)
def stream_settings(client: Client, count: int) -> None:
    client.http("PUT", f"/streams/{client.name}-1/settings", {"custom": {"note": "x" * count}})


@event("Events in a page, over HTTP", "protocol/event_api/http/limits.rs:PAGE_EVENTS_MAX")
def page_events(client: Client, count: int) -> None:
    client.http("GET", f"/all?limit={count}&type=absent")


@event("Streams in one read", "protocol/event_api/http/limits.rs:READ_STREAMS_MAX")
def read_streams(client: Client, count: int) -> None:
    client.http("POST", "/read", {"streams": [{"stream": f"{client.name}-{number}"} for number in range(count)]})


@event("Items of a query", "protocol/event_api/http/limits.rs:QUERY_ITEMS_MAX")
def query_items(client: Client, count: int) -> None:
    client.http("POST", "/query", {"items": [{"types": [f"t{number}"]} for number in range(count)]})


@event("Size of a regular expression in a filter", "protocol/event_api/http/limits.rs:REGEX_BYTES_MAX")
def filter_pattern(client: Client, count: int) -> None:
    client.http("GET", f"/all?type_regex={'x' * count}")


@other("Size of a schema", "state/state/subject/change.rs:SCHEMA_BYTES_MAX", margin=256)
def schema_bytes(client: Client, count: int) -> None:
    client.http("POST", f"/subjects/{client.name}/versions", {"schemaType": "JSON", "schema": json.dumps({"description": "x" * count})})


@other("Size of the name of a subject", "state/state/subject/change.rs:NAME_BYTES_MAX")
def subject_name(client: Client, count: int) -> None:
    client.http("POST", f"/subjects/{client.name:n<{count}}/versions", {"schema": '"int"'})


@other("Size of the name of a user or a role", "access/auth/access.rs:USER_NAME_BYTES_MAX")
def role_name(client: Client, count: int) -> None:
    client.sql(f"CREATE ROLE {client.name:n<{count}}")


@other("Size of a password", "access/auth/password.rs:PASSWORD_BYTES_MAX")
def password(client: Client, count: int) -> None:
    client.sql(f"CREATE USER {client.name} PASSWORD '{'p' * count}'")


@other("Keys, headers, tags or offsets of an erasure", "service/upkeep/erasure/plan.rs:SELECTORS_MAX")
def erased_keys(client: Client, count: int) -> None:
    client.http("POST", "/topics", {"name": client.name})
    client.http("POST", "/erasures", {"topic": client.name, "keys": [f"k{number}" for number in range(count)], "dry_run": True})


@other("Items in a page of a list", "protocol/listen/route/page.rs:ITEMS_MAX")
def page_items(client: Client, count: int) -> None:
    client.http("GET", f"/topics?limit={count}")


@other("Size of the body of any other HTTP request", "protocol/listen/route/extract.rs:BODY_BYTES_MAX")
def request_body(client: Client, count: int) -> None:
    client.http("POST", "/topics", padded({"name": client.name}, count))
