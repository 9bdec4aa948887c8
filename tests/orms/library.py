"""The database that the tests read, and a directory in which Prisma and Drizzle can run."""

import contextlib
import os
import pathlib
import shutil
import tempfile

from deployment import ADMINISTRATOR, PASSWORD, Deployment
from harness import install
from harness.process import run

HERE = pathlib.Path(__file__).parent


@contextlib.contextmanager
def captured_library():
    with Deployment() as app:
        app.upstream.sql((HERE / "library.sql").read_text())
        app.capture()
        yield app


def url_of(app):
    return f"postgresql://{ADMINISTRATOR}:{PASSWORD}@{app.addresses['sql']}/daybook?sslmode=disable"


class NodeProject:
    def __init__(self, directory):
        self.directory = directory

    def run(self, program, *words, url=""):
        # Prisma uses its engines for WebAssembly. It would still download the native one, unless a variable names a file.
        variables = {"DATABASE_URL": url, "PRISMA_SCHEMA_ENGINE_BINARY": shutil.which("false"), "CHECKPOINT_DISABLE": "1"}
        return run(self.directory / "node_modules" / ".bin" / program, *words, cwd=self.directory, env=os.environ | variables)


@contextlib.contextmanager
def node_project():
    """A copy of the directory `orms-node` with its packages, in which the tools can write."""
    source = HERE / "orms-node"
    packages = install.node_packages(source) / "node_modules"
    with tempfile.TemporaryDirectory(prefix="daybook-orms-") as name:
        directory = pathlib.Path(shutil.copytree(source, name, dirs_exist_ok=True))
        (directory / "node_modules").symlink_to(packages)
        yield NodeProject(directory)
