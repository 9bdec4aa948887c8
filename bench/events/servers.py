"""Starts, loads and stops Daybook and the servers that it is compared with."""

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
EVENT_BYTES = 256
PROGRAM_SECONDS_MAX = 1200
RUNNING = []


def run(*words, **more):
    words = [str(word) for word in words]
    ran = subprocess.run(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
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
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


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


def peer(options, name, make, measure):
    """Measures a peer if it is selected and installed."""
    if not options.peers:
        return
    try:
        server = make()
    except FileNotFoundError as missing:
        print(f"  {name}: skipped, {missing}", flush=True)
        return
    try:
        measure(server)
    finally:
        server.stop()


class Daybook:
    def __init__(self, options, data):
        self.options, self.data = options, data
        self.start()

    def start(self):
        words = [self.options.bin, "serve", "--data", self.data, "--kafka", "127.0.0.1:0", "--http", "127.0.0.1:0"]
        if self.knows("--sql", "serve"):
            words += ["--sql", "127.0.0.1:0"]
        begin = time.monotonic()
        self.process = start(words, stdout=subprocess.PIPE, text=True)
        ready = self.process.stdout.readline()
        self.start_ms = (time.monotonic() - begin) * 1000
        if not ready.startswith("daybook ready "):
            raise RuntimeError(f"Daybook did not start on {self.data}")
        fields = dict(word.split("=", 1) for word in ready.split() if "=" in word)
        self.kafka, self.http, self.sql = fields["kafka"], fields["http"], fields.get("sql")

    def knows(self, flag, *command):
        """Older programs can be measured too."""
        return flag in run(self.options.bin, *command, "--help")

    def stop(self):
        end(self.process)

    def kill(self):
        end(self.process, signal.SIGKILL)

    def memory(self):
        """Current and peak resident memory, in MB."""
        status = pathlib.Path(f"/proc/{self.process.pid}/status").read_text()
        return [int(re.search(rf"{name}:\s+(\d+) kB", status).group(1)) * 1024 / 1e6 for name in ("VmRSS", "VmHWM")]

    def bench(self, *words):
        words = [self.options.bin, "--bootstrap", self.kafka, "--json", "bench", "events", "--pid", self.process.pid, *words]
        return json.loads(run(*words))

    def append(self, writers, events=1, connections=None):
        span = ["--seconds", self.options.seconds, "--warmup-seconds", self.options.warmup]
        shared = [] if connections is None else ["--connections", connections]
        return self.bench("--event-bytes", EVENT_BYTES, "append", "--writers", writers, "--events", events, *shared, *span)


class Postgres:
    """A temporary cluster. If this script runs as root, the cluster runs as `postgres`, because PostgreSQL refuses
    root."""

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
        limit = time.monotonic() + 30
        while True:
            try:
                return self.sql("select 1")
            except RuntimeError:
                if time.monotonic() > limit:
                    raise
                time.sleep(0.1)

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
                      "-c", clients, "-j", min(clients, 2), "-T", seconds, "-D", "v=0", "-D", f"run={time.time_ns()}", *more, "postgres")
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
        return self.pgbench(script, clients, max(1, int(seconds)))


class Redis:
    def __init__(self, data):
        if not shutil.which("redis-server") or not shutil.which("redis-benchmark"):
            raise FileNotFoundError("Redis is not installed")
        os.makedirs(data)
        self.port = free_port()
        self.process = start(["redis-server", "--port", self.port, "--bind", "127.0.0.1", "--dir", data, "--appendonly", "yes",
                              "--appendfsync", "always", "--save", ""])
        wait_for(self.port, self.process, "Redis")

    def append(self, clients, seconds):
        def measure(count):
            out = run("redis-benchmark", "-h", "127.0.0.1", "-p", self.port, "-c", clients, "-n", count, "-r", 100 * clients,
                      "--csv", "XADD", "stream:__rand_int__", "*", "type", "measured", "data", "x" * EVENT_BYTES)
            return float(re.findall(r'"([\d.]+)"', out.splitlines()[-1])[0])
        # The tool takes a request count instead of a duration, so a first run estimates the count.
        rate = measure(1000 * min(clients, 8))
        return measure(max(1000, int(rate * seconds)))

    def stop(self):
        end(self.process)


class Umadb:
    def __init__(self, data):
        program = os.environ.get("UMADB") or shutil.which("umadb")
        if not program:
            raise FileNotFoundError("UmaDB is not installed (cargo install umadb)")
        os.makedirs(data)
        self.port = free_port()
        self.process = start([program, "--listen", f"127.0.0.1:{self.port}", "--db-path", f"{data}/uma.db"])
        wait_for(self.port, self.process, "UmaDB")
        self.http = f"127.0.0.1:{self.port}"

    def stop(self):
        end(self.process)


class UmadbLoad:
    """A client of UmaDB's protocol, which both UmaDB and Daybook support."""

    def __init__(self):
        self.program = pathlib.Path(os.environ.get("UMADB_LOAD", ROOT / "target" / "umadb-load" / "release" / "umadb-load"))
        if not self.program.exists():
            raise FileNotFoundError(f"its client {self.program} is not built (bench/README.md says how)")

    def append(self, options, server, writers, connections):
        words = [f"http://{server.http}", "--writers", writers, "--connections", connections, "--event-bytes", EVENT_BYTES,
                 "--seconds", options.seconds, "--warmup-seconds", options.warmup]
        return json.loads(run(self.program, *words))
