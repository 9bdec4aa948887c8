"""Work leaves a member that cannot do it, and a member that is not ready lets its clients try again."""

import base64
import contextlib
import socket
import struct
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import psycopg
from confluent_kafka import KafkaError
from confluent_kafka.admin import AdminClient, NewTopic
from databases import PostgresDatabase, shared_server
from deployment import PASSWORD, Deployment
from harness import WAIT_SECONDS_MAX, SeaweedFs, free_port, long_tier, wait_until
from harness.network import Network, between, listen, relay
from harness.seaweedfs import ACCESS_KEY, SECRET_KEY
from three_members import running_cluster, sql

# Work moves after four rounds of checks at most. A test that expects no move waits for more than that many.
CHECKS_WITHOUT_MOVE = 5
SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36


class Route:
    """The way of one member to a server. While it is cut, it closes all connections."""

    def __init__(self, server):
        self.server, self.is_cut, self.open = server, False, []
        self.address = listen(lambda caller, route: route.serve(caller), self)

    def serve(self, caller):
        with caller, contextlib.suppress(OSError):
            if not self.is_cut:
                self.open.append(caller)
                with socket.create_connection(self.server.split(":")) as callee:
                    relay(caller, callee)

    def cut(self):
        self.is_cut = True
        for caller in self.open:
            with contextlib.suppress(OSError):
                caller.shutdown(socket.SHUT_RDWR)


def leader_of(cluster):
    return wait_until("a leader", cluster.status)["leader"]


def hints_of(cluster):
    return [hint for hint in wait_until("a leader", cluster.status)["hints"] if " cannot " in hint]


def metric(member, name):
    lines = member.get("/metrics").splitlines()
    return max((float(line.split()[-1]) for line in lines if line.startswith(name)), default=0)


def can_stop(member, node):
    return member.run("cluster", "can-stop", node, status=None)


def answer(member, path, password, token=None):
    credentials = base64.b64encode(f"newcomer:{password}".encode()).decode()
    headers = {"Authorization": f"Bearer {token}" if token else f"Basic {credentials}"}
    request = urllib.request.Request(f"http://{member.addresses['http']}{path}", headers=headers)
    try:
        return urllib.request.urlopen(request, timeout=WAIT_SECONDS_MAX).status
    except urllib.error.HTTPError as error:
        return error.code
    except OSError:
        return None


def sql_answer(member, password):
    try:
        psycopg.connect(f"postgresql://newcomer:{password}@{member.addresses['sql']}/daybook").close()
    except psycopg.OperationalError as error:
        return str(error)
    return "accepted"


def kafka_answer(member, password):
    """The error code of a sign-in with SASL PLAIN, or None if the member closes the connection."""
    secret = f"\0newcomer\0{password}".encode()
    handshake = struct.pack(">hhihh", SASL_HANDSHAKE, 1, 0, -1, 5) + b"PLAIN"
    authenticate = struct.pack(">hhihi", SASL_AUTHENTICATE, 0, 0, -1, len(secret)) + secret

    with socket.create_connection(member.addresses["kafka"].split(":"), WAIT_SECONDS_MAX) as connection, connection.makefile("rb") as answers:
        for request in handshake, authenticate:
            connection.sendall(struct.pack(">i", len(request)) + request)
            if not (length := answers.read(4)):
                return None
            body = answers.read(int.from_bytes(length))
        return int.from_bytes(body[4:6])


def test_a_starting_member_does_not_refuse_a_password_that_it_lacks():
    secret = {"cluster.secret": "secret-of-this-test"}
    with Deployment(settings=secret) as first, Deployment(settings=secret | {"cluster.join": first.addresses["cluster"]}) as second:
        second.kill()
        first.create_user("newcomer")
        first.kill()
        second.spawn()

        wait_until("the HTTP port", lambda: answer(second, "/topics", PASSWORD))
        # More attempts than security.sign_in_failures_max.
        assert {answer(second, path, PASSWORD) for path in ("/topics", "/cluster") * 20} == {503}

        first.start()
        second.wait_ready()
        assert (answer(second, "/topics", PASSWORD), answer(second, "/topics", "wrong")) == (200, 401)


def test_a_member_that_is_behind_does_not_refuse_a_password_that_it_lacks():
    # The member must not notice that it has lost its leader, because it would then refuse all Kafka clients anyway.
    settings = {"cluster.election_timeout_ms": 10_000, "security.sign_in_failures_max": 5}
    network = Network()
    first, second = Deployment(settings=settings), Deployment(settings=settings)
    for member in first, second:
        network.attach(member)
    second.settings["cluster.join"] = first.addresses["cluster"]

    with first, second, ThreadPoolExecutor(20) as clients:
        with network.cut(between([first], [second])):
            first.create_user("newcomer")
            token = first.run("token", "create", "newcomer", "--expires", "1d").stdout.strip()
            answers = [clients.submit(kafka_answer, second, PASSWORD), clients.submit(sql_answer, second, PASSWORD),
                       clients.submit(answer, second, "/topics", None, token)]
            kafka, in_sql, with_token = (future.result() for future in answers)
            assert (kafka, "try again" in in_sql, with_token) == (None, True, 503), (kafka, in_sql, with_token)

            # Also above the limit of failures.
            assert {answer(second, "/topics", PASSWORD) for _ in range(2)} == {503}
            assert set(clients.map(lambda _: answer(second, "/topics", "wrong"), range(3))) == {503}
            assert answer(second, "/topics", PASSWORD) == 503

        wait_until("the token", lambda: answer(second, "/topics", None, token) == 200)
        assert sql_answer(second, PASSWORD) == "accepted"
        assert "password authentication failed" in sql_answer(second, "wrong")
        assert answer(second, "/topics", None, "dbk_0_wrong") == 401


