"""Compares a migrated directory with a copy on which 0.2 continues. Both get the same writes, and must give the same answers."""

import http.server
import json
import pathlib
import re
import shutil
import subprocess
import threading

import psycopg
from deployment import Deployment, ordered
from harness import PROGRAM, WAIT_SECONDS_MAX, wait_until

DEFINITIONS = pathlib.Path(__file__).with_name("application.sql").read_text().split(";\n\n")
SINK_TOPICS = ["large", "closed-hours", "account-changes"]
QUERIES = [
    "SELECT name FROM accounts WHERE balance = 20",
    "SELECT name FROM accounts WHERE profile ->> 'city' = 'Oslo'",
    "SELECT item FROM sold WHERE units > 3",
    "SELECT name, balance, version_end IS NULL FROM row_versions(accounts)",
    "SELECT col_description('accounts'::regclass, attnum) FROM pg_attribute WHERE attrelid = 'accounts'::regclass AND attname = 'balance'",
    "SELECT partition, \"offset\" FROM daybook.table_errors WHERE \"table\" IN ('stock', 'changes')",
    "SELECT DISTINCT lsn, topic FROM daybook.erasures",
    *(f"SELECT \"offset\", key, value FROM records('{topic}')" for topic in SINK_TOPICS),
    "SELECT count(*) FROM records('sold') WHERE value LIKE '%tea%'",
    "SELECT count(*) FROM records('remaining-items') WHERE value LIKE '%salt%'",
]
COMMANDS = [
    "stream read wallet-1",
    "stream read wallet-3",
    "stream read --category wallet",
    "stream read --all --tag vip",
    "stream read --all --type Paid --backwards",
    "stream read --all --stream-prefix wallet-2",
    "stream describe wallet-3",
    "schema list",
    "consume stock --group stockists --format %o:%k",
]
# The fields of those commands that depend on the time of a write, or on the number of entries that the server has written for itself.
VARYING_FIELDS = {"id", "time", "recorded", "created", "occurred", "position", "lsn", "last_position", "last_time", "last_written"}


def application(old_program):
    migrated = Deployment()
    continued = Deployment()
    migrated.program = continued.program = old_program
    migrated.start()
    for topic in ("stock", "changes", "sales"):
        migrated.run("topic", "create", topic, "--partitions", 1)
    append(migrated, "wallet-1", "Paid", 1)
    migrated.sql(*DEFINITIONS)
    write_first(migrated)
    wait_for_sinks(migrated)
    for topic in ("stock", "changes", "sales"):
        migrated.run("topic", "trim", topic, "--all")
    positions = migrated.sql("SELECT stream, version, position, id, time, tags FROM events() WHERE stream LIKE 'wallet-%'")
    migrated.stop()
    expect_refusal_of_a_view(migrated, old_program)

    shutil.copytree(migrated.data, continued.data)
    migrated.program = PROGRAM
    old_log_bytes = len(migrated.log.read_text())
    with migrated, continued:
        migrated.expect("SELECT stream, version, position, id, time, tags FROM events() WHERE stream LIKE 'wallet-%'", positions)
        # The row of this record has NULL in place of its invalid amount.
        assert "cannot be read" in str(migrated.refusal("SELECT amount FROM changes"))
        for app in (migrated, continued):
            produce(app, "changes", {'{"id":2}': change(2, 20)})
        expect_same_answers(migrated, continued)

        for app in (migrated, continued):
            write_second(app)
        expect_same_answers(migrated, continued)
        migrated.restart()
        expect_same_answers(migrated, continued)
        rebuilt = re.findall(".*(?:view again|built again).*", migrated.log.read_text()[old_log_bytes:])
        assert len(rebuilt) == 1 and 'relation="rich"' in rebuilt[0], rebuilt

        expect_columns_to_have_ids(migrated)
        expect_deleted_stream_to_be_hidden(migrated)


