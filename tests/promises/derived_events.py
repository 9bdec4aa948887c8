"""A sink appends each event once, in the order of the causes, and with the rights of its owner."""

import datetime
import json
import shutil
import subprocess

from event_store import ANY, append, consumer_of, event_store, labels_of, next_message, produce, url_of
from harness import PROGRAM, ROOT, WAIT_SECONDS_MAX, long_tier
from kurrentdbclient import KurrentDBClient, NewEvent
from projects import Project
from three_members import running_cluster, sql
from timelines import back_up, restore

START = datetime.datetime(2025, 1, 1, tzinfo=datetime.UTC)
ORDERS = ROOT / "examples" / "orders" / "project"
ORDERS_PER_ROUND = 12
# Retention removes an event only when the checkpoints of the stream index and of the views have it.
FAST_RETENTION = {"cleaner.retention_interval_ms": 100, "checkpoint.interval_ms": 100, "sql.view_checkpoint_interval_ms": 100}

ORDER_EVENTS = """CREATE TABLE order_events (stream text FROM KEY, type text FROM HEADER 'ce_type', record_offset bigint FROM OFFSET,
                                             at timestamptz, WATERMARK FOR at AS at) FROM TOPIC "order" """
UNPAID = """SELECT placed.stream, placed.record_offset FROM order_events placed
            WHERE placed.type = 'OrderPlaced' AND NOT EXISTS (
                SELECT FROM order_events paid WHERE paid.type = 'OrderPaid' AND paid.stream = placed.stream
                AND paid.at BETWEEN placed.at AND placed.at + INTERVAL '{hours}' HOUR)
            EMIT ON WINDOW CLOSE"""
DESCRIBE = "CREATE OR REPLACE FUNCTION described(name text) RETURNS jsonb RETURN jsonb_build_object('order', name, 'form', {form})"
EXPIRE = """CREATE SINK expire FROM (
                SELECT 'expiry-all' AS stream, 'OrderExpired' AS type, described(stream) AS data, stream AS cause, record_offset AS cause_position
                FROM unpaid
            ) INTO EVENTS (category = 'expiry')"""
UPCAST = """CREATE SINK upcast FROM (
                SELECT 'cart2-' || split_part(stream, '-', 2) AS stream, type, to_jsonb(upper(data #>> '{}')) AS data, metadata,
                       stream AS cause, position AS cause_position
                FROM events('cart') WHERE type = 'Noted'
            ) INTO EVENTS (category = 'cart2')"""
COLLECT = """CREATE SINK collect FROM (
                 SELECT 'digest-all' AS stream, type, data, stream AS cause, position AS cause_position FROM events('cart') WHERE type = 'Noted'
             ) INTO EVENTS (category = 'digest')"""
CHECK = "CREATE OR REPLACE FUNCTION checked(data jsonb) RETURNS jsonb LANGUAGE javascript AS $$ {} $$"
COLLECT_CHECKED = COLLECT.replace("type, data,", "type, checked(data) AS data,").replace("'Noted'", "'Noted' AND checked(data) IS NOT NULL")
NUMBER = """CREATE SINK numbered FROM (
                SELECT 'number-' || split_part(stream, '-', 2) AS stream, type, to_jsonb(number) AS data, stream AS cause, position AS cause_position
                FROM (SELECT stream, type, position, {call} AS number FROM {events} WHERE type = 'Noted') AS numbers
            ) INTO EVENTS (category = 'number')"""
COUNT = "count(*) OVER (PARTITION BY stream ORDER BY version)"


def note(store, order, event_type, minutes):
    data = {"at": (START + datetime.timedelta(minutes=minutes)).isoformat()}
    store.append_to_stream(order, events=[NewEvent(event_type, json.dumps(data).encode())], **ANY)


def orders_of(events):
    return [json.loads(event.data)["order"] for event in events]


def digest_of(app):
    return [label for (label,) in app.sql("SELECT data FROM events('digest') ORDER BY position")]


