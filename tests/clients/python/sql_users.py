"""A user, a table and a view with unique names on the server with TLS and sign-in, for the SQL clients."""

import os
import subprocess

from harness import PROGRAM
from sql_orders import Orders

CERTS = os.environ.get("CLIENTS_CERTS")
# SASLprep changes the last character.
PASSWORD = "pass word=,\u00e7\u2168"


class Users(Orders):
    lacks = {}

    def __init__(self, address, scenario):
        super().__init__(address, scenario)
        self.daybook("user", "create", self.name, "--password-stdin", text=PASSWORD)

    def close(self):
        pass

    def daybook(self, *words, text=None):
        """Runs the command line as the administrator."""
        environment = {"DAYBOOK_HTTP": self.http, "DAYBOOK_SQL": self.sql, "DAYBOOK_CA": f"{CERTS}/ca.pem",
                       "DAYBOOK_USER": "admin", "DAYBOOK_PASSWORD": os.environ["CLIENTS_PASSWORD"]}
        return subprocess.run([PROGRAM, *words], input=text, encoding="utf-8", env=environment, check=True, stdout=subprocess.PIPE).stdout

    def granted_view(self):
        """Creates a table with one row, and a view of it that the user may read."""
        name = self.name
        self.daybook("stream", "append", f"{name}-1", "--type", "placed", "--data", '{"id": 7}')
        self.daybook("sql", "-c", f"CREATE TABLE {name} (id BIGINT) FROM TOPIC {name} FORMAT JSON;"
                     f"CREATE MATERIALIZED VIEW v{name} AS SELECT sum(id) AS total FROM {name}; GRANT SELECT ON v{name} TO {name}")
        return f"v{name}"

    def connection(self, **changes):
        """A connection string for libpq."""
        settings = {"host": self.host(), "port": self.port(), "dbname": "daybook", "user": self.name, "password": PASSWORD,
                    "sslmode": "verify-full", "sslrootcert": f"{CERTS}/ca.pem"} | changes
        return " ".join(f"{key}='{value}'" for key, value in settings.items())

    def sign_ins(self):
        """Changes to the connection string, each with a part of the expected error or value of `'as ' || current_user`."""
        def certificate(name, user):
            return {"user": user, "password": "", "sslcert": f"{CERTS}/{name}.pem", "sslkey": f"{CERTS}/{name}.key"}

        token = self.daybook("token", "create", self.name, "--expires", "1h").strip()
        return [
            ({"user": "token", "password": token}, f"as {self.name}"),
            ({"user": "token", "password": token + "x"}, "password authentication failed"),
            ({"user": "token", "password": "wrong"}, "password authentication failed"),
            ({"channel_binding": "require"}, f"as {self.name}"),
            ({"channel_binding": "disable"}, f"as {self.name}"),
            ({"password": "wrong"}, "password authentication failed"),
            ({"user": "unknown"}, "password authentication failed"),
            ({"user": "ANONYMOUS"}, "requires clients to sign in"),
            ({"sslmode": "disable"}, "TLS"),
            ({"sslrootcert": f"{CERTS}/other-ca.pem"}, "SSL error"),
            (certificate("carol", "carol"), "as carol"),
            (certificate("carol", "admin"), "no password supplied"),
            (certificate("stranger", "carol"), "failed"),
        ]
