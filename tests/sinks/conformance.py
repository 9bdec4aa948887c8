"""Runs scenarios. All targets take part at once, so that they share the cost of Daybook and of its faults."""

import concurrent.futures
import contextlib
import itertools
import random
import time
import traceback

import psycopg
from harness import wait_until
from harness.certificates import make_certificates
from node import Daybook
from target import Secret
from values import COLUMNS, differences


class Test:
    def __init__(self, options, directory, adapters):
        self.options, self.directory, self.daybook = options, directory, None
        self.passed, self.failed, self.numbers = 0, [], itertools.count(1)
        self.secrets = directory / "secrets"
        make_certificates(self.secrets)

        for adapter in adapters:
            (directory / adapter.name).mkdir()
        self.all_targets = [adapter(directory / adapter.name, self.secrets) for adapter in adapters]
        # The current scenario, the targets that have not failed in it, and its sinks.
        self.scenario, self.targets, self.sinks = None, [], []

    def run(self, scenarios):
        try:
            self.start(self.all_targets)
            for target in self.all_targets:
                for name in dir(target):
                    if name.startswith("check_"):
                        self.run_scenario(name.removeprefix("check_"), getattr(target, name), [target], 1)
            for name, (function, needs, members, long_only) in scenarios.items():
                if long_only and not (self.options.long or self.options.scenario):
                    continue
                self.run_scenario(name, function, [target for target in self.all_targets if not needs or getattr(target, needs)], members)
            if self.daybook:
                self.daybook.cluster.stop()
        finally:
            for target in self.all_targets:
                target.kill()

    def run_scenario(self, name, function, targets, members):
        if not (self.options.long or self.options.only):
            targets = [target for target in targets if name in (target.short_scenarios or [name])]
        if not (self.options.long or self.options.scenario and (self.options.only or len(targets) == 1)):
            targets = [target for target in targets if name not in target.long_scenarios]
        if not targets or name not in (self.options.scenario or [name]):
            return
        self.scenario, self.targets, self.sinks, begin = name, targets, [], time.monotonic()
        self.use_daybook(members)

        with self.blame(*targets):
            function(self)
        self.daybook.cluster.settle()
        for sink in self.sinks:
            self.daybook.sql(f"DROP SINK IF EXISTS {sink.name}")

        self.passed += len(self.targets)
        print(f"{name:<24}{time.monotonic() - begin:4.0f} s  passed: {' '.join(target.name for target in self.targets) or 'none'}", flush=True)

    def use_daybook(self, members):
        if self.daybook:
            if len(self.daybook.cluster.members) == members:
                return
            self.daybook.cluster.stop()

        settings = {"secrets.directory": self.secrets}
        for target in self.all_targets:
            settings |= target.settings()
        self.daybook = Daybook(self.directory / f"daybook-{next(self.numbers)}", settings, members)
        for target in self.all_targets:
            target.daybook = self.daybook

    @contextlib.contextmanager
    def blame(self, *targets):
        """After an exception these targets have failed, and the scenario continues with the others."""
        try:
            yield
        except Exception:
            failed = [f"{self.scenario} {target.name}" for target in targets if target in self.targets]
            print(f"FAILED {', '.join(failed)}\n{traceback.format_exc(limit=6)}", flush=True)
            self.failed += failed
            self.targets = [target for target in self.targets if target not in targets]

    def start(self, targets):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(lambda target: target.start(), targets))

    def each(self, action):
        """Calls `action` with each sink whose target has not failed."""
        for sink in self.sinks:
            if sink.target in self.targets:
                with self.blame(sink.target):
                    action(sink)

    def compare(self):
        self.each(Sink.compare)

    def table(self, columns=("id", "n", "note"), upserts=True, retain="1 hour"):
        return Table(self.daybook, f"{self.scenario}_{next(self.numbers)}", list(columns), upserts, retain)

    def sink(self, target, table, /, key=("id",), name=None, **options):
        """Creates a sink. `options` replace those of the target, and None removes one."""
        sink = Sink(self, target, table, list(key) if table.upserts else [], name)
        sink.create(**options)
        self.sinks.append(sink)
        return sink

    def sinks_of(self, table, key=("id",)):
        """Creates a sink for each target that has the mode of the table."""
        for target in self.targets:
            if target.upserts if table.upserts else target.appends:
                with self.blame(target):
                    self.sink(target, table, key)

    def refused(self, words, target, table, /, **options):
        """Checks that CREATE SINK fails with a message that contains `words`."""
        try:
            self.sink(target, table, **options)
        except psycopg.Error as error:
            assert words.lower() in str(error).lower(), error
        else:
            raise AssertionError(f"the sink was created with {options}")


