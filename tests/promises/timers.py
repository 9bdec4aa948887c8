"""Something happens at a time: timers, decisions that a later event cancels, schedules, and pauses between attempts."""

import datetime
import itertools
import json
import random
import time

from confluent_kafka import AcknowledgeType
from deployment import ADMINISTRATOR, Deployment
from event_store import ANY, append, event_store, produce, url_of
from harness import WAIT_SECONDS_MAX, long_tier, wait_until
from harness.files import files_with
from kafka_consumers import fill, share_consumer
from kurrentdbclient import KurrentDBClient, NewEvent
from kurrentdbclient.exceptions import WrongCurrentVersionError
from three_members import running_cluster, sql

IS_DUE = "(data ->> 'due')::timestamptz <= now()"
FIRE = f"""CREATE SINK fire FROM (
               SELECT 'fired-' || split_part(stream, '-', 2) AS stream, 'Due' AS type, data, stream AS cause, position AS cause_position
               FROM events('timer') WHERE type = 'Scheduled' AND {IS_DUE}
           ) INTO EVENTS (category = 'fired')"""
EXPIRE = f"""CREATE OR REPLACE SINK expire FROM (
                 SELECT stream, 'OrderExpired' AS type, data, stream AS cause, position AS cause_position FROM events('order') placed
                 WHERE type = 'OrderPlaced' AND {IS_DUE}
                 AND NOT EXISTS (SELECT FROM events('order') paid WHERE paid.stream = placed.stream AND paid.type = 'OrderPaid')
             ) INTO EVENTS (category = 'order', allow_cycle = 'true', if_unchanged = 'true')"""
HISTORIES = "SELECT stream, string_agg(substr(type, 6), ' ' ORDER BY version) FROM events('order') GROUP BY stream"
ORDERS_PER_ROUND = 40


def due_in(seconds, **more):
    return json.dumps({"due": (datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=seconds)).isoformat(), **more})


def note(store, stream, event_type, data="{}", **expected):
    store.append_to_stream(stream, events=[NewEvent(event_type, data.encode())], **(expected or ANY))


def test_a_timer_fires_once_when_it_is_due():
    with event_store() as (app, store):
        note(store, "timer-past", "Scheduled", due_in(-5))
        note(store, "timer-later", "Scheduled", due_in(3600))
        app.sql(FIRE)
        note(store, "timer-soon", "Scheduled", due_in(2))
        app.kill()
        app.start()
        on_time = "SELECT stream, time >= date_trunc('milliseconds', (data ->> 'due')::timestamptz) FROM events('fired')"
        app.wait_for_rows(on_time, [("fired-past", True), ("fired-soon", True)])

        # Each of these conditions can become false again.
        for condition in ["time > now()", "time <= now() - INTERVAL '1 month'", "NOT time < now()", "time::date = current_date"]:
            assert "only grows" in str(app.refusal(FIRE.replace("fire ", "other ").replace(IS_DUE, condition))), condition
        local_day = FIRE.replace("fire ", "other ").replace(IS_DUE, "time <= (now() AT TIME ZONE 'Europe/Berlin')")
        assert "only grows" in str(app.refusal(local_day))