def create_expiry(execute):
    for statement in [ORDER_EVENTS, f"CREATE MATERIALIZED VIEW unpaid AS {UNPAID.format(hours=1)}", DESCRIBE.format(form=1), EXPIRE]:
        execute(statement)


def test_upcast_events_reach_kurrentdb_clients_kafka_consumers_and_views():
    with event_store() as (app, store):
        store.append_to_stream("cart-1", events=[NewEvent("Noted", b'"old"', metadata=b'{"user": "ann"}')], **ANY)
        app.sql(UPCAST, "CREATE MATERIALIZED VIEW counted AS SELECT count(*) FROM events('cart2')")
        append(store, "cart-1", "new")
        app.sql("WAIT FOR SINK upcast")

        events = store.get_stream("cart2-1")
        assert labels_of(events) == ["OLD", "NEW"], events
        metadata = json.loads(events[0].metadata)
        assert metadata["user"] == "ann" and metadata["cause"] == {"topic": "cart", "key": "cart-1", "position": 0}, metadata
        app.expect("SELECT * FROM counted", [(2,)])

        with consumer_of(app, "cart2") as consumer:
            record = next_message(consumer)
            assert (record.key(), record.value(), dict(record.headers())["daybook-cause"]) == (b"cart2-1", b'"OLD"', b"cart:cart-1")


def test_one_stream_has_the_order_of_causes_in_several_partitions():
    with event_store() as (app, store):
        app.run("topic", "create", "cart", "--partitions", 4, "--config", "daybook.streams=true")
        labels = [f"{number:02}" for number in reversed(range(20))]
        for label in labels:
            append(store, f"cart-{label}", label)

        app.sql(COLLECT, "WAIT FOR SINK collect")
        assert labels_of(store.get_stream("digest-all")) == labels


def test_a_window_that_follows_each_stream_is_appended_at_once():
    with event_store() as (app, store):
        app.run("topic", "create", "cart", "--partitions", 4, "--config", "daybook.streams=true")
        for cart in range(6):
            append(store, f"cart-{cart}", "a", "b")
        app.sql(NUMBER.format(call=COUNT, events="events('cart')"), "WAIT FOR SINK numbered")

        store.delete_stream("cart-0", **ANY)
        app.restart()
        with KurrentDBClient(url_of(app)) as restarted:
            for cart in range(6):
                append(restarted, f"cart-{cart}", "c")
            app.sql("WAIT FOR SINK numbered")
            assert [labels_of(restarted.get_stream(f"number-{cart}")) for cart in range(6)] == [[1, 2, 3]] * 6


def test_a_window_whose_results_can_change_is_not_appended():
    carts = "events('cart')"
    cases = [
        ("count(*) OVER (ORDER BY position)", carts),
        ("count(*) OVER (PARTITION BY id ORDER BY position)", carts),
        ("count(*) OVER (PARTITION BY stream)", carts),
        ("count(*) OVER (PARTITION BY stream ORDER BY version DESC)", carts),
        ("count(*) OVER (PARTITION BY stream ORDER BY time, version)", carts),
        ("lead(version) OVER (PARTITION BY stream ORDER BY version)", carts),
        (COUNT, "events()"),
        (COUNT, "stored"),
        (COUNT, f"(SELECT stream, type, position, -version AS version FROM {carts}) AS reversed"),
        (COUNT, f"(SELECT * FROM {carts} UNION ALL SELECT * FROM {carts}) AS twice"),
        (COUNT, f"{carts} AS carts JOIN wanted ON label = data #>> '{{}}'"),
        (COUNT, f"{carts} AS carts, unnest(tags) AS tag"),
    ]
    with event_store() as (app, store):
        append(store, "cart-1", "a")
        app.sql("CREATE TABLE wanted (label text)", f"CREATE MATERIALIZED VIEW stored AS SELECT stream, type, version, position FROM {carts}")
        for call, events in cases:
            refusal = str(app.refusal(NUMBER.format(call=call, events=events)))
            assert "only grows" in refusal, (call, events, refusal)


