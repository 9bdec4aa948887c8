"""A server can start while the SQL process of its last run is still ending."""

import socket

from deployment import Deployment
from harness import wait_until


def test_a_start_waits_for_its_last_sql_port():
    with Deployment() as app:
        app.stop()
        host, port = app.addresses["sql"].split(":")
        with socket.create_server((host, int(port))):
            app.spawn()
            wait_until("the attempt to take the port", lambda: app.check() or "still in use" in app.log.read_text())

        app.wait_ready()
        assert app.sql("SELECT 1") == [(1,)]