def expect_refusal_of_a_view(app, old_program):
    """Two views have other operators now. One has lost input, and the other has a sink. The test then does what the message says."""
    receiver = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    options = f"url = 'http://127.0.0.1:{receiver.server_port}', secret = 'whsec_{'A' * 32}', load = 'false', key = 'name'"
    app.start().sql(f"CREATE SINK new_rich FROM rich INTO WEBHOOK ({options})")
    app.stop()

    app.program = PROGRAM
    refused = subprocess.run(app.command_line(), capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
    lines = sorted(refused.stderr.partition("stop the server:\n")[2].splitlines())
    assert refused.returncode and len(lines) == 2, refused.stderr
    assert "above_mean:" in lines[0] and "input is gone" in lines[0] and "rich:" in lines[1] and "Drop new_rich," in lines[1], lines

    app.program = old_program
    app.start().sql("CREATE TABLE above_mean_copy AS SELECT * FROM above_mean", "SET daybook.allow_data_loss = on", "DROP MATERIALIZED VIEW above_mean", "DROP SINK new_rich")
    app.stop()
    receiver.shutdown()


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


def write_first(app):
    app.sql(
        """INSERT INTO accounts (name, balance, opened, profile, tags, region)
           VALUES ('ann', 10, '2026-01-01', '{"city": "Oslo"}', '{a,b}', 'north'), ('bob', 20, NULL, NULL, '{}', 'north'), ('cy', 30, NULL, '[]', NULL, NULL)""",
        "UPDATE accounts SET balance = 11 WHERE name = 'ann'",
        "INSERT INTO bank.rates VALUES ('usd', '2026-01-01', 1.5), ('nok', '2026-01-01', 11)",
        "INSERT INTO bank_notes VALUES ('a', 1), ('a', 1), ('b', 2)",
        "DELETE FROM bank_notes WHERE line = 'b'",
    )
    produce(app, "stock", {"secret": {"item": "secret", "units": 5}})
    # This erasure stays unfinished, because the topic of a sink keeps its tombstones for a day.
    app.run("erase", "--topic", "stock", "--key", "secret")
    app.wait_for_rows("SELECT place FROM daybook.erasures WHERE state NOT IN ('done', 'out of reach')", [("tombstones of topic remaining-items",)])
    stock = {"tea": 10, "jam": 0, "salt": 7, "oil": "many"}
    produce(app, "stock", {item: {"item": item, "units": units} for item, units in stock.items()})
    produce(app, "changes", {'{"id":1}': change(1, 10), '{"id":2}': change(2, "twenty")})
    sell(app, ("tea", 2, 1, "00:10"), ("jam", 1, 0, "00:20"), ("tea", 3, 3, "01:10"), ("oil", 5, 1, "01:20"))

    append(app, "wallet-1", "Spent", 3, "--tag", "vip")
    append(app, "wallet-2", "Paid", 5, "--tag", "vip", "--tag", "new")
    append(app, "wallet-3", "Paid", 7)
    append(app, "closed-1", "Closed", 9)
    append(app, "single", "Paid", 11, "--tag", "vip")
    app.run("stream", "delete", "closed-1", "--tombstone")
    app.run("consume", "stock", "--group", "stockists")


def write_second(app):
    app.sql(
        "INSERT INTO accounts (name, balance, region) VALUES ('dee', 20, 'south')",
        """UPDATE accounts SET balance = 21, profile = '{"city": "Oslo"}' WHERE name = 'bob'""",
        "DELETE FROM accounts WHERE name = 'cy'",
        "INSERT INTO bank.rates VALUES ('usd', '2026-01-01', 2) ON CONFLICT (currency, day) DO UPDATE SET rate = excluded.rate",
        "UPDATE bank_notes SET pages = 4",
    )
    assert app.refusal("INSERT INTO accounts (name) VALUES ('ann')").sqlstate == "23505"
    assert app.refusal("INSERT INTO accounts (name, balance) VALUES ('eve', -1)").sqlstate == "23514"
    produce(app, "stock", {"jam": {"item": "jam", "units": 4}, "oil": {"item": "oil", "units": 6}})
    # The first sale is behind the stored watermark.
    sell(app, ("jam", 100, 1, "00:30"), ("jam", 4, 2, "01:30"), ("oil", 1, 1, "02:30"))

    append(app, "wallet-1", "Paid", 13, "--expected", 1, "--tag", "vip")
    append(app, "wallet-4", "Paid", 17, "--expected", "none")
    for stream, expected in (("wallet-2", "none"), ("closed-1", "any")):
        assert app.run("stream", "append", stream, "--type", "Paid", "--expected", expected, input="{}", status=None).returncode


def expect_columns_to_have_ids(app):
    """The policy, the index, the view and the key of the sink follow a renamed column. A new column with its name does not take its place."""
    assets = app.sql("SELECT * FROM assets")
    app.sql(
        "ALTER TABLE accounts RENAME COLUMN name TO holder",
        "ALTER TABLE accounts ADD COLUMN name text DEFAULT 'ann'",
        "ALTER TABLE accounts RENAME COLUMN balance TO euros",
    )
    app.expect("SELECT holder FROM accounts", [("ann",)], user="ann")
    app.expect("SELECT holder FROM accounts WHERE euros = 20", [("dee",)])
    app.expect("SELECT * FROM assets", assets)
    app.expect("SELECT name FROM daybook.indexes WHERE error IS NOT NULL", [])

    app.sql("UPDATE accounts SET euros = 77 WHERE holder = 'dee'", "WAIT FOR SINK account_holders")
    app.expect("SELECT DISTINCT key LIKE '%dee%' FROM records('account-holders') WHERE value LIKE '%77.00%'", [(True,)])


def expect_deleted_stream_to_be_hidden(app):
    """It must be like a stream that the current program has deleted."""
    append(app, "closed-2", "Closed", 9)
    app.run("stream", "delete", "closed-2", "--tombstone")
    old, new = (list(documents(app.run("--json", "stream", "describe", stream).stdout.replace(stream, ""))) for stream in ("closed-1", "closed-2"))
    assert old == new, (old, new)
    app.expect("SELECT stream FROM events() WHERE type = 'Closed'", [])


def expect_same_answers(migrated, continued):
    def differences():
        found, expected = answers(migrated), answers(continued)
        return {question: (found.get(question), answer) for question, answer in expected.items() if found.get(question) != answer}

    for app in (migrated, continued):
        wait_for_sinks(app)
    wait_until(lambda: "the answers of 0.2:" + "".join(f"\n{question}\n  {a}\n  {b}" for question, (a, b) in differences().items()), lambda: not differences())


def answers(app):
    relations = app.sql("SELECT name FROM daybook.tables UNION ALL SELECT name FROM daybook.views WHERE name NOT LIKE '(sink)%'")
    found = {"the accounts of ann": app.sql("SELECT name FROM accounts", user="ann")}
    for query in [*(f"SELECT * FROM {name}" for (name,) in relations), *QUERIES]:
        try:
            found[query] = ordered(app.sql(query))
        except psycopg.Error as error:
            assert query == "SELECT * FROM inverse_stock", f"{query}: {error}"
            found[query] = "fails"
    for command in COMMANDS:
        output = app.run("--json", *command.split(), status=None).stdout
        found[command] = output if command.startswith("consume") else list(documents(output))
    return found


def documents(text):
    decoder = json.JSONDecoder(object_hook=lambda fields: {name: value for name, value in fields.items() if name not in VARYING_FIELDS})
    while text := text.strip():
        document, end = decoder.raw_decode(text)
        yield document
        text = text[end:]


def wait_for_sinks(app):
    app.sql(*(f"WAIT FOR SINK {name}" for name in ("large", "account_changes", "closed_hours", "remaining_items")))


def produce(app, topic, values):
    app.run("produce", topic, "--key-separator", "=", input="".join(f"{key}={json.dumps(value)}\n" for key, value in values.items()))


def change(key, amount):
    return {"op": "u", "before": None, "after": {"id": key, "amount": amount}}


def sell(app, *sales):
    for item, units, divisor, minute in sales:
        produce(app, "sales", {item: {"line": {"item": item}, "units": units, "divisor": divisor, "at": f"2026-01-01T{minute}:00Z"}})


def append(app, stream, kind, amount, *flags):
    app.run("stream", "append", stream, "--type", kind, *flags, input=json.dumps({"amount": amount}))