def test_an_event_out_of_order_stalls_the_query_of_the_sink():
    with event_store() as (app, store):
        append(store, "cart-1", "a")
        app.sql(NUMBER.format(call=COUNT, events="events('cart')"))
        # Events without a stream have no versions, so each changes the count of the others.
        assert produce(app, "cart", [(None, b"1", "Noted", 0)]) == []
        app.wait_for_rows("SELECT count(*) FROM daybook.parked_rows", [(1,)])
        assert produce(app, "cart", [(None, b"2", "Noted", 0)]) == []
        app.wait_for_rows("SELECT state FROM daybook.views WHERE reason LIKE '%stream IS NOT NULL%'", [("stalled",)])


def correct_a_function(fault, restarts=False):
    """The first function runs the code `fault` for the event "b". The correction returns capitals, which shows the function that made each event."""
    with event_store() as (app, store):
        append(store, "cart-1", "a", "hidden")
        app.sql(CHECK.format(f"if (data === 'b') {{ {fault} }} return data === 'hidden' ? null : data"), COLLECT_CHECKED, "WAIT FOR SINK collect")
        append(store, "cart-1", "b", "c")
        app.wait_for_rows("SELECT state FROM daybook.sinks", [("failed",)])
        append(store, "cart-1", "d")
        assert labels_of(store.get_stream("digest-all")) == ["a"]

        if restarts:
            app.restart()
        assert "nothing was changed" in str(app.refusal(CHECK.format("if (data === 'c') throw new Error('wrong too'); return data")))
        app.sql(CHECK.format("return data.toUpperCase()"), "WAIT FOR SINK collect")
        assert digest_of(app) == ["a", "B", "C", "D"]
        app.expect("SELECT count(*) FROM daybook.parked_rows", [(0,)])


def test_a_corrected_function_appends_the_events_of_its_failing_rows_in_order():
    correct_a_function("throw new Error('not yet')")


def test_a_corrected_function_continues_after_a_restart():
    correct_a_function("throw new Error('not yet')", restarts=True)


def test_a_corrected_function_continues_a_sink_that_is_stalled_at_a_limit():
    correct_a_function("const deeper = () => 1 + deeper(); deeper()")


def test_a_corrected_function_appends_the_first_batch():
    with event_store() as (app, store):
        append(store, "cart-1", "a", "b")
        app.sql(CHECK.format("if (data === 'b') throw new Error('not yet'); return data"), COLLECT_CHECKED)
        app.wait_for_rows("SELECT state FROM daybook.sinks", [("failed",)])
        app.sql(CHECK.format("return data"), "WAIT FOR SINK collect")
        assert digest_of(app) == ["a", "b"]


def test_a_corrected_function_in_a_materialized_view_continues_its_sink():
    with event_store() as (app, store):
        app.sql(CHECK.format("if (data === 'b') throw new Error('not yet'); return data"), "CREATE TABLE notes (id int, label text)")
        app.sql("CREATE MATERIALIZED VIEW checked_notes AS SELECT id, checked(to_jsonb(label)) AS data FROM notes", "INSERT INTO notes VALUES (1, 'a')")
        rows = "SELECT 'digest-all' AS stream, 'Noted' AS type, data, id::text AS cause, id AS cause_position FROM checked_notes"
        app.sql(f"CREATE SINK collect FROM ({rows}) INTO EVENTS (category = 'digest')", "WAIT FOR SINK collect")
        app.sql("INSERT INTO notes VALUES (2, 'b'), (3, 'c')")
        app.wait_for_rows("SELECT state FROM daybook.sinks", [("failed",)])

        app.sql(CHECK.format("return data.toUpperCase()"), "WAIT FOR SINK collect")
        assert labels_of(store.get_stream("digest-all")) == ["a", "B", "C"]


