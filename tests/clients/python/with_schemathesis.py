"""Sends requests that schemathesis generates from `/openapi.json` to a server of its own.

No request may cause a server error, and every response must match the document.
"""

import base64
import json
import os
import pathlib
import re
import subprocess
import sys
import urllib.request

from harness import TemporaryDaybook
from scenario import equal, main, scenario, that

PASSWORD = "generated-requests"
EXAMPLES = os.environ.get("CLIENTS_EXAMPLES")
# Random names would only find that nothing exists.
EXISTING = {"topic": "notes", "group": "readers", "stream": "order-1", "subject": "notes-value", "schema": "1", "version": "1",
            "partition": "0", "offset": "0", "node": "7"}


class Server(TemporaryDaybook):
    lacks = {}

    def __init__(self, *_):
        super().__init__({"security.admin_password": PASSWORD})
        self.url = f"http://{self.addresses['http']}"

    def ask(self, path, body=None):
        headers = {"authorization": b"Basic " + base64.b64encode(f"admin:{PASSWORD}".encode()), "content-type": "application/json"}
        return json.load(urllib.request.urlopen(urllib.request.Request(self.url + path, body and json.dumps(body).encode(), headers)))


def prepare(method, operation):
    # A response with `follow` does not end.
    operation["parameters"] = [each for each in operation["parameters"] if each["name"] != "follow"]
    for each in operation["parameters"]:
        if each["in"] == "path" and each["name"] in EXISTING and method != "delete":
            each["schema"] = {"anyOf": [{"enum": [EXISTING[each["name"]]]}, each["schema"]]}


@scenario
def generated_requests(server):
    server.ask("/topics", {"name": "notes", "partitions": 2})
    server.ask("/subjects/notes-value/versions", {"schema": '"long"'})
    server.ask("/topics/notes/records", {"records": [{"value": {"text": "1", "schema_id": 1}, "partition": 0}]})
    server.ask("/groups/readers/reset", {"to": "earliest", "topic": "notes"})
    server.ask("/streams/order-1", [{"type": "placed", "data": 1}] * 2)

    document = server.ask("/openapi.json")
    used = set(re.findall(r'"#/components/schemas/([^"]+)"', json.dumps(document)))
    equal(set(), used - set(document["components"]["schemas"]), "schemas that are used but not defined")
    for path, item in document["paths"].items():
        for method, operation in item.items():
            that(any(status.startswith("2") for status in operation["responses"]), f"{method} {path} declares no response")
            prepare(method, operation)
    server.log.with_name("openapi.json").write_text(json.dumps(document))

    amount = [f"--max-examples={EXAMPLES}"] if EXAMPLES else ["--max-examples=4", "--seed=1"]
    words = [pathlib.Path(sys.executable).with_name("schemathesis"), "run", "openapi.json", f"--url={server.url}", f"--auth=admin:{PASSWORD}",
             "--checks=not_a_server_error,content_type_conformance,response_schema_conformance", "--phases=fuzzing",
             "--suppress-health-check=all", "--no-shrink", "--request-timeout=60", *amount]
    done = subprocess.run(words, cwd=server.temporary.name, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    # Only the end of a message is shown, and the warnings would hide the failures.
    that(done.returncode == 0, done.stdout.split("= WARNINGS =")[0])
    that("panicked" not in server.log.read_text(), server.log.read_text()[-4000:])


if __name__ == "__main__":
    main(Server)
