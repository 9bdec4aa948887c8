"""A member without a leader serves clients only for a limited time, so revoked rights end there too."""

import contextlib
import json

import psycopg
import requests
from application import PASSWORD, Application, refusal
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient
from harness import WAIT_SECONDS_MAX, long_tier, wait_until
from harness.network import Network, between

STALE = "SET daybook.stale_reads = on"
EVENTS = "/streams/order-1?token=0:0"


@contextlib.contextmanager
def cluster(roles, settings):
    """Yields the network and the members. Eve may read a table and a stream."""
    network = Network()
    members = []
    with contextlib.ExitStack() as stack:
        for node, role in enumerate(roles, 1):
            join = members[0].addresses["cluster"] if members else None
            member = Application(settings | {"node.role": role, "cluster.join": join, "wal.sync": "always"})
            member.node = node
            network.attach(member)
            members.append(stack.enter_context(member))

        first = members[0]
        first.create_user("eve")
        first.sql("CREATE TABLE pay (id int PRIMARY KEY)", "INSERT INTO pay VALUES (1)", "GRANT SELECT ON pay TO eve")
        first.sql("CREATE ACL ALLOW READ ON TOPIC 'order' TO eve")
        token = first.http("POST", "/streams/order-1", json=[{"type": "placed", "data": {}}]).json()["daybook-token"]
        for member in members:
            wait_until("a ready member", lambda member=member: member.http("GET", "/readyz").ok)
            assert member.post("admin", "SELECT id FROM pay", token=token) == [["1"]]
        yield network, members


def test_a_revoked_right_ends_on_a_member_that_is_cut_off():
    check_revocation(["voter"] * 3)


@long_tier
def test_a_revoked_right_ends_on_a_serving_member():
    check_revocation(["voter", "serving"])


def check_revocation(roles):
    with cluster(roles, {"cluster.stale_reads_ms_max": 5000}) as (network, members):
        *others, member = members
        session = member.connect("eve")
        session.execute(STALE)
        page = member.page("eve", "SELECT id FROM pay")
        records = member.http("GET", "/topics/order/records?follow=true", "eve", stream=True)
        assert records.ok and page.rows

        with network.cut(between([member], others), resets=True), session, page:
            assert session.execute("SELECT id FROM pay").fetchall() == [(1,)]
            wait_until_outdated(member)
            others[0].sql("REVOKE SELECT ON pay FROM eve")

            check_only_operators_are_served(member)
            assert refusal(session.execute, "SELECT id FROM pay").sqlstate == "57P03"
            page.wait("the end of the page", lambda: not page.is_open)
            assert is_aborted(records)

        # The first answer after the reconnection already has the revocation.
        error = wait_until("a session", lambda: refusal(member.sql, STALE, "SELECT id FROM pay", user="eve").sqlstate, pause_seconds=0.01)
        assert error == "42501"
        assert member.http("GET", EVENTS, "eve").ok


@long_tier
def test_a_standby_has_its_own_limit_which_a_restart_does_not_renew():
    with cluster(["voter", "serving", "standby"], {"cluster.stale_reads_ms_max": 5000}) as (_, (voter, serving, standby)):
        voter.kill()
        wait_until_outdated(serving)
        standby.restart()
        assert standby.sql("SELECT id FROM pay", user="eve") == [(1,)]
        assert standby.http("GET", EVENTS, "eve").ok
        assert "order" in kafka_topics(standby, WAIT_SECONDS_MAX)

        standby.settings["cluster.standby_stale_reads_ms_max"] = 40_000
        standby.restart()
        wait_until_outdated(standby)
        standby.restart()
        check_only_operators_are_served(standby)
        assert kafka_topics(standby, 3) is None

        standby.run("backup", standby.directory / "backup", "--allow-stale")
        standby.run("cluster", "promote", "--primary-is-stopped")
        wait_until("the promoted standby", lambda: standby.http("GET", "/readyz").ok)
        assert standby.sql("SELECT id FROM pay", user="eve") == [(1,)]


def wait_until_outdated(member):
    def is_outdated():
        try:
            member.connect().close()
        except psycopg.OperationalError as error:
            return "stale_reads_ms_max" in str(error)

    wait_until("the end of stale reads", is_outdated)


def check_only_operators_are_served(member):
    # An administrator can have been deleted too.
    for user in ("eve", "admin"):
        assert "stale_reads_ms_max" in str(refusal(member.sql, STALE, "SELECT id FROM pay", user=user))
        for path in (EVENTS, "/sql/relations", "/topics/order/records", "/subjects"):
            answer = member.http("GET", path, user)
            assert answer.status_code == 503 and "stale_reads_ms_max" in answer.text, answer.text

    grpc = member.http("POST", "/event_store.client.streams.Streams/Read", "eve", {"Content-Type": "application/grpc"})
    assert grpc.headers["grpc-status"] == "14"

    assert member.http("GET", "/healthz").ok
    assert member.http("GET", "/readyz").status_code == 503
    assert "\ndaybook_cluster_is_outdated 1" in member.http("GET", "/metrics").text
    assert json.loads(member.run("cluster", "status", "--json", status=None).stdout)["node"] == member.node


def is_aborted(answer):
    try:
        list(answer.iter_lines())
    except requests.exceptions.ChunkedEncodingError:
        return True
    return False


def kafka_topics(member, seconds_max):
    """The topics that Eve sees, or None if the member does not answer her."""
    sign_in = {"security.protocol": "sasl_plaintext", "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "eve", "sasl.password": PASSWORD}
    with contextlib.suppress(KafkaException):
        return AdminClient({"bootstrap.servers": member.addresses["kafka"], "log_level": 0} | sign_in).list_topics(timeout=seconds_max).topics
