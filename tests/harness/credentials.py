"""How a client signs in, in the form that each kind of client needs."""

import base64
import functools
import os
import ssl
import typing
import urllib.request

VARIABLES = ("DAYBOOK_USER", "DAYBOOK_PASSWORD", "DAYBOOK_CA")


class Credentials(typing.NamedTuple):
    """A user with a password, who connects with TLS and trusts the file `ca`. Without values, it is a client of an open server."""

    user: str | None = None
    password: str | None = None
    ca: str | None = None

    @classmethod
    def from_variables(cls):
        return cls(*map(os.environ.get, VARIABLES))

    def variables(self):
        """For the command line."""
        return dict(zip(VARIABLES, self)) if self.user else {}

    def kafka_config(self):
        """For librdkafka."""
        if not self.user:
            return {}
        return {"security.protocol": "SASL_SSL", "ssl.ca.location": self.ca,
                "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": self.user, "sasl.password": self.password,
                # A sign-in needs much processor time. During an outage, quick repetitions would take it from the servers.
                "reconnect.backoff.ms": 250, "reconnect.backoff.max.ms": 2000}

    def sql_url(self, address):
        if not self.user:
            return f"postgresql://test@{address}/daybook"
        return f"postgresql://{self.user}:{self.password}@{address}/daybook?sslmode=verify-full&sslrootcert={self.ca}"

    def kurrentdb_url(self, addresses):
        if not self.user:
            return f"kurrentdb://{addresses}?Tls=false"
        return f"kurrentdb://{self.user}:{self.password}@{addresses}?Tls=true&TlsCaFile={self.ca}"

    def open_http(self, method, address, path, json_bytes, seconds_max):
        """Sends a request, and returns the response."""
        headers = {"Content-Type": "application/json"} if json_bytes else {}
        if self.user:
            headers["Authorization"] = "Basic " + base64.b64encode(f"{self.user}:{self.password}".encode()).decode()

        scheme = "https" if self.user else "http"
        request = urllib.request.Request(f"{scheme}://{address}{path}", json_bytes, headers, method=method)
        return urllib.request.urlopen(request, timeout=seconds_max, context=tls_context(self.ca) if self.user else None)


@functools.cache
def tls_context(ca):
    return ssl.create_default_context(cafile=ca)