def test_a_decision_is_made_again_when_its_stream_has_changed():
    person = "Xq7person"
    with event_store() as (app, store):
        for order in ["unpaid", "noted"]:
            note(store, f"order-{order}", "OrderPlaced", due_in(2))
        note(store, "order-erased", "OrderPlaced", due_in(2, name=person))
        note(store, "order-later", "OrderPlaced", due_in(3600))
        app.sql(EXPIRE, "ALTER SINK expire PAUSE")
        app.wait_for_rows("SELECT state FROM daybook.sinks", [("paused",)])
        note(store, "order-late", "OrderPlaced", due_in(0))

        # These events are stored after the query has decided.
        app.wait_for_rows(f"SELECT count(*) FROM events('order') WHERE type = 'OrderPlaced' AND {IS_DUE}", [(4,)])
        note(store, "order-late", "OrderPaid")
        note(store, "order-noted", "OrderNoted")
        app.sql("ALTER SINK expire RESUME", "WAIT FOR SINK expire")
        histories = dict(app.sql(HISTORIES))
        assert (histories["order-late"], histories["order-later"]) == ("Placed Paid", "Placed"), histories
        assert histories["order-noted"].count("Expired") == 1 and histories["order-unpaid"] == "Placed Expired", histories

        # All rows are sent again after each of these steps.
        app.sql("ALTER SINK expire RELOAD", "WAIT FOR SINK expire")
        app.sql(EXPIRE.replace("type, data,", "type, data || '{}' AS data,"), "WAIT FOR SINK expire")
        app.run("erase", "--topic", "order", "--key", "order-erased", "--wait")
        app.restart()
        app.sql("WAIT FOR SINK expire")
        del histories["order-erased"]
        app.expect(HISTORIES.replace("GROUP BY", "WHERE type LIKE 'Order%' GROUP BY"), list(histories.items()))
        assert not files_with(person, app.data)
        app.expect("SELECT count(*) FROM daybook.parked_rows", [(0,)])


def test_each_event_of_a_stream_is_decided_after_the_previous_one():
    only_one = """CREATE SINK assign FROM (
                      SELECT 'seat-1' AS stream, 'Noted' AS type, data, stream AS cause, position AS cause_position FROM events('wish')
                      WHERE (SELECT count(*) FROM events('seat')) < 2
                  ) INTO EVENTS (category = 'seat', allow_cycle = 'true', if_unchanged = 'true')"""
    with event_store() as (app, store):
        app.sql("CREATE TOPIC seat WITH (daybook.streams = true)")
        for name in ["c", "b", "a"]:
            append(store, f"wish-{name}", name)
        assert "ordinal" in str(app.refusal(only_one.replace("data,", "data, 1 AS ordinal,")))
        app.sql(only_one, "WAIT FOR SINK assign")
        app.expect("SELECT version, data FROM events('seat')", [(0, "c"), (1, "b")])


def race(store, round_number, rng):
    """Pays orders at about their deadlines. Returns the history that each must get."""
    orders = [f"order-{round_number}x{number}" for number in range(ORDERS_PER_ROUND)]
    for number, order in enumerate(orders):
        note(store, order, "OrderPlaced", due_in(0.5 + number * 0.03))

    histories = dict.fromkeys(orders, "Placed Expired")
    for order in orders[::2]:
        time.sleep(rng.uniform(0, 0.15))
        try:
            note(store, order, "OrderPaid", current_version=0)
            histories[order] = "Placed Paid"
        except WrongCurrentVersionError:
            pass
    return histories


def test_an_order_is_either_paid_or_expired():
    with event_store() as (app, store):
        app.sql('CREATE TOPIC "order" WITH (daybook.streams = true)', EXPIRE)
        app.wait_for_rows(HISTORIES, list(race(store, 0, random.Random(1)).items()))