def test_a_corrected_function_continues_after_its_view_has_lost_that_history():
    with event_store() as (app, store):
        app.sql(CHECK.format("if (data === 'b') throw new Error('not yet'); return data"), "CREATE TABLE notes (id int, label text)")
        app.sql("CREATE MATERIALIZED VIEW all_notes WITH (retain = '1 KB') AS SELECT * FROM notes", "INSERT INTO notes VALUES (1, 'a')")
        rows = "SELECT 'digest-all' AS stream, 'Noted' AS type, checked(to_jsonb(label)) AS data, id::text AS cause, id AS cause_position FROM all_notes"
        app.sql(f"CREATE SINK collect FROM ({rows}) INTO EVENTS (category = 'digest')", "WAIT FOR SINK collect")
        app.sql("INSERT INTO notes VALUES (2, 'b')")
        app.wait_for_rows("SELECT state FROM daybook.sinks", [("failed",)])
        [(failed_at,)] = app.sql("SELECT lsn FROM daybook.views WHERE name = 'all_notes'")

        app.sql(*[f"INSERT INTO notes VALUES ({id}, 'c')" for id in range(3, 23)])
        app.restart()
        app.sql("INSERT INTO notes VALUES (23, 'd')")
        app.wait_for_rows(f"SELECT oldest_lsn > {failed_at} FROM daybook.views WHERE name = 'all_notes'", [(True,)])

        app.sql(CHECK.format("return data.toUpperCase()"), "WAIT FOR SINK collect")
        assert labels_of(store.get_stream("digest-all")) == ["a", "B", *["C"] * 20, "D"]


def test_another_appending_sink_must_be_dropped_to_get_its_failing_rows():
    copy = f"CREATE SINK copy FROM (SELECT checked(data) AS data, {COUNT} FROM events('cart')) INTO TOPIC (topic = 'copies', mode = 'append')"
    with event_store() as (app, store):
        append(store, "cart-1", "a")
        app.sql(CHECK.format("if (data === 'b') throw new Error('not yet'); return data"), copy)
        append(store, "cart-1", "b", "c")
        app.sql("WAIT FOR SINK copy")
        assert "has failed for some rows" in str(app.refusal(CHECK.format("return data")))


def expire_carts(app):
    """Lets retention remove all events of the category `cart`. It first waits until the sinks have read them."""
    app.run("topic", "alter", "cart", "--config", "retention.ms=1", "--config", "daybook.sink.hold.ms=-1")
    app.wait_for_rows("SELECT start_offset = end_offset FROM daybook.partitions WHERE topic = 'cart'", [(True,)])
    app.run("topic", "alter", "cart", "--config", "retention.ms=-1")


def numbers_of(app):
    return [number for (number,) in app.sql("WAIT FOR SINK numbered", "SELECT data FROM events('number') ORDER BY position")]


def test_sinks_continue_after_retention_has_removed_their_causes():
    with event_store(FAST_RETENTION) as (app, store):
        append(store, "cart-1", "a")
        app.sql(CHECK.format("return data"), COLLECT_CHECKED, NUMBER.format(call=COUNT, events="events('cart')"))
        append(store, "cart-1", "b")
        expire_carts(app)
        app.sql("ALTER SINK collect PAUSE")

        app.restart()
        with KurrentDBClient(url_of(app)) as restarted:
            append(restarted, "cart-1", "c")
            app.sql("ALTER SINK collect RESUME", "WAIT FOR SINK collect")
            assert (digest_of(app), numbers_of(app)) == (["a", "b", "c"], [1, 2, 3])

            capitals = CHECK.format("return data.toUpperCase()")
            assert "would lose" in str(app.refusal(capitals))
            app.sql("SET daybook.allow_data_loss = on", capitals)
            append(restarted, "cart-1", "d")
            app.sql("WAIT FOR SINK collect")
        assert (digest_of(app), numbers_of(app)) == (["a", "b", "c", "D"], [1, 2, 3, 4])
        app.expect("SELECT count(*) FROM daybook.parked_rows", [(0,)])


