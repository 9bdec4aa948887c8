"""Kills, stops and pauses. They do not wait for the source, the views or the sinks, and so interrupt their work."""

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
