"""Loads and measures Daybook and the servers that it is compared with. Each class starts its server."""

import contextlib
import json
import os
import pathlib
import re
import shutil
import statistics
import time

import harness
from harness import process_tree, run
from harness.paths import bench_program
from harness.process import RUN_SECONDS_MAX

EVENT_BYTES = 256
# The versions of the peers, by name.
VERSIONS = {"Kafka": re.search(r"<kafka.version>(.*?)<", (harness.kafka.SOURCE / "pom.xml").read_text())[1]}


def drop_page_cache(options):
    if options.smoke:
        # This would slow down other programs on the machine.
        return
    run("sync")
    try:
        pathlib.Path("/proc/sys/vm/drop_caches").write_text("3")
    except OSError as error:
        print(f"  the page cache can't be dropped here ({error}): the cold results use a warm cache", flush=True)


def memory_mb(pid, peak=False):
    """Resident memory, with that of the children."""
    statuses = "".join(pathlib.Path(f"/proc/{each}/status").read_text() for each in process_tree(pid))
    return sum(map(int, re.findall(rf"Vm{'HWM' if peak else 'RSS'}:\s+(\d+) kB", statuses))) * 1024 / 1e6


def processor_s(pid):
    """Includes the children."""
    return sum(map(own_processor_s, process_tree(pid)))


def own_processor_s(pid):
    """Reads the clock of clock_getcpuclockid(3), which is more precise than the ticks in /proc."""
    return time.clock_gettime(~pid << 3 | 2)


def lifetime_processor_s(pid):
    """Like `processor_s`, but also includes the children that have ended, such as the closed sessions of PostgreSQL."""
    running_s = 0
    for each in process_tree(pid):
        with contextlib.suppress(OSError):
            running_s += own_processor_s(each)

    # These are `cutime` and `cstime` of proc_pid_stat(5).
    ended_ticks = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
    return running_s + sum(map(int, ended_ticks)) / os.sysconf("SC_CLK_TCK")


def retry(action):
    """Repeats `action` until it does not raise RuntimeError, for up to 30 seconds."""
    limit = time.monotonic() + 30
    while True:
        try:
            return action()
        except RuntimeError:
            if time.monotonic() > limit:
                raise
            time.sleep(0.1)


def peer(options, system, *arguments):
    """Returns a list with the started peer, or an empty list if it is not selected or not installed."""
    try:
        return [system(*arguments)] if options.peers else []
    except FileNotFoundError as missing:
        print(f"  skipped: {missing}", flush=True)
        return []


class Endpoint:
    """Runs `daybook` and `daybook-bench` against the Kafka protocol. A subclass provides `options` and `bootstrap`."""

    # The arguments that connect and sign in, and those that make a new topic fsync every write.
    flags = durable = ()

    def command(self, *words, **more):
        return run(self.options.program, "--bootstrap", self.bootstrap, *self.flags, *words, **more)

    def bench(self, *words):
        return json.loads(run(bench_program(self.options.program), "--bootstrap", self.bootstrap, *self.flags, "--json", *words))

    def create_topic(self, name, partitions, *words):
        self.command("topic", "create", name, "--partitions", partitions, *words)
        # Kafka's brokers may learn of a topic a moment after it was created.
        retry(lambda: self.command("topic", "describe", name))


class Daybook(harness.Daybook, Endpoint):
    name = "Daybook"

    def __init__(self, options, data, *settings, program=None):
        """A setting has the form KEY=VALUE."""
        super().__init__(data, (setting.split("=", 1) for setting in settings), program or options.program)
        self.options = options
        self.bootstrap, self.http, self.sql = (self.addresses[name] for name in ("kafka", "http", "sql"))
        self.url = f"postgresql://bench@{self.sql}/daybook"
        self.start()

    def start(self):
        begin = time.monotonic()
        super().start(RUN_SECONDS_MAX)
        self.start_ms, self.pid = (time.monotonic() - begin) * 1000, self.process.pid

    def append(self, writers, seconds, *more):
        """Events per second."""
        return self.bench("events", "--event-bytes", EVENT_BYTES, "append", "--writers", writers, "--seconds", seconds,
                          "--warmup-seconds", seconds / 4, *more)["records_per_second"]