def test_retention_waits_for_a_sink_whose_query_has_failed():
    with event_store(FAST_RETENTION) as (app, store):
        append(store, "cart-1", "a")
        append(store, "other-1", "a")
        app.sql("CREATE MATERIALIZED VIEW others AS SELECT count(*) FROM events('other')")
        app.sql(CHECK.format("if (data === 'b') throw new Error('not yet'); return data"), COLLECT_CHECKED, "WAIT FOR SINK collect")
        expire_carts(app)
        append(store, "cart-1", "b", "c")
        app.wait_for_rows("SELECT state FROM daybook.sinks", [("failed",)])

        for topic in ("cart", "other"):
            app.run("topic", "alter", topic, "--config", "retention.ms=1", "--config", "daybook.sink.hold.ms=86400000")
        app.wait_for_rows("SELECT lag_records, round(until_loss_seconds / 86400)::int FROM daybook.readers WHERE kind = 'sink'", [(2, 1)])
        # Later events of another topic expire, which shows that checkpoints and retention have run since the failure.
        for _ in range(3):
            append(store, "other-1", "later")
            app.wait_for_rows("SELECT start_offset = end_offset FROM daybook.partitions WHERE topic = 'other'", [(True,)])
        app.expect("SELECT start_offset FROM daybook.partitions WHERE topic = 'cart'", [(1,)])

        app.sql("SET daybook.allow_data_loss = on", CHECK.format("return data.toUpperCase()"), "WAIT FOR SINK collect")
        assert digest_of(app) == ["a", "B", "C"]
        app.wait_for_rows("SELECT start_offset FROM daybook.partitions WHERE topic = 'cart'", [(3,)])


def test_retention_waits_for_a_paused_sink_whose_query_fails_later():
    with event_store(FAST_RETENTION) as (app, store):
        append(store, "cart-1", "a")
        append(store, "other-1", "a")
        app.sql("CREATE MATERIALIZED VIEW others AS SELECT count(*) FROM events('other')")
        app.sql(CHECK.format("if (data === 'c') throw new Error('not yet'); return data"), COLLECT_CHECKED, "WAIT FOR SINK collect")
        app.sql("ALTER SINK collect PAUSE")
        append(store, "cart-1", "b")

        for topic in ("cart", "other"):
            app.run("topic", "alter", topic, "--config", "retention.ms=1", "--config", "daybook.sink.hold.ms=86400000")
        # Later events of another topic expire, which shows that checkpoints and retention have run.
        for _ in range(3):
            append(store, "other-1", "later")
            app.wait_for_rows("SELECT start_offset = end_offset FROM daybook.partitions WHERE topic = 'other'", [(True,)])

        append(store, "cart-1", "c")
        app.sql("ALTER SINK collect RESUME")
        app.wait_for_rows("SELECT state FROM daybook.sinks", [("failed",)])
        app.sql("SET daybook.allow_data_loss = on", CHECK.format("return data.toUpperCase()"), "WAIT FOR SINK collect")
        assert digest_of(app) == ["a", "B", "C"]


def test_sinks_continue_after_a_restore():
    with event_store(FAST_RETENTION) as (app, store):
        append(store, "cart-1", "a")
        app.sql(COLLECT, NUMBER.format(call=COUNT, events="events('cart')"), "WAIT FOR SINK collect")
        # The fold then needs its state from the backup, and the paused sink has an event to append after the restore.
        expire_carts(app)
        app.sql("ALTER SINK collect PAUSE")
        append(store, "cart-1", "b")
        back_up(app)

        append(store, "cart-1", "lost")
        app.sql("ALTER SINK collect RESUME", "WAIT FOR SINK collect", "WAIT FOR SINK numbered")
        restore(app)

        with KurrentDBClient(url_of(app)) as restored:
            append(restored, "cart-1", "c")
        app.sql("ALTER SINK collect RESUME", "WAIT FOR SINK collect")
        assert (digest_of(app), numbers_of(app)) == (["a", "b", "c"], [1, 2, 3])
        app.expect("SELECT count(*) FROM daybook.parked_rows", [(0,)])


def test_a_longer_timeout_does_not_expire_an_order_again():
    with event_store() as (app, store):
        note(store, "order-1", "OrderPlaced", 0)
        create_expiry(app.sql)
        note(store, "order-2", "OrderPlaced", 90)
        app.wait_for_rows("SELECT data ->> 'order' FROM events('expiry')", [("order-1",)])

        app.sql(f"CREATE OR REPLACE MATERIALIZED VIEW unpaid AS {UNPAID.format(hours=2)}")
        note(store, "order-3", "OrderPlaced", 300)
        app.wait_for_rows("SELECT stream FROM unpaid", [("order-1",), ("order-2",)])
        app.sql("WAIT FOR SINK expire")
        assert orders_of(store.get_stream("expiry-all")) == ["order-1", "order-2"]


