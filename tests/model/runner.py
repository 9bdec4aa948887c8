"""Runs a sequence on new servers, and reports its result."""

import collections
import contextlib
import shutil
import time
import traceback

import mechanisms
import operations  # noqa: F401 (declares the operations)
import readers  # noqa: F401 (declares the readers)
import self_check
import shop
from generate import generate
from known_faults import FAULTS
from shrink import Shrinker
from steps import Failure, Skip, Step
from world import World

PROGRESS_STEPS = 500
SLOWEST_SHOWN = 5


class Runner:
    """tests/upgrade replaces `world_type`, `generate`, `has_tested_enough` and `replay_command`."""

    world_type = World

    def __init__(self, options, directory):
        self.options = options
        self.directory = directory
        self.performed = []
        self.skipped = collections.Counter()
        # The time of each action since the last line of progress.
        self.seconds = collections.Counter()

    def run(self):
        """Returns whether the test has passed."""
        if self.options.replay:
            steps = [Step.parse(line) for line in self.options.replay if line.strip() and not line.startswith("#")]
        else:
            steps = self.generate()

        with self.new_world("run") as world:
            error = self.perform_all(world, steps)
            if not error:
                return self.finish(world)
        self.report(error)
        return False

    def generate(self):
        return generate(self.options.seed, lambda: len(self.performed) >= self.options.steps)

    @contextlib.contextmanager
    def new_world(self, name):
        directory = self.directory / name
        shutil.rmtree(directory, ignore_errors=True)
        avoided = [fault for fault in FAULTS.values() if fault.__name__ not in self.options.enable]
        with contextlib.closing(self.world_type(directory, self.options, avoided)) as world:
            shop.create(world)
            yield world

    def perform_all(self, world, steps):
        """Returns the first error, or None."""
        for number, step in enumerate(steps, 1):
            if number % PROGRESS_STEPS == 0:
                self.show_progress()
            started = time.monotonic()
            self.performed.append(step)
            try:
                world.perform(step)
            except Skip as reason:
                self.performed.pop()
                self.skipped[str(reason)] += 1
                continue
            except Exception as error:
                print(f"step {number} failed: {step}")
                return error
            self.seconds[step.name] += time.monotonic() - started
            if self.options.verbose:
                print(f"{number:6} {time.monotonic() - started:5.2f} s  {step}")
        return None

    def show_progress(self):
        """The lines of a long run show which actions become slower."""
        slowest = ", ".join(f"{name} {seconds:.0f} s" for name, seconds in self.seconds.most_common(SLOWEST_SHOWN))
        print(f"{len(self.performed)} steps; the latest took {self.seconds.total():.0f} s: {slowest}")
        self.seconds.clear()

    def finish(self, world):
        self.show_progress()
        for reason, count in self.skipped.most_common():
            print(f"skipped {count}: {reason}")
        if not self.options.replay and not self.has_tested_enough(world):
            return False
        print(f"model: {len(self.performed)} steps passed")
        return True

    def has_tested_enough(self, world):
        counts = mechanisms.count(world, self.options.steps)
        if self.options.verbose:
            print(*(f"{count:8.0f} {name}" for name, count in counts.items()), sep="\n")
        if missing := [name for name, count in counts.items() if not count]:
            print(f"model: never reached: {', '.join(missing)}; use more steps")
            return False
        self_check.run(world)
        return True

    def report(self, error):
        print(error if isinstance(error, Failure) else "".join(traceback.format_exception(error)))
        self.save("all.steps", self.performed)

        shrinker = Shrinker(self.performed, lambda steps: self.fails_with(error, steps), self.options.shrink_seconds)
        steps = shrinker.shrink()
        path = self.save("shrunk.steps", steps)
        flags = "".join(f" --enable {name}" for name in self.options.enable)
        print(f"model: these {len(steps)} steps fail:", *steps, sep="\n  ")
        print(f"repeat them with: {self.replay_command()}{flags} --replay {path}")

    def replay_command(self):
        return f"cargo xtask suite model --database {self.options.database} --members {self.options.members}"

    def fails_with(self, original, steps):
        with self.new_world("shrinking") as world:
            try:
                for step in steps:
                    with contextlib.suppress(Skip):
                        world.perform(step)
            except Exception as error:
                return identity(error) == identity(original)
        return False

    def save(self, name, steps):
        path = self.directory / name
        path.write_text("".join(f"{step}\n" for step in steps))
        return path


def identity(error):
    """What two errors have in common if they probably show the same fault. The clients have a type for each SQLSTATE."""
    return error.summary if isinstance(error, Failure) else type(error)
