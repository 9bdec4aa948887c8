"""Simulated power failures of a real server.

A killed process loses nothing that it has written, because the kernel still has it. Here, power.c records what each sync has
made durable. After a failure, the data directory is built again from only these records.
"""

import os
import pathlib
import shutil
import subprocess

from harness.process import process_tree, wait_until


class Power:
    """The power supply of a `Daybook` that is not running yet. Only syncs of paths with the text `counted_paths` can cause a failure."""

    def __init__(self, server, counted_paths):
        self.server = server
        self.records = server.data.with_name("synced")
        library = server.data.with_name("power.so")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_suffix(".c")], check=True)

        server.environment |= {"LD_PRELOAD": str(library), "POWER_RECORDS": str(self.records), "POWER_COUNTED_PATHS": counted_paths}
        server.data.mkdir(mode=0o700)
        self.begin_records()

    def fail_after(self, syncs):
        """Lets this many counted syncs complete. The power fails during the next one."""
        (self.records / "count").write_bytes(bytes(syncs))
        (self.records / "count").rename(self.records / "remaining")

    def has_failed(self):
        return (self.records / "off").exists()

    def cut(self, keeps_names):
        """Ends the server, and discards all bytes that were not synced.

        A file system may store the changes of a directory before it is asked to. With `keeps_names`, all files that were created,
        renamed or removed stay so. Otherwise, each directory returns to its last sync.
        """
        processes = process_tree(self.server.process.pid)
        self.server.kill()
        wait_until("the processes of the server have ended", lambda: not any(map(is_running, processes)))

        data = self.server.data
        for name in ("off", "remaining"):
            (self.records / name).unlink(missing_ok=True)
        if keeps_names:
            self.sync(data, *filter(pathlib.Path.is_dir, data.rglob("*")))

        shutil.rmtree(data)
        self.restore(self.root, data)
        shutil.rmtree(self.records)
        self.begin_records()

    def begin_records(self):
        """Everything that the data directory has now is durable."""
        self.records.mkdir()
        self.sync(self.server.data)
        [self.root] = self.records.glob("d*")
        self.sync(self.server.data, *self.server.data.rglob("*"))

    def sync(self, *paths):
        subprocess.run(["sync", *paths], env=self.server.environment, check=True)

    def restore(self, record, path):
        """A file or a directory that was never synced is empty."""
        record.touch(0o600)
        if record.name.startswith("f"):
            os.link(record, path)
            return

        path.mkdir(mode=0o700)
        for line in record.read_text().splitlines():
            child, name = line.split(" ", 1)
            self.restore(self.records / child, path / name)


def is_running(pid):
    try:
        return "State:\tZ" not in pathlib.Path(f"/proc/{pid}/status").read_text() or len(os.listdir(f"/proc/{pid}/task")) > 1
    except OSError:
        return False