def test_an_erasure_removes_caused_events_and_reports_those_with_several_causes():
    with event_store() as (app, store):
        append(store, "cart-1", "ada")
        append(store, "cart-2", "bob")
        app.sql(COLLECT, "WAIT FOR SINK collect")

        report = app.run("erase", "--topic", "cart", "--key", "cart-1", "--wait").stdout
        assert "topic digest: 1 matching record" in report and "data can remain" not in report, report
        append(store, "cart-2", "eve")
        app.sql("WAIT FOR SINK collect")
        assert [(event.stream_position, json.loads(event.data)) for event in store.get_stream("digest-all")] == [(1, "bob"), (2, "eve")]

        note(store, "order-1", "OrderPlaced", 0)
        create_expiry(app.sql)
        note(store, "order-2", "OrderPlaced", 1)
        note(store, "order-3", "OrderPlaced", 300)
        app.wait_for_rows("SELECT count(*) FROM events('expiry')", [(2,)])

        report = app.run("erase", "--topic", "order", "--key", "order-1", "--wait", status=None).stdout
        assert "several causes" in report and "data can remain: topic expiry" in report, report
        app.sql("WAIT FOR SINK expire")
        assert orders_of(store.get_stream("expiry-all")) == ["order-2"]


def test_an_erasure_reaches_all_events_of_a_fold_that_names_its_stream_as_the_cause():
    numbered = NUMBER.format(call=COUNT, events="events('cart')")
    expanded = numbered.replace("AS numbers", "AS numbers, jsonb_array_elements(jsonb_build_array(number)) AS item").replace("to_jsonb(number)", "item")
    misnamed = numbered.replace("stream AS cause", "upper(stream) AS cause")
    for sink, is_reached in [(numbered, True), (expanded, True), (misnamed, False)]:
        with event_store() as (app, store):
            append(store, "cart-a", "ada", "ada")
            append(store, "cart-b", "bob")
            app.sql(sink, "WAIT FOR SINK numbered")

            report = app.run("erase", "--topic", "cart", "--key", "cart-a", "--wait", status=None).stdout
            assert ("data can remain" not in report) == is_reached, (sink, report)
            app.expect("SELECT count(*) FROM events('number') WHERE stream = 'number-a'", [(0 if is_reached else 2,)])


def test_the_owner_needs_the_rights_to_read_the_causes_and_to_append():
    with event_store() as (app, store):
        append(store, "cart-1", "first")
        app.create_user("ann")
        app.run("acl", "allow", "ann", "create", "--sink", "collect")
        app.run("acl", "allow", "ann", "read", "--category", "cart")
        assert app.refusal(COLLECT, user="ann").sqlstate == "42501"

        app.run("acl", "allow", "ann", "write", "--category", "digest")
        append(store, "secret-1", "hidden")
        assert app.refusal(COLLECT.replace("'cart'", "'secret'"), user="ann").sqlstate == "42501"
        app.sql(COLLECT, user="ann")
        app.sql("WAIT FOR SINK collect")

        app.run("acl", "deny", "ann", "write", "--category", "digest")
        append(store, "cart-1", "second")
        app.wait_for_rows("SELECT last_error LIKE '%WRITE on category%' FROM daybook.sinks", [(True,)])
        assert labels_of(store.get_stream("digest-all")) == ["first"]


