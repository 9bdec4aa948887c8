"""Backups and restores. Daybook's own tables return to the backup, and the captured tables must catch up again.

The model saves only rows. So an operation that changes anything else in Daybook discards `world.backup`.
"""

import contextlib
import shutil
from dataclasses import dataclass

import psycopg
from harness import wait_until
from steps import Failure, operation


@dataclass
class Backup:
    is_source_paused: bool
    # The steps whose changes the source may have to read again after a restore.
    unawaited: list
    # The last row of `click_events` that the backup has.
    last_click: int


@operation()
def back_up(world):
    """Updates the previous backup, if there is one."""
    wait_until("a backup", lambda: try_backup(world))
    for table in own_tables(world):
        world.in_model(f"DROP TABLE IF EXISTS saved_{table.id}")
        world.in_model(f"CREATE TABLE model.saved_{table.id} AS TABLE {table.name}")
    [(last_click,)] = world.in_model("SELECT max(number) FROM click_events")
    world.backup = Backup(world.is_source_paused, [], last_click)


@operation()
def restore(world):
    if not world.backup:
        back_up(world)
    world.node.restore(world.directory / "backup")
    return_to_backup(world)


def return_to_backup(world):
    """Gives the model the state of `world.backup`, which the server has just restored."""
    for table in own_tables(world):
        world.in_model(f"DELETE FROM {table.name}")
        world.in_model(f"INSERT INTO {table.name} TABLE saved_{table.id}")
    world.in_model("DELETE FROM click_events WHERE number > %s", [world.backup.last_click])
    world.is_source_paused = world.backup.is_source_paused
    world.unawaited += world.backup.unawaited
    continue_after_restore(world)


def continue_after_restore(world):
    world.changed.update(world.tables)
    world.snapshots.clear()

    # The restored server is another cluster, which cannot update this backup.
    shutil.rmtree(world.directory / "backup", ignore_errors=True)
    world.backup = None
    wait_until("the sink of Daybook's own tables", lambda: accept_lost_writes(world))


def accept_lost_writes(world):
    """Returns whether the sink has continued. Only this one may need an operator, because the others read captured tables."""
    if world.node.sql("SELECT 1 FROM daybook.sinks WHERE name = 'inventory_out' AND last_error LIKE 'the target has writes%'"):
        world.node.sql("ALTER SINK inventory_out RELOAD")
        wait_until("the load", lambda: has_continued(world))
    return has_continued(world)


def has_continued(world):
    with contextlib.suppress(psycopg.errors.QueryCanceled):
        world.node.sql("WAIT FOR SINK inventory_out TIMEOUT 200")
        return True
    return False


def try_backup(world):
    """If a table replaces its directory at that moment, the command asks its user to repeat it."""
    ran = world.node.running().run("backup", world.directory / "backup", status=None)
    if ran.returncode and "closed meanwhile; try again" not in ran.stderr:
        raise Failure("a backup has failed", ran.stderr)
    return ran.returncode == 0


def own_tables(world):
    return [table for table in world.tables.values() if not table.is_captured]