@long_tier
def test_a_topic_waits_for_the_votes_of_new_members():
    with running_cluster({"cluster.election_timeout_ms": 1000}, size=1) as cluster:
        [first] = cluster.members
        admin = AdminClient({"bootstrap.servers": cluster.addresses("kafka"), "log_level": 0})

        def create(replicas):
            error = admin.create_topics([NewTopic("orders", 1, replicas)], operation_timeout=4)["orders"].exception()
            return error and error.args[0].code()

        # Two votes are given together, so the third member gets none while the second is down.
        second = cluster.add()
        assert create(3) == KafkaError.INVALID_REPLICATION_FACTOR
        second.kill()
        first.run("topic", "create", "missed")
        wait_until("a member that is not in sync", lambda: (first.status()["members"][1]["lag_seconds"] or 0) > 3)
        cluster.add()
        assert create(3) == KafkaError.REQUEST_TIMED_OUT

        second.start()
        assert wait_until("an answer that is final", lambda: [code] if (code := create(3)) != KafkaError.REQUEST_TIMED_OUT else None) == [None]


@long_tier
def test_the_last_member_with_a_placed_view_cannot_stop():
    with running_cluster(size=1) as cluster:
        [voter] = cluster.members
        one, two = (cluster.add({"node.role": "serving", "node.labels": "reports"}) for _ in range(2))
        sql(voter, "CREATE TABLE orders (id int PRIMARY KEY)")
        sql(voter, "CREATE MATERIALIZED VIEW total WITH (members = 'reports') AS SELECT count(*) FROM orders")
        live = "SELECT count(*) FROM daybook.placements WHERE name = 'total' AND state = 'live'"
        wait_until("two copies of the view", lambda: sql(voter, live) == [(2,)])

        voter.run("cluster", "can-stop", one.node, "--wait")
        one.stop()
        wait_until("a refusal", lambda: "no other running member has" in can_stop(voter, two.node).stderr)
        one.start()
        voter.run("cluster", "can-stop", two.node, "--wait")


@long_tier
def test_a_sink_leaves_members_without_its_secret_or_its_route():
    target = PostgresDatabase("target")
    urls = {1: target.url, 2: target.url.replace(f":{target.server.port}/", f":{free_port()}/")}

    def prepare(member):
        member.environment |= {"TARGET": urls[member.node]} if member.node in urls else {}

    with running_cluster({"secrets.environment": "TARGET"}, prepare=prepare) as cluster:
        able = cluster.members[0]
        able.run("cluster", "lead", able.node)
        sql(able, "CREATE TABLE orders (id int PRIMARY KEY)")
        sql(able, "CREATE SINK orders_out FROM orders INTO POSTGRES (connection_env = 'TARGET', table = 'orders')")

        for leader in 2, 3, 1:
            able.run("cluster", "lead", leader)
            sql(able, f"INSERT INTO orders VALUES ({leader})")
            wait_until("the row", lambda leader=leader: target.sql(f"SELECT id FROM orders WHERE id = {leader}"))
            # The row can arrive before the sink has tried the new leader.
            if leader != able.node:
                wait_until("a hint", lambda leader=leader: any(f"node {leader} cannot run" in hint for hint in hints_of(cluster)))
            wait_until("the sink on its member", lambda: sql(able, "SELECT member FROM daybook.sinks") == [(able.node,)])
            assert leader_of(cluster) == leader

        expected = [f"node {node} cannot run 1 of the sinks" for node in (2, 3)]
        wait_until("both hints on the new leader", lambda: [hint.split(",")[0] for hint in hints_of(cluster)] == expected)
        wait_until("a refusal", lambda: "no other member can run 1 of the sinks" in can_stop(able, able.node).stderr)
    target.drop()


@contextlib.contextmanager
def database_with_password():
    """Yields a database, and a function that returns its URL with a password. The server accepts only `right`."""
    database = PostgresDatabase("guarded")
    user = database.name
    database.sql(f"CREATE USER {user} SUPERUSER PASSWORD 'right'")
    rules = database.server.data / "pg_hba.conf"
    rules.write_text(f"host all {user} 127.0.0.1/32 scram-sha-256\n{rules.read_text()}")
    database.sql("SELECT pg_reload_conf()")

    yield database, lambda password: database.url.replace(f"//{database.server.user}@", f"//{user}:{password}@")
    database.drop()


