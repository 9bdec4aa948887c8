"""Starts, loads and stops Daybook and the servers that it is compared with."""

import atexit
import contextlib
import json
import os
import pathlib
import pwd
import re
import shutil
import signal
import socket
import statistics
import subprocess
import time

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
BROKER = ROOT / "bench" / "kafka" / "broker"
EVENT_BYTES = 256
PROGRAM_SECONDS_MAX = 1200
RUNNING = []
# The versions of the peers, by name.
VERSIONS = {"Kafka": re.search(r"<kafka.version>(.*?)<", BROKER.with_name("pom.xml").read_text())[1]}


def run(*words, stdin=subprocess.DEVNULL, **more):
    words = [str(word) for word in words]
    ran = subprocess.run(words, stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
                         timeout=PROGRAM_SECONDS_MAX, **more)
    if ran.returncode != 0:
        raise RuntimeError(f"{' '.join(words)}: {ran.stderr.strip() or ran.stdout.strip()}")
    return ran.stdout


def start(words, **more):
    more = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL, **more}
    process = subprocess.Popen([str(word) for word in words], **more)
    RUNNING.append(process)
    return process


def end(process, how=signal.SIGTERM):
    if process.poll() is None:
        process.send_signal(how)
        try:
            process.wait(120)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
    if process in RUNNING:
        RUNNING.remove(process)


def end_all():
    for process in list(RUNNING):
        end(process)


def free_port():
    """A port that stays free for this process; see crates/test/server/src/ports.rs."""
    for port in range(20_000, 32_768):
        with socket.socket(type=socket.SOCK_DGRAM) as lock, socket.socket() as probe, contextlib.suppress(OSError):
            lock.bind(("127.0.0.1", port))
            probe.bind(("127.0.0.1", port))
            lock.detach()
            return port
    raise RuntimeError("no loopback port from 20000 to 32767 is free")


def wait_for(port, process, name):
    limit = time.monotonic() + 30
    while time.monotonic() < limit and process.poll() is None:
        with socket.socket() as probe:
            probe.settimeout(0.2)
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        time.sleep(0.05)
    raise RuntimeError(f"{name} did not start")


def drop_page_cache(options):
    if options.smoke:
        # This would slow down other programs on the machine.
        return
    run("sync")
    try:
        pathlib.Path("/proc/sys/vm/drop_caches").write_text("3")
    except OSError as error:
        print(f"  the page cache can't be dropped here ({error}): the cold results use a warm cache", flush=True)


def with_children(pid):
    """The ids of a process and of its children, such as Daybook's SQL process."""
    found = [int(pid)]
    for path in pathlib.Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            if int(path.read_text().rpartition(")")[2].split()[1]) == found[0]:
                found.append(int(path.parent.name))
    return found


def memory_mb(pid, peak=False):
    """Resident memory, with that of the children."""
    statuses = "".join(pathlib.Path(f"/proc/{each}/status").read_text() for each in with_children(pid))
    return sum(map(int, re.findall(rf"Vm{'HWM' if peak else 'RSS'}:\s+(\d+) kB", statuses))) * 1024 / 1e6


def processor_s(pid):
    """Includes the children. Reads the clock of clock_getcpuclockid(3), which is more precise than the ticks in /proc."""
    return sum(time.clock_gettime(~each << 3 | 2) for each in with_children(pid))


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
    """Runs `daybook` commands against the Kafka protocol. A subclass provides `options` and `bootstrap`."""

    # The arguments that connect and sign in, and those that make a new topic fsync every write.
    flags = durable = ()

    def command(self, *words, **more):
        return run(self.options.bin, "--bootstrap", self.bootstrap, *self.flags, *words, **more)

    def bench(self, *words):
        return json.loads(self.command("--json", "bench", *words))

    def create_topic(self, name, partitions, *words):
        self.command("topic", "create", name, "--partitions", partitions, *words)
        # Kafka's brokers may learn of a topic a moment after it was created.
        retry(lambda: self.command("topic", "describe", name))


class Daybook(Endpoint):
    name = "Daybook"

    def __init__(self, options, data, *settings, program=None):
        self.options, self.data, self.settings, self.program = options, data, settings, program or options.bin
        self.start()

    def start(self):
        words = [self.program, "serve", "--data", self.data, *(f"--{name}=127.0.0.1:0" for name in ("kafka", "http", "sql"))]
        log, begin = pathlib.Path(f"{self.data}.log"), time.monotonic()
        with log.open("ab") as errors:
            self.process = start([*words, *(f"--set={setting}" for setting in self.settings)], stdout=subprocess.PIPE, stderr=errors, text=True)
        ready = self.process.stdout.readline()
        self.start_ms = (time.monotonic() - begin) * 1000
        if not ready.startswith("daybook ready "):
            raise RuntimeError(f"Daybook did not start: {log.read_text()[-2000:]}")
        fields = dict(re.findall(r"(\w+)=(\S+)", ready))
        self.pid, self.bootstrap, self.http, self.sql = self.process.pid, fields["kafka"], fields["http"], fields["sql"]
        self.url = f"postgresql://bench@{self.sql}/daybook"

    def stop(self):
        end(self.process)

    def kill(self):
        end(self.process, signal.SIGKILL)

    def append(self, writers, seconds, *more):
        """Events per second."""
        return self.bench("events", "--event-bytes", EVENT_BYTES, "append", "--writers", writers, "--seconds", seconds,
                          "--warmup-seconds", seconds / 4, *more)["records_per_second"]


