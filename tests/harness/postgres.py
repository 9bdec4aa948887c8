"""PostgreSQL, from Debian's package or from the directory of programs that DAYBOOK_POSTGRES names."""

import os
import pathlib
import pwd
import shutil
import signal
import subprocess

from harness import install
from harness.process import run
from harness.server import Server

IS_ROOT = os.geteuid() == 0
# Most real databases have this locale, so the suites that compare Daybook with a captured database use it.
ENGLISH = "en_US.UTF-8"
SWEDISH = "sv_SE.UTF-8"


def find_programs():
    """The directory of PostgreSQL's programs, or None."""
    installed = max((path.parent for path in pathlib.Path("/usr/lib/postgresql").glob("*/bin/postgres")), default=None)
    return os.environ.get("DAYBOOK_POSTGRES") or installed


def compiled_locales():
    """A directory for LOCPATH with glibc's locales ENGLISH and SWEDISH. Few machines have them installed, so they are compiled from their definitions."""
    home, definition = install.PEERS / "locales", pathlib.Path("/usr/share/i18n/locales/iso14651_t1_common")
    if not definition.exists():
        install.need_program("locale-gen", "locales")
    if not definition.exists():
        raise install.Unavailable(f"no {definition}; install the definitions of glibc's locales")

    def make():
        home.mkdir(exist_ok=True)
        for name in (ENGLISH, SWEDISH):
            install.command("localedef", f"--inputfile={name.removesuffix('.UTF-8')}", "--charmap=UTF-8", home / name)
    install.once(home, [definition], make)
    return home


class Postgres(Server):
    """Trusts every connection. PostgreSQL refuses to run as root, so root runs it as `postgres`, who must be able to reach the directory."""

    # The arguments of subprocess.Popen that select this account.
    as_user = {"user": "postgres", "group": "postgres", "extra_groups": []} if IS_ROOT else {}

    def __init__(self, directory, *parameters, user=None, locale=None):
        """A parameter has the form NAME=VALUE. `user` is the superuser. Without `locale`, that of the environment is used."""
        super().__init__(directory)
        self.data, self.parameters, self.locale = self.directory / "data", parameters, locale
        self.user = user or self.as_user.get("user") or pwd.getpwuid(os.geteuid()).pw_name

    @classmethod
    def install(cls):
        if not find_programs():
            install.need_program("postgres", "postgresql")
        compiled_locales()

    @staticmethod
    def program(name):
        if not (programs := find_programs()):
            raise FileNotFoundError("PostgreSQL is not installed; install it, or set DAYBOOK_POSTGRES to the directory of its programs")
        return pathlib.Path(programs, name)

    def start(self):
        if not self.data.exists():
            self.initialize()

        parameters = [f"port={self.port}", "listen_addresses=127.0.0.1", "unix_socket_directories=", "max_connections=300", *self.parameters]
        # SIGQUIT ends it at once, and unlike SIGKILL releases its shared memory.
        self.spawn(self.program("postgres"), "-D", self.data, *(f"--{parameter}" for parameter in parameters),
                   is_ready=self.accepts_sessions, last_signal=signal.SIGQUIT, env=self.environment(), **self.as_user)
        return self

    def initialize(self):
        self.directory.mkdir(parents=True, exist_ok=True)
        initdb = self.program("initdb")
        if IS_ROOT:
            shutil.chown(self.directory, "postgres")
        locale = ["--encoding=UTF8", f"--locale={self.locale}"] if self.locale else []
        run(initdb, "--no-sync", "--auth=trust", f"--username={self.user}", *locale, self.data, cwd="/", env=self.environment(), **self.as_user)

    def environment(self):
        """The server gets its own copy of the locales, because its account may not be able to reach this checkout."""
        if self.locale != ENGLISH:
            return None
        copy = self.directory / "locales"
        if not copy.exists():
            shutil.copytree(compiled_locales(), copy)
        return os.environ | {"LOCPATH": str(copy)}

    def accepts_sessions(self):
        return subprocess.run([self.program("pg_isready"), "--quiet", *self.connection_flags()]).returncode == 0

    def stop(self, how=signal.SIGINT):
        """After SIGTERM, PostgreSQL would wait for its clients."""
        super().stop(how)

    def connection_flags(self):
        return ["-h", "127.0.0.1", "-p", str(self.port), "-U", self.user]

    def client(self, program, *words):
        """Runs psql, pgbench or a similar program against this server, and returns its output."""
        return run(self.program(program), *self.connection_flags(), *words, cwd="/", **self.as_user)

    def sql(self, text, database="postgres"):
        return self.client("psql", "-d", database, "-XqAtc", text)


class PostgresWithVectors(Postgres):
    """Debian 12 has no package of pgvector."""

    HOME = install.CLIENTS / "pgvector-0.8.1"

    @classmethod
    def install(cls) -> None:
        install.once(cls.HOME, [], lambda: install.create_conda_environment(cls.HOME, "postgresql=18", "pgvector=0.8.1"))

    @classmethod
    def program(cls, name: str) -> pathlib.Path:
        return cls.HOME / "bin" / name
