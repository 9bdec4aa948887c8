"""A disk of limited size."""

import atexit
import shutil
import subprocess


class Disk:
    """A tmpfs that outlasts the processes of its server.

    It is mounted in a namespace of its own, which needs no privileges. A process keeps that namespace until its input is closed,
    so the disk also disappears if the test is killed.
    """

    def __init__(self, path, mebibytes):
        self.path = path
        path.mkdir(exist_ok=True)
        script = f'mount -t tmpfs -o size={mebibytes}m tmpfs "$0" && echo mounted && exec cat'
        self.holder = subprocess.Popen(["unshare", "-rm", "sh", "-c", script, path], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        atexit.register(self.destroy)
        if not self.holder.stdout.readline():
            raise RuntimeError("cannot mount a tmpfs under `unshare -rm`")

        # These words run a program in that namespace.
        self.launcher = ["nsenter", f"--target={self.holder.pid}", "--user", "--mount", "--preserve-credentials", "--wd=."]

    def resize(self, mebibytes):
        subprocess.run([*self.launcher, "mount", "-o", f"remount,size={mebibytes}m", self.path], check=True)

    def free_bytes(self):
        return shutil.disk_usage(f"/proc/{self.holder.pid}/root{self.path.absolute()}").free

    def destroy(self):
        if self.holder.returncode is None:
            self.holder.communicate()
