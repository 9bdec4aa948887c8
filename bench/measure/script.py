"""The command line that all benchmarks share, and running and saving their parts."""

import argparse
import atexit
import contextlib
import datetime
import importlib
import json
import os
import pathlib
import platform
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time

from harness import ROOT, end_all, install, run
from harness.paths import find_program, require_program

from measure import figures, servers

NAME = pathlib.Path(sys.argv[0]).name
FAILED = []
# Servers that continue to run between the parts.
SHARED_SERVERS = []


def main(description, parts, **sizes):
    """Runs the selected parts. Each is a function of the options and an empty directory. See `arguments` for `sizes`."""
    options = arguments(description, {name: function.__doc__ for name, function in parts.items()},
                        against=("", "", "an earlier `daybook`; both programs then run each part twice, in turns"), **sizes)
    programs = [options]
    if options.against:
        require_program(earlier := pathlib.Path(options.against).resolve())
        programs.append(argparse.Namespace(**vars(options) | {"program": earlier, "peers": False}))

    for name in options.parts:
        with part(options, name):
            for each in in_turns(1 if options.smoke else len(programs), programs):
                figures.measures_earlier = each is not options
                run_in_new_directory(parts[name], each)
    finish(options)


def run_in_new_directory(function, options):
    data = directory(options.data)
    try:
        function(options, data)
    finally:
        end_all(keep=[process for server in SHARED_SERVERS for process in server.processes])
        shutil.rmtree(data)


def arguments(description, parts, **sizes):
    """Parses the command line. `parts` maps names to help texts. Each size becomes a flag: (default, default with --smoke, help)."""
    listed = "".join(f"\n  {name:<14}{text.splitlines()[0]}" for name, text in parts.items())
    parser = argparse.ArgumentParser(description=f"{description}\nparts:{listed}", formatter_class=argparse.RawDescriptionHelpFormatter,
                                     epilog="Daybook is the program $DAYBOOK, with daybook-bench beside it. Without it, both are built with --profile measure.")
    parser.add_argument("parts", nargs="*", metavar="PART", help="default: all")
    purpose = parser.add_mutually_exclusive_group()
    purpose.add_argument("--smoke", action="store_true", help="only check that the script works; the figures are not meaningful")
    add_save(purpose)
    parser.add_argument("--peers", action=argparse.BooleanOptionalAction, help="measure the other systems too (the default without --smoke)")
    parser.add_argument("--data", default="/var/tmp", help="where the servers keep their data; this file system is measured (default: /var/tmp)")
    for name, (default, _, text) in sizes.items():
        parser.add_argument(flag(name), type=type(default), help=f"{text} (default: {default})" if default != "" else text)
    options = parser.parse_args()
    if unknown := set(options.parts) - set(parts):
        parser.error(f"{', '.join(unknown)} is not a part; choose from {', '.join(parts)}")
    options.parts = options.parts or list(parts)
    options.peers = not options.smoke if options.peers is None else options.peers
    options.flags = [] if options.peers else ["--no-peers"]
    for name, (default, smoke, _) in sizes.items():
        if (given := getattr(options, name)) is None:
            setattr(options, name, smoke if options.smoke else default)
        else:
            options.flags += [flag(name), str(given)]
    options.program = program()
    options.data = directory(options.data)
    atexit.register(shutil.rmtree, options.data)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(f"{NAME}: terminated"))
    return options


def flag(name):
    return "--" + name.replace("_", "-")


def add_save(parser):
    def commit(name):
        try:
            return run("git", "rev-parse", "--short", "--verify", f"{name}^{{commit}}", cwd=ROOT).strip()
        except RuntimeError:
            raise argparse.ArgumentTypeError(f"{name} is not a commit of this repository") from None

    parser.add_argument("--save", metavar="COMMIT", type=commit, help="record the results in bench/results and bench/README.md; the program was built from COMMIT")


def program():
    if not os.environ.get("DAYBOOK"):
        # One at a time, so that the server has the features of its own dependencies only.
        for package in ("daybook-cli", "daybook-bench"):
            subprocess.run(["cargo", "build", "--profile", "measure", "--package", package], cwd=ROOT, check=True)
    path = find_program("measure")
    require_program(path)
    return path


def directory(parent):
    os.makedirs(parent, exist_ok=True)
    path = pathlib.Path(tempfile.mkdtemp(prefix=f"bench-{NAME}-", dir=parent)).resolve()
    # PostgreSQL runs as another user.
    path.chmod(0o755)
    return path


def client(module):
    """Imports confluent-kafka or psycopg, which it installs on first use."""
    install.import_from("venv-sql")
    return importlib.import_module(module)


def in_turns(rounds, systems):
    """Yields each system once per round, in reverse order in every second round, because the speed of a machine drifts."""
    systems = list(systems)
    for number in range(rounds):
        yield from systems[::-1 if number % 2 else 1]


@contextlib.contextmanager
def part(options, name):
    """Collects figures under `name`, and saves them at the end. After a failure nothing is saved, and the script continues."""
    print(name, flush=True)
    result, begin = figures.begin(name), time.monotonic()
    try:
        yield
    except (RuntimeError, OSError, subprocess.SubprocessError) as error:
        print(f"  {name} FAILED: {error}", flush=True)
        FAILED.append(name)
    print(f"  {name} took {time.monotonic() - begin:.0f} s", flush=True)
    if options.save and name not in FAILED and any(result.values()):
        save(options, name, result)


def save(options, name, result):
    origin = {"command": " ".join([f"cargo xtask bench {NAME}", name, *options.flags]), "date": datetime.date.today().isoformat(), "commit": options.save,
              "machine": machine(options.data), "peers": [f"{peer} {version}" for peer, version in servers.VERSIONS.items() if f'"{peer}"' in json.dumps(result)]}
    text = json.dumps(origin | result, indent=1, ensure_ascii=False)
    # One line per list of samples.
    text = re.sub(r"\[\n([^]]*)]", lambda found: f"[{' '.join(found[1].split())}]", text)
    (ROOT / "bench" / "results" / f"{NAME}.{name}.json").write_text(text + "\n", "utf-8")
    subprocess.run([ROOT / "bench" / "report"])


def machine(data):
    model = re.search(r"model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text())
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    file_system = run("df", "--output=fstype", data).split()[-1]
    return f"{len(os.sched_getaffinity(0))} cores of {model[1] if model else platform.machine()}, {memory_gib:.0f} GiB, {file_system}"


def finish(options):
    """Prints the tables. The script fails if a part failed, but not if a target was missed."""
    for table in filter(None, map(figures.table, figures.RESULTS.values())):
        print(f"\n{table}")
    verdicts = [line[-1] for result in figures.RESULTS.values() for line in figures.lines(result) if line[-1]]
    met = verdicts.count("met")
    print(f"\n{NAME}: {met} met, {len(verdicts) - met} missed{' (a smoke run: the results are not meaningful)' if options.smoke else ''}")
    if FAILED:
        sys.exit(f"{NAME}: FAILED: {', '.join(FAILED)}")
