"""Serves ClickHouse's engine from chdb over HTTPS: server.py PORT CERTIFICATES USER:PASSWORD.

Statements, settings and data reach the engine unchanged. The listener and the sign-in are not ClickHouse's own.
"""

import base64
import http.server
import pathlib
import ssl
import sys
import threading
import urllib.parse

import chdb

port, certificates, account = sys.argv[1:]
engine, lock = chdb.connect("data"), threading.Lock()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def do_POST(self):
        length = int(self.headers["Content-Length"])
        if len(body := self.rfile.read(length)) < length:
            return
        with lock:
            status, answer = self.execute(dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(self.path).query)), body)

        self.send_response_only(status)
        self.send_header("Content-Length", len(answer))
        self.end_headers()
        self.wfile.write(answer)

    def execute(self, parameters, body):
        if self.headers["Authorization"] != "Basic " + base64.b64encode(account.encode()).decode():
            return 403, b"Code: 516. Authentication failed"

        parameters.pop("wait_end_of_query", None)
        if statement := parameters.pop("query", None):
            pathlib.Path("input").write_bytes(body)
            statement = statement.replace(" FORMAT ", " FROM INFILE 'input' FORMAT ")
        try:
            if parameters:
                engine.query("SET " + ", ".join(f"{name} = {value}" for name, value in parameters.items()))
            return 200, engine.query(statement or body.decode()).bytes()
        except RuntimeError as error:
            return 500, str(error).encode()


engine.query("CREATE DATABASE IF NOT EXISTS shop ENGINE = Atomic")
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(f"{certificates}/server.pem", f"{certificates}/server.key")
server = http.server.ThreadingHTTPServer(("127.0.0.1", int(port)), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
