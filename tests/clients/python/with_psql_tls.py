"""psql with TLS and sign-in."""

import subprocess

from scenario import PATIENCE_S, equal, main, scenario, that
from sql_users import Users


def psql(store, command, **changes):
    words = ["psql", "-XAtw", "-v", "VERBOSITY=verbose", store.connection(**changes), "-c", command]
    return subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=PATIENCE_S).stdout


@scenario
def sign_in(store):
    for changes, expected in store.sign_ins():
        output = psql(store, "SELECT 'as ' || current_user", **changes)
        that(expected in output, f"{changes}: want {expected}, got {output}")


@scenario
def privileges(store):
    view = store.granted_view()
    equal("7\n", psql(store, f"SELECT * FROM {view}"), "the view")
    equal([view], [line.split("|")[1] for line in psql(store, "\\d").splitlines()], "listed relations")
    that("total|" in psql(store, f"\\d {view}"), "the columns of the view")
    for command in [f"SELECT * FROM {store.name}", f"\\copy {store.name} to stdout", f"GRANT SELECT ON {store.name} TO PUBLIC"]:
        that("42501" in psql(store, command), f"{command} is denied")


main(Users)
