"""Lets a test see what a server does after some days."""

import pathlib
import subprocess


def restart_after(server, days):
    """Restarts a `Daybook` with a system clock that is this many days ahead of the real one."""
    set_ahead(server, days)
    server.restart()


def set_ahead(server, days):
    """From its next start on, a `Daybook` has a system clock that is this many days ahead of the real one."""
    library = server.data.with_name("later_clock.so")
    if not library.exists():
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_suffix(".c")], check=True)

    server.environment |= {"LD_PRELOAD": str(library), "LATER_CLOCK_SECONDS": str(days * 24 * 3600)}
