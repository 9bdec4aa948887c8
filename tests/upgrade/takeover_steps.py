"""The steps with which the current program takes over from the old one, and the checks that follow them.

They are steps of the model test, so a failed sequence can be replayed and shrunk. Random sequences never choose them.
"""

import hashlib
import json
import os
import re
import urllib.error

import configuration
import projects
from harness import PROGRAM, wait_until
from node import PASSWORD
from operations import backups
from steps import Failure, declare, require
from takeover_world import BUCKET

HOUR_MS = 3_600_000
# With these settings, the latest writes are only in the log.
LATE_CHECKPOINTS = {"checkpoint.interval_ms": HOUR_MS, "checkpoint.wal_bytes": "1GiB", "sql.view_checkpoint_interval_ms": HOUR_MS}
LATE_RESTORE_POINTS = {"tier.restore_point_interval_ms": HOUR_MS, "tier.restore_window_ms": HOUR_MS}
STORED_RELATIONS = "SELECT name FROM daybook.views UNION ALL SELECT name FROM daybook.tables WHERE stored"
MEMBERS = range(3)
SIGN_IN = ("--user", "admin", "--password", PASSWORD)


def takeover_step(**choices):
    return declare("takeover", 1, choices)


@takeover_step()
def delay_checkpoints(world):
    """Restarts the old program, so that the new one will have log entries to replay. Its next start has the usual settings again."""
    require(world.is_before_upgrade)
    server = world.node.running()
    world.node.stop()

    usual = server.settings
    server.settings = usual | LATE_CHECKPOINTS | (LATE_RESTORE_POINTS if world.s3 else {})
    world.node.running()
    server.settings = usual


@takeover_step()
def deploy_project(world):
    """The old program dumps its definitions, and adopts them as one project. It would refuse a view whose owner lacks a right."""
    server = world.node.running()
    require(server not in world.old_log_bytes and not world.stopped_views and not world.project)
    world.catch_up()
    folder = world.directory / "shop"
    server.run(*SIGN_IN, "dump", "--folder", folder)
    fill_in_secrets(world, folder)
    omit_replaced_views(server, folder)
    server.run(*SIGN_IN, "apply", folder)

    world.project = folder
    world.backup = None
    if changes := projects.plan(server, folder, *SIGN_IN):
        raise Failure("the old program plans changes for its own project", changes)


@takeover_step()
def take_over_after_kill(world):
    require(world.is_before_upgrade)
    world.reached["a kill without a recent checkpoint"] += not world.node.read_metrics()["checkpoints_total"]
    world.node.kill()
    install_new_program(world, world.node.server)
    world.node.running()
    world.is_before_upgrade = False


@takeover_step()
def take_over_from_backup(world):
    require(world.is_before_upgrade and world.backup)
    backup = (world.directory / "backup").rename(world.directory / "old-backup")
    remember_old_copy(world, lambda: {str(path): digest(path.read_bytes()) for path in backup.rglob("*") if path.is_file()})
    world.node.kill()

    install_new_program(world, world.node.server)
    world.node.server.run("backup", "--verify", backup)
    world.node.restore(backup)
    backups.return_to_backup(world)
    world.is_before_upgrade = False


@takeover_step()
def take_over_from_bucket(world):
    """After SIGTERM, the bucket has all writes. The new program then uploads to the same `tier.url`."""
    require(world.is_before_upgrade and world.s3)
    server = world.node.running()
    cluster_id = server.status()["cluster_id"]
    world.node.stop()
    remember_old_copy(world, lambda: {path: digest(world.s3.read_object(path)) for path in world.s3.object_sizes(f"/buckets/{BUCKET}/data/{cluster_id}")})

    install_new_program(world, server)
    arguments = [server.settings["tier.url"], f"--cluster-id={cluster_id}", "--config", configuration.write_file(server, server.settings)]
    latest = max(json.loads(server.run("restore", *arguments, "--list", "--json").stdout), key=lambda point: point["first_lsn"])
    world.reached["a log after the restore point"] += latest["last_lsn"] > latest["first_lsn"]
    world.node.restore(*arguments)
    backups.continue_after_restore(world)
    world.is_before_upgrade = False


