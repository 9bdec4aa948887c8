"""Proxies that give a real server the sign-in of a cloud service for which no emulator can be installed."""

import base64
import contextlib
import http.client
import http.server
import json
import re
import threading
import urllib.parse

from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness.seaweedfs import ACCESS_KEY, SECRET_KEY
from target import Secret

GOOGLE_ACCOUNT = "writer@example.iam.gserviceaccount.com"
GOOGLE_TOKEN = "issued-by-the-catalog"
DENIED = 403, {}, b"<Error><Code>AccessDenied</Code></Error>"


class Handler(http.server.BaseHTTPRequestHandler):
    def respond(self):
        # The test kills both sides.
        with contextlib.suppress(OSError, http.client.HTTPException):
            length = int(self.headers.get("content-length", 0))
            body = self.rfile.read(length)
            if len(body) < length:
                return
            status, headers, body = self.server.answer(self.command, self.path, lower_case(self.headers), body)

            self.send_response_only(status)
            for name, value in headers.items():
                if name != "transfer-encoding":
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond


class Proxy(http.server.ThreadingHTTPServer):
    """A subclass provides `answer`, with the arguments and the result of `forward`."""

    request_queue_size = 128

    def __init__(self, port):
        super().__init__(("127.0.0.1", 0), Handler)
        self.upstream = f"127.0.0.1:{port}"
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def forward(self, method, path, headers, body):
        with contextlib.closing(http.client.HTTPConnection(self.upstream)) as connection:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            return response.status, lower_case(response.headers), response.read()


class SignatureCheck(Proxy):
    """Before an Iceberg catalog. As in S3 Tables, each path has an escaped ARN, which a signature must escape again."""

    warehouse = "arn:aws:s3tables:eu-west-1:111122223333:bucket/lake"
    prefix = urllib.parse.quote(warehouse, safe="")

    def options(self):
        return {"catalog": self.url, "warehouse": self.warehouse, "client_id": None, "client_secret": None, "auth": "aws_iam",
                "signing_name": "s3tables", "region": "eu-west-1", "access_key_id": ACCESS_KEY, "secret_access_key": Secret(SECRET_KEY)}

    def answer(self, method, path, headers, body):
        names, signature = re.search("SignedHeaders=(.*), Signature=(.*)", headers["authorization"]).groups()
        request = AWSRequest(method, self.url + path, {name: headers[name] for name in names.split(";")}, body)
        request.context["timestamp"] = headers["x-amz-date"]
        signer = SigV4Auth(Credentials(ACCESS_KEY, SECRET_KEY), "s3tables", "eu-west-1")
        expected = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)

        if signature != expected or headers["x-amz-content-sha256"] != signer.payload(request):
            return DENIED
        if path.startswith("/v1/config?"):
            return 200, {}, json.dumps({"defaults": {"prefix": self.prefix}}).encode()
        return self.forward(method, "/v1" + path.split(self.prefix)[1], headers, body)


class S3Proxy(Proxy):
    """Signs the requests again, for SeaweedFS."""

    def forward(self, method, path, headers, body):
        kept = {name: value for name, value in headers.items() if name in ("range", "if-match", "if-none-match", "x-amz-copy-source")}
        key, mark, query = path.partition("?")
        path = urllib.parse.quote(urllib.parse.unquote(key)) + mark + query

        request = AWSRequest(method, f"http://{self.upstream}{path}", kept, body)
        S3SigV4Auth(Credentials(ACCESS_KEY, SECRET_KEY), "s3", "us-east-1").add_auth(request)
        return super().forward(method, path, dict(request.headers), body)


class TableBucket(S3Proxy):
    """The storage of S3 Tables, in which a client can neither list nor delete objects."""

    def answer(self, method, path, headers, body):
        if method == "DELETE" or re.search("[?&](list-type|delete)", path):
            return DENIED
        return self.forward(method, path.replace("/lake--table-s3/", "/lake/"), headers, body)


class GoogleApi(S3Proxy):
    """Google's XML API, which is that of S3 with other headers. The signature of a token is not verified."""

    ignores_conditions = False

    def answer(self, method, path, headers, body):
        token = headers.get("authorization", "").removeprefix("Bearer ")
        claims = base64.urlsafe_b64decode(token.split(".")[1] + "==") if "." in token else "{}"
        if token != GOOGLE_TOKEN and json.loads(claims).get("iss") != GOOGLE_ACCOUNT:
            return DENIED

        headers.pop("if-none-match", None)
        if headers.get("x-goog-if-generation-match") == "0" and not self.ignores_conditions:
            headers["if-none-match"] = "*"
        if "x-goog-copy-source" in headers:
            headers["x-amz-copy-source"] = urllib.parse.unquote(headers["x-goog-copy-source"])
        if method == "DELETE" and "?" not in path and self.forward("HEAD", path, {}, b"")[0] == 404:
            return 404, {}, b""
        return self.forward(method, path, headers, body)


def lower_case(headers):
    return {name.lower(): value for name, value in headers.items()}