def place_orders(store, round_number, expected):
    """Places orders, and pays every third one. The others are overdue. Adds the streams that must get an event to `expected`."""
    # The names descend, so a sink that sorted by value would reverse them.
    ids = [9999 - round_number * ORDERS_PER_ROUND - number for number in range(ORDERS_PER_ROUND)]
    paid = ids[::3]
    for order in ids:
        data = {"pay_by": "infinity" if order in paid else START.isoformat()}
        store.append_to_stream(f"order-{order}", events=[NewEvent("OrderPlaced", json.dumps(data).encode())], **ANY)
    for minute, event_type, orders in [(10, "OrderPacked", paid[::2]), (20, "OrderPaid", paid), (30, "OrderPacked", ids)]:
        for order in orders:
            note(store, f"order-{order}", event_type, 120 * round_number + minute)

    expected["OrderReady"] += [f"dispatch-{order}" for order in paid[::2] + paid[1::2]]
    expected["OrderExpired"] += [f"order-{order}" for order in ids if order not in paid]


def receive(store, event_type, received, count):
    """Continues the subscription after the last event in `received`, until that list has `count` events."""
    last = received[-1].commit_position if received else None
    with store.subscribe_to_all(commit_position=last, filter_include=[event_type], timeout=WAIT_SECONDS_MAX) as subscription:
        while len(received) < count:
            received.append(next(subscription))


def process_orders_with_kills(kills):
    expected = {"OrderReady": [], "OrderExpired": []}
    received = {event_type: [] for event_type in expected}
    with running_cluster() as cluster:
        leader = cluster.settle()[0]
        project = Project(leader, "")
        shutil.copytree(ORDERS, project.path, dirs_exist_ok=True)
        leader.run("apply", project.path)

        for round_number in range(kills):
            if round_number == kills // 2:
                sql(leader, "WAIT FOR SINK dispatch")
                project.edit('"post"', '"courier"', "ready.sql")
                leader.run("apply", project.path)

            counts = {event_type: len(streams) for event_type, streams in expected.items()}
            with KurrentDBClient(url_of(leader)) as store:
                place_orders(store, round_number, expected)
                # The other kills happen at once, often before the sinks have appended the events of the round.
                if round_number % 2:
                    receive(store, "OrderReady", received["OrderReady"], counts["OrderReady"] + 1)
                    receive(store, "OrderExpired", received["OrderExpired"], counts["OrderExpired"] + 1)
            leader.kill()
            leader = cluster.settle()[0]

        with KurrentDBClient(url_of(leader)) as store:
            for event_type, streams in expected.items():
                receive(store, event_type, received[event_type], len(streams))
                # A sink with if_unchanged orders only the events of each stream.
                order = sorted if event_type == "OrderExpired" else list
                assert order(event.stream_name for event in received[event_type]) == order(streams), received[event_type]

        carriers = [json.loads(event.data)["carrier"] for event in received["OrderReady"]]
        assert carriers == ["post"] * (len(carriers) // 2) + ["courier"] * (len(carriers) // 2), carriers
        expect_equal_members(cluster, received)


def expect_equal_members(cluster, received):
    """Each member must have exactly the `received` events, and the same rows in its views."""
    leader = cluster.settle()[0]
    for sink in ("dispatch", "expire"):
        sql(leader, f"WAIT FOR SINK {sink}")
    states = sql(leader, "SELECT stream, order_state(type ORDER BY version) FROM events('order') GROUP BY stream ORDER BY stream")

    for member in cluster.members:
        for event_type, events in received.items():
            ids = sql(member, f"SELECT id FROM events() WHERE type = '{event_type}' ORDER BY position")
            assert ids == [(str(event.id),) for event in events], f"{member} has {len(ids)} of {len(events)} events {event_type}"
        assert sql(member, "SELECT * FROM order_states ORDER BY stream") == states, f"{member} has other states"
        assert not sql(member, "SELECT stream FROM unpaid"), f"{member} has unpaid orders that have not expired"


def test_the_orders_example_passes_its_tests():
    subprocess.run([PROGRAM, "test", ORDERS], check=True, stdout=subprocess.DEVNULL, timeout=WAIT_SECONDS_MAX)


def test_the_orders_example_emits_once_and_in_order_on_three_members():
    process_orders_with_kills(2)


@long_tier
def test_the_orders_example_emits_once_and_in_order_with_30_kills():
    process_orders_with_kills(30)