@takeover_step(member=MEMBERS)
def stop_member(world, member):
    """Follows the guide. The clients move to another member."""
    node = world.node
    stopping = node.members[member]
    node.start_all()
    node.command("cluster", "can-stop", stopping.node, "--wait")
    node.use(node.members[member - 1])
    stopping.stop()
    node.is_electing = True


@takeover_step(member=MEMBERS)
def take_over_member(world, member):
    """The clients move to the member when it is ready."""
    starting = world.node.members[member]
    require(not starting.process and starting not in world.old_log_bytes)
    install_new_program(world, starting)
    starting.start()
    wait_until(f"/readyz of {starting}", lambda: is_ready(starting))
    world.node.use(starting)


@takeover_step(member=MEMBERS)
def lead(world, member):
    node = world.node
    leader = node.members[member]
    node.start_all()
    node.command("cluster", "lead", leader.node)
    wait_until(f"all members follow {leader}", lambda: all((each.status() or {}).get("leader") == leader.node for each in node.members))
    node.disconnect()


@takeover_step()
def upgrade_cluster(world):
    node = world.node
    require(all(member in world.old_log_bytes for member in node.members))
    node.start_all()
    node.command("cluster", "upgrade")

    def has_newest_rules(member):
        status = member.status()
        return status and {row["rules_max"] for row in status["members"]} == {status["rules"]}

    wait_until(lambda: f"the newest rules on all members: {node.server.status()}", lambda: all(map(has_newest_rules, node.members)))
    world.is_before_upgrade = False


@takeover_step()
def expect_kept_state(world):
    """Readers cannot see that a view was built again, unless its input is gone. So this reads the new program's log.

    Only writes and readers may run between the takeover and this step, because other operations can cause a new build.
    """
    server = world.node.running()
    require(server in world.old_log_bytes)
    assert os.path.samefile(f"/proc/{server.process.pid}/exe", PROGRAM), f"{server} does not run {PROGRAM}"
    relations = {name for (name,) in world.node.sql(STORED_RELATIONS)}
    log = server.log.read_bytes()[world.old_log_bytes[server]:].decode(errors="replace")

    if lines := re.findall(r".*(?:building the view again|view stalled|copying a view).*", log):
        raise Failure("a table or a view has not kept its state", "\n".join(lines))
    if missing := relations - set(re.findall(r"view resumes from its checkpoint view=(.+) lsn=", log)):
        raise Failure("a table or a view has not resumed from its checkpoint", ", ".join(sorted(missing)))


@takeover_step()
def expect_empty_plan(world):
    require(world.project)
    if changes := projects.plan(world.node.running(), world.project, *SIGN_IN):
        raise Failure("the plan of an unchanged project is not empty", changes)


@takeover_step()
def expect_unchanged_copy(world):
    require(world.old_copy)
    read_digests, before = world.old_copy
    if changed := {path for path, _ in before.items() ^ read_digests().items()}:
        raise Failure("the new program has changed the old backup or bucket", ", ".join(sorted(changed)))


def install_new_program(world, member):
    """The member must be stopped. As in the guide, the new program first checks the settings."""
    member.program = PROGRAM
    world.old_log_bytes[member] = member.log.stat().st_size
    ran = configuration.check(member, member.settings)
    if ran.returncode:
        raise Failure("the new program refuses the old settings", ran.stderr)


def fill_in_secrets(world, folder):
    """A dump has variables in place of the addresses of the source and the sinks, because these contain a password."""
    for path in folder.rglob("*.sql"):
        text = path.read_text()
        url = world.database.url("shop" if "CREATE SOURCE" in text else "target")
        path.write_text(re.sub(r"\$\{\w+\}", url, text))


def omit_replaced_views(server, folder):
    """If a view reads a column that was renamed later, its dump has another text. Release 0.3 then builds the view again instead of adopting it."""
    for change in projects.plan(server, folder, *SIGN_IN):
        if (change["action"], change["kind"]) == ("replace", "materialized view"):
            (folder / "views" / f"{change['name']}.sql").unlink()


def remember_old_copy(world, read_digests):
    digests = read_digests()
    assert digests, "the old program has stored no file"
    world.old_copy = (read_digests, digests)


def digest(data):
    return hashlib.sha256(data).hexdigest()


def is_ready(member):
    try:
        member.get("/readyz")
    except urllib.error.HTTPError:
        return False
    return True
