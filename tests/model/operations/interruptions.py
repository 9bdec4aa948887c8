"""Kills, stops and pauses. They do not wait for the source, the views or the sinks, and so interrupt their work."""

from steps import operation, require


@operation()
def kill_server(world):
    require(world.node.server.process)
    world.node.kill()


@operation()
def stop_server(world):
    world.node.running()
    world.node.stop()


@operation()
def kill_sql_process(world):
    world.node.kill_sql_process()


@operation()
def kill_database(world):
    world.database.restart()


@operation()
def pause_source(world):
    """The source stays behind until a step waits for it."""
    require(not world.is_source_paused)
    world.node.sql("ALTER SOURCE shop PAUSE")
    world.is_source_paused = True
