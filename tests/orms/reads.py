"""Each ORM runs its reads on PostgreSQL and on the captured tables, and must return the same objects."""

import json
import sys

from harness.process import run
from library import HERE, captured_library, node_project, url_of

READS_MIN = 25


def expect_same_results(*command):
    """The program gets a URL. It prints one object with the member `result` or `error` for each name of a read."""
    with captured_library() as app:
        expected, actual = (json.loads(run(*command, url)) for url in (app.upstream.url, url_of(app)))

    assert len(expected) >= READS_MIN, f"only {len(expected)} reads have run"
    expect_same_outcomes(expected, actual)


def expect_same_outcomes(expected, actual):
    useless = {name: outcome for name, outcome in expected.items() if not outcome.get("result")}
    assert not useless, f"these reads fail or find nothing in PostgreSQL: {useless}"

    different = [f"{name}\n  PostgreSQL: {outcome}\n  Daybook:    {actual[name]}" for name, outcome in expected.items() if actual[name] != outcome]
    assert not different, f"{len(different)} of {len(expected)} reads differ:\n" + "\n".join(different)
    print(f"{len(expected)} reads are equal")


def test_django():
    expect_same_results(sys.executable, "-B", HERE / "python" / "with_django.py")


def test_sqlalchemy():
    expect_same_results(sys.executable, "-B", HERE / "python" / "with_sqlalchemy.py")


def test_prisma():
    with node_project() as project:
        project.run("prisma", "generate")
        expect_same_results("node", project.directory / "with_prisma.js")


def test_drizzle():
    with node_project() as project:
        expect_same_results("node", project.directory / "with_drizzle.js")
