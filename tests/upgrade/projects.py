"""Checks that `daybook plan` shows no change for a project that the old program has deployed."""

import json
import pathlib
import shutil
import tempfile

from harness import PROGRAM, Daybook

PROJECT = pathlib.Path(__file__).with_name("project")


def written_by_user(options):
    """The takeovers deploy a dump, whose text comes from the server. This project has the text that a user writes."""
    directory = pathlib.Path(tempfile.mkdtemp(prefix="daybook-upgrade-"))
    print(f"data and logs are in {directory}")
    server = Daybook(directory / "data", program=options.old_program).start()
    server.run("apply", PROJECT)
    assert not (changes := plan(server, PROJECT)), f"the old program plans {changes}"
    server.stop()

    server.program = PROGRAM
    server.start()
    assert not (changes := plan(server, PROJECT)), f"the new program plans {changes}"

    # A plan that is always empty would pass too.
    changed = shutil.copytree(PROJECT, directory / "changed")
    file = changed / "library.sql"
    file.write_text(file.read_text().replace("INTERVAL '1' DAY", "INTERVAL '2' DAY"))
    changes = [(change["action"], change["name"]) for change in plan(server, changed)]
    assert changes == [("replace", "reports.recent_loans")], changes
    server.run("apply", changed)
    assert not (changes := plan(server, changed)), f"after `apply`, the new program plans {changes}"

    server.stop()
    server.check()
    shutil.rmtree(directory)


def plan(server, folder, *flags):
    return json.loads(server.run(*flags, "plan", folder, "--json").stdout)