class Table:
    """A topic, a table and a materialized view of all its rows."""

    def __init__(self, daybook, name, columns, upserts, retain):
        self.daybook, self.name, self.view, self.columns, self.upserts = daybook, name, f"{name}_view", columns, upserts
        self.versions = itertools.count(1)

        declared = ", ".join(f"{column} {COLUMNS[column][0]}" for column in columns)
        key, envelope = (", PRIMARY KEY (id)", "UPSERT") if upserts else ("", "APPEND")
        daybook.command("topic", "create", name, "--partitions", "3")
        daybook.sql(f"CREATE TABLE {name} ({declared}{key}) FROM TOPIC {name} ENVELOPE {envelope}")
        daybook.sql(f"CREATE MATERIALIZED VIEW {self.view} WITH (retain = '{retain}') AS SELECT * FROM {name}")

    def put(self, id, **row):
        self.daybook.send(self.name, id, {"id": id} | row)

    def delete(self, id):
        self.daybook.send(self.name, id, None)

    def fill(self, ids):
        for id in ids:
            self.put(id, n=next(self.versions), note=f"row {id}")
        self.daybook.flush()

    def change(self, count):
        """Queues random changes. The keys move, so that a later change does not hide a lost one."""
        for version in itertools.islice(self.versions, count):
            id = version // 4 + random.randrange(40)
            if self.upserts and random.random() < 0.3:
                self.delete(id)
            else:
                self.put(id, n=version, note=random.choice([None, f"version {version}"]))


class Sink:
    def __init__(self, test, target, table, key, name):
        self.test, self.daybook, self.target, self.table, self.key = test, test.daybook, target, table, key
        self.name = name or f"{table.name}_{target.name.replace('-', '_')}"
        # The ids of the rows that must be parked, and must not be in the target.
        self.parked_ids = set()

    def columns(self):
        return [column for column in self.table.columns if column not in self.target.unsupported]

    def create(self, **replaced):
        mode = {"mode": "upsert", "key": ", ".join(self.key)} if self.key else {"mode": "append"}
        mode |= self.target.options_of_mode(self.name, self.key)
        source = self.table.view if self.key else self.table.name
        if self.columns() != self.table.columns:
            source = f"(SELECT {', '.join(self.columns())} FROM {source})"
        self.create_from(source, mode | self.target.options(self.name) | replaced)

    def create_from(self, source, options):
        listed = []
        for option, value in options.items():
            if isinstance(value, Secret):
                path = self.test.secrets / f"{self.name}.{option}"
                path.write_text(value)
                option, value = f"{option}_file", path.name
            if value is not None:
                listed.append("{} = '{}'".format(option, str(value).replace("'", "''")))

        self.daybook.flush()
        self.daybook.sql(f"CREATE SINK {self.name} FROM {source} INTO {self.target.kind} ({', '.join(listed)})")

    def alter(self, action):
        self.daybook.sql(f"ALTER SINK {self.name} {action}")

    def status(self):
        return self.daybook.sql(f"SELECT * FROM daybook.sinks WHERE name = '{self.name}'")[0]

    def parked(self):
        return self.daybook.sql(f"SELECT * FROM daybook.parked_rows WHERE sink = '{self.name}'")

    def wait(self):
        errors = []

        def arrived():
            try:
                self.daybook.sql(f"WAIT FOR SINK {self.name} TIMEOUT 5000")
                return True
            except psycopg.OperationalError as error:
                errors.append(error)

        self.daybook.flush()
        wait_until(lambda: f"{errors[-1]}: {self.status()}", arrived)

    def differences(self):
        rows = [row for row in self.daybook.sql(f"SELECT * FROM {self.table.view}") if int(row["id"]) not in self.parked_ids]
        return differences(rows, self.target.rows(self.name, self.key), self.columns())

    def compare(self):
        """Reads the target only once, which also tests the promise of WAIT FOR SINK."""
        self.wait()
        found, parked = self.differences(), self.parked()
        assert not found and len(parked) == len(self.parked_ids), "\n".join([*found, str(self.status()), *(f"parked: {row['data'][:100]} {row['reason']}" for row in parked[:8])])

    def wait_for_repair(self):
        """Waits until the sink has noticed a loss in the target and has repaired it. Reads can fail until then."""
        def is_equal():
            with contextlib.suppress(Exception):
                return not self.differences()

        wait_until(lambda: f"{self.differences()}: {self.status()}", is_equal)

    def stop_checks(self):
        """Keeps the sink from repairing its target by itself."""
        if self.target.finds_lost_rows:
            self.alter("SET (check_interval = 'off')")

    def verify(self, *flags):
        """Whether `daybook sink verify` succeeds."""
        return self.daybook.command("sink", "verify", self.name, *flags, check=False).returncode == 0
