"""Kills, stops and pauses. They do not wait for the source, the views or the sinks, and so interrupt their work."""

import random
import signal

import statements
from harness import process_tree, send_signal
from node import SETTINGS
from schema import KEYS
from steps import operation, require


@operation()
def kill_server(world):
    """In a cluster, this kills the leader."""
    require(world.node.server.process)
    world.node.kill_leader()


@operation()
def stop_server(world):
    world.node.running()
    world.node.stop()


@operation()
def kill_sql_process(world):
    world.node.kill_sql_process()


@operation(weight=0)
def outrun_sql_process(world):
    """Produces more than a table processes step by step. Other writes do that only by chance, so each run has this once."""
    stock = world.tables["stock"]
    world.in_daybook("SELECT count(*) FROM {stock}")
    _, *children = process_tree(world.node.running().process.pid)

    send_signal(children, signal.SIGSTOP)
    try:
        for seed in range(SETTINGS["sql.view_steps_behind_max"] + 3):
            world.write(stock, [statements.insert(random.Random(seed), stock, KEYS[:3])])
    finally:
        send_signal(children, signal.SIGCONT)


@operation()
def kill_database(world):
    world.database.restart()
    if world.mysql:
        world.mysql.restart()


@operation()
def pause_source(world):
    """The source stays behind until a step waits for it."""
    require(not world.is_source_paused)
    world.node.sql("ALTER SOURCE shop PAUSE")
    world.is_source_paused = True


@operation(weight=5, member=range(3))
def use_member(world, member):
    """The following steps read and write on this member."""
    require(len(world.node.members) > 1)
    world.node.use(world.node.members[member])