@long_tier
def test_a_sink_leaves_a_member_with_a_wrong_password():
    with database_with_password() as (target, url_with):
        def prepare(member):
            member.environment |= {"TARGET": url_with("wrong" if member.node == 3 else "right")}

        with running_cluster({"secrets.environment": "TARGET"}, prepare=prepare) as cluster:
            able = cluster.members[0]
            able.run("cluster", "lead", able.node)
            sql(able, "CREATE TABLE orders (id int PRIMARY KEY)")
            sql(able, "CREATE SINK orders_out FROM orders INTO POSTGRES (connection_env = 'TARGET', table = 'orders')")

            able.run("cluster", "lead", 3)
            sql(able, "INSERT INTO orders VALUES (1)")
            wait_until("the row", lambda: target.sql("SELECT id FROM orders"))
            [(holder,)] = sql(able, "SELECT member FROM daybook.sinks")
            assert (leader_of(cluster), holder in (1, 2)) == (3, True)

            # Now no member has the password.
            term = cluster.status()["term"]
            target.sql(f"ALTER USER {target.name} PASSWORD 'changed'",
                       f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{target.name}'")
            sql(able, "INSERT INTO orders VALUES (2)")

            def has_checked():
                assert sql(able, "SELECT member FROM daybook.sinks") == [(holder,)]
                return metric(cluster.members[holder - 1], "daybook_cluster_failed_checks_total") >= CHECKS_WITHOUT_MOVE

            wait_until("several checks", has_checked, pause_seconds=0.5)
            assert cluster.status()["term"] == term


@long_tier
def test_a_source_leaves_a_member_with_a_wrong_password():
    with database_with_password() as (upstream, url_with):
        upstream.sql("CREATE TABLE orders (id int PRIMARY KEY)")

        def prepare(member):
            member.environment |= {"UPSTREAM": url_with("wrong" if member.node == 3 else "right")}

        with running_cluster({"secrets.environment": "UPSTREAM"}, prepare=prepare) as cluster:
            able = cluster.members[0]
            able.run("cluster", "lead", able.node)
            sql(able, "CREATE SOURCE app FROM POSTGRES (connection_env = 'UPSTREAM') FOR ALL TABLES")
            able.run("cluster", "lead", 3)

            upstream.sql("INSERT INTO orders VALUES (1)")
            wait_until("another leader", lambda: leader_of(cluster) != 3)
            sql(able, "WAIT FOR SOURCE app")
            assert sql(able, "SELECT id FROM orders") == [(1,)]


@long_tier
def test_the_leadership_leaves_a_member_that_cannot_run_a_source():
    upstream = PostgresDatabase("app")
    upstream.sql("CREATE TABLE orders (id int PRIMARY KEY)")

    def prepare(member):
        member.environment |= {"UPSTREAM": upstream.url} if member.node != 3 else {}

    with running_cluster({"secrets.environment": "UPSTREAM"}, prepare=prepare) as cluster:
        able = cluster.members[0]
        able.run("cluster", "lead", able.node)
        sql(able, "CREATE SOURCE app FROM POSTGRES (connection_env = 'UPSTREAM') FOR ALL TABLES")
        able.run("cluster", "lead", 3)

        upstream.sql("INSERT INTO orders VALUES (1)")
        wait_until("another leader", lambda: leader_of(cluster) != 3)
        sql(able, "WAIT FOR SOURCE app")
        assert sql(able, "SELECT id FROM orders") == [(1,)]
    upstream.drop()


@long_tier
def test_the_leadership_moves_only_if_another_member_has_the_bucket():
    s3 = shared_server(SeaweedFs)
    # The S3 server treats each directory below /buckets as a bucket.
    urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{s3.ports['filer.port']}/buckets/health/", method="POST"))
    routes = {node: Route(s3.plain_address) for node in (1, 2, 3)}
    tier = {"tier.url": "s3://health/data", "tier.access_key_id": ACCESS_KEY, "tier.secret_access_key": SECRET_KEY, "tier.interval_ms": 500}

    def prepare(member):
        member.settings["tier.endpoint"] = f"http://{routes[member.node].address}"

    with running_cluster(tier, prepare=prepare) as cluster:
        leader, other, able = cluster.settle()
        wait_until("the first upload", lambda: metric(leader, "daybook_tier_archived_lsn"))

        term = cluster.status()["term"]
        for route in routes.values():
            route.cut()
        failed = "daybook_cluster_failed_checks_total"
        wait_until("several checks", lambda: metric(leader, failed) >= CHECKS_WITHOUT_MOVE)
        assert (cluster.status()["term"], hints_of(cluster)) == (term, [])

        routes[able.node].is_cut = False
        wait_until("the leadership of the able member", lambda: leader_of(cluster) == able.node)
        wait_until("its upload", lambda: metric(able, "daybook_tier_archived_lsn"))
        wait_until("a refusal", lambda: "no other member can write to the bucket" in can_stop(able, able.node).stderr)

        routes[leader.node].is_cut = routes[other.node].is_cut = False
        wait_until("no hints", lambda: not hints_of(cluster))
