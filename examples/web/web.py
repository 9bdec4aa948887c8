"""Starts the sign-in service and three members of Daybook, and checks the application in Chromium."""

import contextlib
import json
import pathlib
import secrets
import subprocess
import threading

import httpx
from checks import browser, hostile
from harness import ROOT, WAIT_SECONDS_MAX, Cluster, Member, install
from sign_in import SignIn

HERE = pathlib.Path(__file__).parent
CLIENT = ROOT / "clients" / "typescript"
PASSWORD = secrets.token_hex(16)


class Node(Member):
    """Sends its requests as the administrator."""

    @property
    def url(self):
        return f"http://{self.addresses['http']}"

    def request(self, method, path, body=None):
        response = httpx.request(method, self.url + path, json=body, auth=("admin", PASSWORD), timeout=WAIT_SECONDS_MAX, trust_env=False)
        if response.is_error:
            raise OSError(f"{path} {body}: {response.text}")
        return response.text

    def sql(self, query, *parameters):
        return json.loads(self.request("POST", "/sql", {"query": query, "parameters": parameters}))

    def variables(self):
        return super().variables() | {"DAYBOOK_USER": "admin", "DAYBOOK_PASSWORD": PASSWORD}


class Nodes(Cluster):
    member_type = Node


def run(directory, stack: contextlib.ExitStack):
    """Returns the environment variables for the administrator. The servers run until `stack` is closed."""
    compiler = install.node_packages(CLIENT) / "node_modules" / ".bin" / "tsc"
    subprocess.run([compiler, "--project", CLIENT, "--outDir", directory / "client"], check=True)
    site = stack.enter_context(SignIn([HERE / "index.html", HERE / "app.js", *directory.glob("client/*.js")]))
    threading.Thread(target=site.serve_forever, daemon=True).start()
    stack.callback(site.shutdown)

    cluster = Nodes(directory, site.daybook_settings() | {"security.admin_password": PASSWORD, "cluster.secret": secrets.token_hex(16)})
    for node in cluster.members:
        stack.callback(node.check)
        stack.callback(node.kill)
    first = cluster.members[0]
    first.run("sql", "-f", HERE / "schema.sql")

    browser.check(site, cluster)
    hostile.check(site, first)

    site.daybook_urls = [node.url for node in cluster.members]
    print(f"With --stay, open {site.origin} and sign in with any name.")
    return first.variables()
