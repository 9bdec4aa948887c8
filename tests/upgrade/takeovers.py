"""The four sequences in which the old program runs the model test, the current one takes over, and the test continues.

A sequence has random steps and scripted ones. A random step is skipped if it does not apply, but a skipped scripted step fails the run.
"""

import argparse
import pathlib
import random
import shutil
import tempfile

import takeover_steps  # noqa: F401 (declares the steps)
from generate import episodes
from runner import Runner
from schema import TABLES
from steps import ACTIONS, Step, actions
from takeover_world import TakeoverWorld

# A backup and its restore could be the work of different programs, and an old member cannot join a cluster that the new program has restored.
NOT_IN_MIXED_CLUSTER = ("back_up", "restore")
# What a takeover must have counted in `world.reached`. Without it, the new program would have had no log to replay.
OBSERVATIONS = {"kill": ["a kill without a recent checkpoint"], "bucket": ["a log after the restore point"]}


def after_kill(script):
    yield from script.old_history()
    yield from script.steps("delay_checkpoints", "deploy_project")
    yield from script.writes()
    yield from script.steps("take_over_after_kill")
    yield from script.checks()
    yield from script.new_history()


def from_backup(script):
    yield from script.old_history()
    yield from script.steps("deploy_project")
    yield from script.writes()
    yield from script.steps("back_up")
    yield from script.writes()
    yield from script.steps("take_over_from_backup")
    yield from script.checks()
    yield from script.new_history()
    yield from script.steps("expect_unchanged_copy")


def from_bucket(script):
    yield from script.old_history()
    yield from script.steps("delay_checkpoints", "deploy_project")
    yield from script.writes()
    yield from script.steps("take_over_from_bucket")
    yield from script.checks()
    yield from script.new_history()
    yield from script.steps("expect_unchanged_copy")


def member_by_member(script):
    yield from script.old_history()
    yield from replace_member(script, 0)
    yield from mixed_steps(script, leader=0, clients=1)
    yield from replace_member(script, 1)
    yield from mixed_steps(script, leader=2, clients=0)
    # Random steps change definitions, so only the last member can deploy a project that stays unchanged.
    yield from script.steps("use_member member=2", "grant_to_owner", "views", "deploy_project")
    yield from replace_member(script, 2)
    yield from script.steps("expect_empty_plan")

    yield from script.steps("upgrade_cluster")
    yield from script.writes()
    yield from script.checks()
    yield from script.new_history()


def replace_member(script, member):
    """The member misses some writes, and gets them with the new program."""
    yield from script.steps(f"use_member member={member}", "grant_to_owner", "views", f"stop_member member={member}")
    yield from script.writes()
    yield from script.steps(f"take_over_member member={member}")
    yield from script.readers()
    yield from script.steps("expect_kept_state")


def mixed_steps(script, leader, clients):
    """The clients begin on a member that has another program than the leader."""
    yield from script.steps(f"lead member={leader}", f"use_member member={clients}")
    yield from script.writes()
    yield from script.random_steps(script.options.steps // 2, omitted=NOT_IN_MIXED_CLUSTER)
    yield from script.readers()


SEQUENCES = {"kill": after_kill, "backup": from_backup, "bucket": from_bucket, "cluster": member_by_member}


def run(name, options):
    options = argparse.Namespace(**vars(options), takeover=name, database="postgres", members=3 if name == "cluster" else 1, has_bucket=name == "bucket")
    directory = pathlib.Path(tempfile.mkdtemp(prefix="daybook-upgrade-"))
    # PostgreSQL can run as another user.
    directory.chmod(0o755)
    print(f"takeover.{name}: {'replay' if options.replay else f'seed {options.seed}'}; data and logs are in {directory}")

    assert TakeoverRunner(options, directory).run(), f"takeover.{name} has failed"
    shutil.rmtree(directory)


class TakeoverRunner(Runner):
    world_type = TakeoverWorld

    def generate(self):
        self.script = Script(self.options, self.performed)
        return SEQUENCES[self.options.takeover](self.script)

    def has_tested_enough(self, world):
        missing = [str(step) for step in self.script.skipped]
        missing += [name for name in OBSERVATIONS.get(self.options.takeover, ()) if not world.reached[name]]
        if missing:
            print(f"upgrade: never reached: {', '.join(missing)}")
        return not missing

    def replay_command(self):
        return f"cargo xtask suite upgrade takeover.{self.options.takeover} --from {self.options.old_program}"


class Script:
    """Makes the parts of a sequence. `performed` is the runner's list, which has a step after its `yield` unless it was skipped."""

    def __init__(self, options, performed):
        self.options = options
        self.performed = performed
        self.rng = random.Random(f"{options.seed} {options.takeover}")
        self.episodes = episodes(random.Random(self.rng.random()))
        # The scripted steps that did not apply.
        self.skipped = []

    def old_history(self):
        """At its end, the view `visits` has lost input. A new build would give it other rows, or stall it."""
        yield from self.random_steps(self.options.steps)
        yield from self.writes()
        yield from self.steps("grant_to_owner", "expire_clicks", "compact table=stock key=1 seed=1")
        yield from self.readers()

    def checks(self):
        yield from self.readers()
        yield from self.steps("expect_kept_state", "expect_empty_plan")

    def new_history(self):
        yield from self.writes()
        yield from self.random_steps(self.options.steps)
        yield from self.readers()

    def random_steps(self, count, omitted=()):
        end = len(self.performed) + count
        while len(self.performed) < end:
            step = next(self.episodes)
            if step.name == "replace_view":
                # The project of `deploy_project` has the views, and two projects cannot declare the same one.
                step = Step(step.name, step.arguments | {"by": "statement"})
            if step.name not in omitted:
                yield step

    def writes(self):
        for table in TABLES:
            yield from self.required(ACTIONS["write"].random_step(self.rng, table))

    def readers(self):
        """A reader of a newer feature is skipped before the upgrade."""
        for reader in actions("reader"):
            yield reader.random_step(self.rng)

    def steps(self, *lines):
        for line in lines:
            yield from self.required(Step.parse(line))

    def required(self, step):
        count = len(self.performed)
        yield step
        if len(self.performed) == count:
            self.skipped.append(step)