@long_tier
def test_100000_timers_and_racing_payments_on_three_members_with_30_kills():
    kills, timers = 30, 100_000
    rng, histories, numbers = random.Random(1), {}, iter(range(timers))
    with running_cluster({"cluster.election_timeout_ms": 1500}) as cluster:
        leader = cluster.settle()[0]
        for statement in ['CREATE TOPIC "order" WITH (daybook.streams = true)', "CREATE TOPIC timer WITH (daybook.streams = true)", FIRE, EXPIRE]:
            sql(leader, statement)

        for round_number in range(kills):
            own = itertools.islice(numbers, -(-timers // kills))
            assert not produce(leader, "timer", [(f"timer-{number}", due_in(rng.uniform(0, 20)), "Scheduled", 0) for number in own])
            with KurrentDBClient(url_of(leader)) as store:
                histories |= race(store, round_number, rng)
            leader.kill()
            leader = cluster.settle()[0]

        fired = "SELECT count(*), count(DISTINCT stream) FROM events('fired')"
        wait_until(lambda: f"all timers, not {sql(leader, fired)}", lambda: sql(leader, fired)[0][1] == timers, 10 * WAIT_SECONDS_MAX, pause_seconds=2)
        sql(leader, "WAIT FOR SINK expire")
        for member in cluster.members:
            assert sql(member, fired) == [(timers, timers)], member
            assert dict(sql(member, HISTORIES)) == histories, member
    assert len(set(histories.values())) == 2, "some payments must win their race"


def test_a_view_is_refreshed_at_a_local_time_of_day():
    with Deployment() as app:
        [(due, time_of_day)] = app.sql("SELECT due, (due AT TIME ZONE 'Asia/Kolkata')::time FROM (SELECT now() + INTERVAL '5 seconds' AS due) t")
        options = f"refresh = '1 day', refresh_at = '{time_of_day}', time_zone = 'Asia/Kolkata'"
        app.sql(f"CREATE MATERIALIZED VIEW daily WITH ({options}) AS SELECT now() AS at")
        app.wait_for_rows(f"SELECT at >= '{due}'::timestamptz - INTERVAL '1 ms' FROM daily", [(True,)])
        for options in ["refresh = '1 hour', refresh_at = '00:10'", "refresh = '1 day', refresh_at = '24:00'", "refresh = '1 month 1 day'"]:
            assert app.refusal(f"CREATE MATERIALIZED VIEW other WITH ({options}) AS SELECT 1").sqlstate == "22023", options


def expect_pauses(times, pauses):
    """Each attempt was noted before it failed, so a slow machine can only make a pause longer."""
    found = [later - earlier for earlier, later in itertools.pairwise(times)]
    assert all(own >= least - 0.002 for own, least in zip(found, pauses, strict=True)), found


def test_a_share_group_pauses_between_attempts():
    attempts, done = [], []

    def work():
        messages = list(worker.poll(0.1))
        for message in messages:
            is_bad = message.value() == b"bad"
            (attempts if is_bad else done).append(time.monotonic())
            worker.acknowledge(message, AcknowledgeType.RELEASE if is_bad else AcknowledgeType.ACCEPT)
        if messages:
            worker.commit_sync(WAIT_SECONDS_MAX)
        return len(attempts) == 5

    with Deployment() as app:
        fill(app, 1, [b"bad", b"good"], {})
        app.run("--user", ADMINISTRATOR, "group", "alter", "workers", "--config", "daybook.retry.backoff.ms=300", "--config", "daybook.retry.backoff.max.ms=1000")
        with share_consumer(app, {"share.acknowledgement.mode": "explicit"}) as worker:
            wait_until(lambda: f"five attempts, not {len(attempts)}", work, pause_seconds=0)
    expect_pauses(attempts, [0.3, 0.6, 1, 1])
    assert len(done) == 1


def test_a_persistent_subscription_pauses_between_attempts():
    with event_store() as (app, store):
        store.create_subscription_to_stream("workers", "job-1", from_end=True, max_retry_count=3)
        append(store, "job-1", "bad")
        app.request("PUT", "/subscriptions/job-1/workers/backoff", {"first_ms": 300})
        store.update_subscription_to_stream("workers", "job-1", from_end=False)
        assert json.loads(app.get("/subscriptions/job-1/workers"))["backoff"] == {"first_ms": 300, "max_ms": 300_000}

        attempts = []
        with store.read_subscription_to_stream("workers", "job-1") as consumer:
            for event in itertools.islice(consumer, 4):
                attempts.append(time.monotonic())
                consumer.nack(event, action="retry")
            wait_until("the event is parked", lambda: json.loads(app.get("/subscriptions/job-1/workers"))["parked"])
        expect_pauses(attempts, [0.3, 0.6, 1.2])
