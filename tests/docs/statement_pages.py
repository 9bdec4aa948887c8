"""Runs the examples of docs/reference/statements. All pages share one server, which is emptied after each of them."""

import re
import signal
import subprocess
import tempfile

from harness import ROOT, WAIT_SECONDS_MAX, Daybook, Postgres

DIRECTORY = ROOT / "docs/reference/statements"
# A temporary PostgreSQL replaces this address.
POSTGRES = "localhost:5432"
PASSWORD = "example-password"
SEPARATOR = "end-of-block"

REMOVE_OBJECTS = r"""
\set ON_ERROR_STOP on
DISCARD ALL;
SET daybook.allow_data_loss = on;
SELECT 'DROP ' || kind || ' ' || name FROM daybook.definitions WHERE kind IN ('sink', 'source') ORDER BY kind \gexec
SELECT DISTINCT 'DROP OWNED BY ' || owner || ' CASCADE' FROM daybook.definitions WHERE owner IS NOT NULL \gexec
SELECT 'DROP ROLE ' || rolname FROM pg_roles WHERE rolname NOT IN ('admin', 'pg_database_owner') \gexec
"""
LIST_TOPICS = "COPY (SELECT name FROM daybook.topics WHERE left(name, 1) <> '_') TO STDOUT;\n"


def examples(page):
    """Returns each `sql` block with the `text` block that directly follows it, or with an empty text."""
    return re.findall(r"^```sql\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?", page.read_text(), re.MULTILINE | re.DOTALL)


class Servers:
    """The Daybook and the PostgreSQL that the index page describes. They end with the ExitStack `cleanup`."""

    def __init__(self, cleanup):
        directory = cleanup.enter_context(tempfile.TemporaryDirectory())
        self.postgres = Postgres(directory, "wal_level=logical", "fsync=off", locale="C").start()
        cleanup.callback(self.postgres.stop, signal.SIGQUIT)
        self.postgres.sql("CREATE USER app REPLICATION")
        self.postgres.sql("CREATE DATABASE shop OWNER app")
        for block, _ in examples(DIRECTORY / "README.md"):
            self.postgres.sql(f"SET ROLE app; {block}", "shop")

        self.daybook = Daybook(f"{directory}/daybook", {"wal.sync": "os"})
        self.daybook.environment["DAYBOOK_SECURITY_ADMIN_PASSWORD"] = PASSWORD
        self.daybook.start()
        cleanup.callback(self.daybook.kill)

    def run(self, blocks):
        """Returns the output of each block, and then removes what the blocks have created."""
        *outputs, _, topics = self.psql([*blocks, REMOVE_OBJECTS, LIST_TOPICS])
        for topic in topics.split():
            self.daybook.run("--user", "admin", "--password", PASSWORD, "topic", "delete", "--force", topic)
        self.daybook.check()
        return outputs

    def psql(self, blocks):
        """Runs the blocks in one session. Their outputs include notices and errors."""
        script = f"\\echo {SEPARATOR}\n".join(blocks).replace(POSTGRES, f"127.0.0.1:{self.postgres.port}")
        url = f"postgresql://admin:{PASSWORD}@{self.daybook.addresses['sql']}/daybook"
        ran = subprocess.run([Postgres.program("psql"), "-Xq", url], input=script, env={"LANG": "C.UTF-8"},
                             stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=WAIT_SECONDS_MAX)
        if ran.returncode:
            raise RuntimeError(self.daybook.explain(f"did not run this script:\n{script}\n{ran.stdout}"))
        return ran.stdout.split(f"{SEPARATOR}\n")
