"""Django's search lookups and pgvector's clients create their tables in both systems, and must return the same objects."""

import json
import sys

from databases import VectorDatabase
from deployment import Deployment
from harness.process import run
from library import HERE, node_project, url_of
from reads import expect_same_outcomes


def expect_same_results(*command):
    with Deployment(VectorDatabase) as app:
        expect_same_outcomes(*(json.loads(run(*command, url)) for url in (app.upstream.url, url_of(app))))


def test_django():
    expect_same_results(sys.executable, "-B", HERE / "python" / "search_with_django.py")


def test_pgvector_for_python():
    expect_same_results(sys.executable, "-B", HERE / "python" / "with_pgvector.py")


def test_pgvector_for_node():
    with node_project() as project:
        expect_same_results("node", project.directory / "with_pgvector.js")
