"""Applies the migrations of Kiwi TCMS with Django, one for each line of input. Arguments: the URL of the database, and a directory.

It prints the name of each migration that it has applied, and an empty line after each of two stages. The first stage creates the main
tables, and the second has all other migrations.
"""

import pathlib
import sys
import urllib.parse

import django
from django.conf import settings
from django.db import connection
from django.db.migrations.executor import MigrationExecutor
from django.db.models.signals import class_prepared
from tcms.settings import common


def main():
    configure(urllib.parse.urlparse(sys.argv[1]), pathlib.Path(sys.argv[2]))
    graph = MigrationExecutor(connection).loader.graph
    for targets in ([("testruns", "0004_squashed")], graph.leaf_nodes()):
        executor = MigrationExecutor(connection, report)
        executor.migrate(targets, [(migration, False) for migration, is_backwards in executor.migration_plan(targets) if not is_backwards])
        input()
        print(flush=True)


def configure(url, directory):
    database = {"ENGINE": "django.db.backends.postgresql", "HOST": url.hostname, "PORT": url.port, "USER": url.username, "NAME": url.path[1:]}
    defaults = {name: value for name, value in vars(common).items() if name.isupper()}
    # This app has no tables, and does not start with Python 3.11.
    defaults["INSTALLED_APPS"].remove("modernrpc")
    settings.configure(**defaults | {"DATABASES": {"default": database}, "TEMP_DIR": directory})
    django.setup()
    # Kiwi TCMS adds signal receivers for each model class. Migrations create thousands of these classes, and would take minutes.
    class_prepared.receivers.clear()


def report(event, migration=None, _is_fake=False):
    if event == "apply_start":
        input()
    elif event == "apply_success":
        print(migration, flush=True)


if __name__ == "__main__":
    main()
