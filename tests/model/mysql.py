"""MySQL as the captured database. It gets each change of a captured table too, and PostgreSQL remains the model."""

import contextlib
import re

from schema import PARTITIONS
from sources.mysql_server import MySqlServer, execute

RANGES = ", ".join(f"PARTITION {name} VALUES LESS THAN ({keys.stop})" for name, keys in PARTITIONS.items())
# From PostgreSQL's syntax to that of MySQL.
TRANSLATIONS = {
    r"ON CONFLICT \(\w+\) DO UPDATE SET": "AS excluded ON DUPLICATE KEY UPDATE",
    r"ALTER COLUMN (\w+) TYPE": r"MODIFY \1",
    r"PARTITION BY RANGE \(id\)": rf"\g<0> ({RANGES})",
    " INCLUDING ALL": "",
    " jsonb": " json",
    " timestamptz": " timestamp(6)",
}


class MySql:
    def __init__(self, directory):
        self.server = MySqlServer(directory)
        self.server.start()
        # With this name and collation, the tables have the same names and order of texts as those from PostgreSQL.
        self.server.sql("CREATE DATABASE public COLLATE utf8mb4_0900_bin")
        self.server.database = "public"
        self.connect()

    def connect(self):
        self.session = self.server.connect()
        self.sql("SET sql_mode = concat(@@sql_mode, ',NO_BACKSLASH_ESCAPES')")

    def sql(self, text):
        for pattern, replacement in TRANSLATIONS.items():
            text = re.sub(pattern, replacement, text)
        execute(self.session, text)

    @contextlib.contextmanager
    def transaction(self, force_rollback):
        self.sql("BEGIN")
        yield
        self.sql("ROLLBACK" if force_rollback else "COMMIT")

    def kill(self):
        self.server.kill()
        self.session.close()

    def restart(self):
        self.kill()
        self.server.start()
        self.connect()