class Kafka(Endpoint):
    """One broker. It runs until `stop` or the end of the script."""

    name, durable = "Kafka", ("--config", "flush.messages=1")
    # By default, the files of a deleted topic remain for a minute, and would be written during later measurements.
    PROMPT_DELETION = ("log.segment.delete.delay.ms=200", "log.initial.task.delay.ms=1000")

    def __init__(self, options, data, *settings):
        self.options, self.data, self.settings = options, data, (*self.PROMPT_DELETION, *settings)
        run(BROKER, "install")
        atexit.register(self.stop)
        self.start()

    def start(self):
        begin = time.monotonic()
        ready = run(BROKER, "start", "--data", self.data, "--port", 0, *(word for setting in self.settings for word in ("--set", setting)))
        self.start_ms = (time.monotonic() - begin) * 1000
        self.bootstrap, self.pid = re.search(r"kafka=(\S+) pid=(\d+)", ready).groups()

    def stop(self):
        run(BROKER, "stop", "--data", self.data)


class Postgres:
    """A temporary cluster. If this script runs as root, the cluster runs as `postgres`, because PostgreSQL refuses
    root."""

    name = "PostgreSQL"
    COLUMNS = ("position bigint generated always as identity primary key, stream text not null,"
               " version int not null, id uuid not null, type text not null, data bytea not null")

    def __init__(self, data, *settings):
        found = sorted(pathlib.Path("/usr/lib/postgresql").glob("*/bin/postgres"))
        if not found:
            raise FileNotFoundError("PostgreSQL is not installed")
        self.bin, self.data, self.settings = found[-1].parent, pathlib.Path(data), settings
        self.user = "postgres" if os.geteuid() == 0 else pwd.getpwuid(os.geteuid()).pw_name
        self.as_user = {"user": self.user, "group": self.user, "extra_groups": []} if os.geteuid() == 0 else {}
        if not self.data.exists():
            self.data.mkdir(parents=True)
            if os.geteuid() == 0:
                shutil.chown(self.data, self.user)
            self.do("initdb", "-D", self.data, "-A", "trust", "-U", self.user)
        self.start()

    def start(self):
        self.port = free_port()
        words = [self.bin / "postgres", "-D", self.data, "-p", self.port]
        for setting in ("listen_addresses=127.0.0.1", f"unix_socket_directories={self.data}", "max_connections=300", *self.settings):
            words += ["-c", setting]
        self.process = start(words, stderr=open(f"{self.data}.log", "ab"), cwd="/", **self.as_user)
        wait_for(self.port, self.process, "PostgreSQL")
        VERSIONS[self.name] = retry(lambda: self.sql("show server_version")).split()[0]

    def stop(self):
        end(self.process, signal.SIGINT)

    def do(self, program, *words):
        return run(self.bin / program, *words, cwd="/", **self.as_user)

    def sql(self, text):
        return self.do("psql", "-h", "127.0.0.1", "-p", self.port, "-U", self.user, "-d", "postgres", "-qAtc", text)

    def pgbench(self, script, clients, seconds, *more):
        path = self.data / "script.sql"
        path.write_text(script)
        path.chmod(0o644)
        out = self.do("pgbench", "-h", "127.0.0.1", "-p", self.port, "-U", self.user, "-n", "-M", "prepared", "-f", path,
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


class Redis:
    name = "Redis"

    def __init__(self, data):
        if not shutil.which("redis-server") or not shutil.which("redis-benchmark"):
            raise FileNotFoundError("Redis is not installed")
        os.makedirs(data)
        self.port = free_port()
        self.process = start(["redis-server", "--port", self.port, "--bind", "127.0.0.1", "--dir", data, "--appendonly", "yes",
                              "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", 0])
        wait_for(self.port, self.process, "Redis")
        VERSIONS[self.name] = re.search(r"v=(\S+)", run("redis-server", "--version"))[1]

    def append(self, clients, seconds):
        def measure(count):
            out = run("redis-benchmark", "-h", "127.0.0.1", "-p", self.port, "-c", clients, "-n", count, "-r", 100 * clients,
                      "--csv", "XADD", "stream:__rand_int__", "*", "type", "measured", "data", "x" * EVENT_BYTES)
            return float(re.findall(r'"([\d.]+)"', out.splitlines()[-1])[0])
        # The tool takes a request count instead of a duration, so a first run estimates the count.
        rate = measure(1000 * min(clients, 8))
        return measure(max(1000, int(rate * seconds)))


class Umadb:
    name = "UmaDB"

    def __init__(self, data):
        program = os.environ.get("UMADB") or shutil.which("umadb")
        if not program:
            raise FileNotFoundError("UmaDB is not installed (cargo install umadb)")
        os.makedirs(data)
        self.port = free_port()
        self.process = start([program, "--listen", f"127.0.0.1:{self.port}", "--db-path", f"{data}/uma.db"])
        wait_for(self.port, self.process, "UmaDB")
        self.http = f"127.0.0.1:{self.port}"