class Kafka(harness.Kafka, Endpoint):
    name, durable = "Kafka", ("--config", "flush.messages=1")
    # By default, the files of a deleted topic remain for a minute, and would be written during later measurements.
    PROMPT_DELETION = {"log.segment.delete.delay.ms": 200, "log.initial.task.delay.ms": 1000}

    def __init__(self, options, data, properties=()):
        super().__init__(data, self.PROMPT_DELETION | dict(properties))
        self.options, self.data, self.bootstrap = options, self.directory, self.address
        self.start()

    def start(self):
        begin = time.monotonic()
        super().start()
        self.start_ms, self.pid = (time.monotonic() - begin) * 1000, self.processes[0].pid


class Postgres(harness.Postgres):
    name = "PostgreSQL"
    COLUMNS = ("position bigint generated always as identity primary key, stream text not null,"
               " version int not null, id uuid not null, type text not null, data bytea not null")

    def __init__(self, directory, *parameters, **more):
        super().__init__(directory, *parameters, **more)
        self.start()
        VERSIONS[self.name] = self.sql("show server_version").split()[0]

    def pgbench(self, script, clients, seconds, *more):
        path = self.data / "script.sql"
        path.write_text(script)
        path.chmod(0o644)
        out = self.client("pgbench", "-n", "-M", "prepared", "-f", path,
                          "-c", clients, "-j", min(clients, 2), "-T", max(1, int(seconds)), "-D", "v=0", "-D", f"run={time.time_ns()}", *more, "postgres")
        return float(re.search(r"tps = ([\d.]+)", out).group(1))

    def latencies_ms(self, script, seconds):
        """Median and 99th percentile of one client."""
        for old in self.data.glob("latencies.*"):
            old.unlink()
        self.pgbench(script, 1, seconds, "-l", f"--log-prefix={self.data}/latencies")
        lines = next(self.data.glob("latencies.*")).read_text().splitlines()
        cuts = statistics.quantiles([int(line.split()[2]) / 1000 for line in lines], n=100)
        return cuts[49], cuts[98]

    def append(self, clients, seconds):
        data = "\\x" + "ab" * EVENT_BYTES
        script = (f"insert into events (stream, version, id, type, data) values ('bench-' || :run || '-' || :client_id, :v,"
                  f" gen_random_uuid(), 'measured', '{data}');\n\\set v :v + 1\n")
        return self.pgbench(script, clients, seconds)


class Redis(harness.Server):
    name = "Redis"

    def __init__(self, data):
        if not shutil.which("redis-server") or not shutil.which("redis-benchmark"):
            raise FileNotFoundError("Redis is not installed")
        super().__init__(data)
        self.spawn("redis-server", "--port", self.port, "--bind", "127.0.0.1", "--dir", data, "--appendonly", "yes",
                   "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", 0)
        VERSIONS[self.name] = re.search(r"v=(\S+)", run("redis-server", "--version"))[1]

    def append(self, clients, seconds):
        def measure(count):
            out = run("redis-benchmark", "-h", "127.0.0.1", "-p", self.port, "-c", clients, "-n", count, "-r", 100 * clients,
                      "--csv", "XADD", "stream:__rand_int__", "*", "type", "measured", "data", "x" * EVENT_BYTES)
            return float(re.findall(r'"([\d.]+)"', out.splitlines()[-1])[0])
        # The tool takes a request count instead of a duration, so a first run estimates the count.
        rate = measure(1000 * min(clients, 8))
        return measure(max(1000, int(rate * seconds)))


class Umadb(harness.Server):
    name = "UmaDB"

    def __init__(self, data):
        program = shutil.which(os.environ.get("UMADB") or "umadb")
        if not program:
            raise FileNotFoundError("UmaDB is not installed (cargo install umadb)")
        super().__init__(data)
        self.http = f"127.0.0.1:{self.port}"
        self.spawn(os.path.abspath(program), "--listen", self.http, "--db-path", f"{data}/uma.db")
