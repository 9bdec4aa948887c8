"""Runs the containers of manifests as processes, in a private network with its own /etc/hosts."""

import fcntl
import os
import re
import shlex
import shutil
import socket
import struct
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from harness import start

HERE = Path(__file__).resolve().parent
IMAGE = dict(re.findall(r"^([A-Z]+) (.*)", (HERE / "Dockerfile").read_text().replace("\\\n", ""), re.MULTILINE))
IMAGE_ENVIRONMENT = dict(pair.split("=", 1) for pair in shlex.split(IMAGE["ENV"]))
PASSWORD, SECRET = "the-password-of-admin", "the-secret-of-the-cluster"


@dataclass
class Container:
    host: str
    arguments: list
    environment: dict
    # The directory that takes the place of each mount point.
    volumes: dict
    # Commands that must succeed.
    probes: list
    address: str = "127.0.0.1"

    def local(self, text):
        if text.startswith("/"):
            mounted = (f"{directory}{text.removeprefix(mount)}" for mount, directory in self.volumes.items() if Path(text).is_relative_to(mount))
            # As in a read-only root file system, no file can be created outside the volumes.
            return next(mounted, f"/proc/not-mounted{text}")
        return text.replace("0.0.0.0", self.address).replace("localhost", self.host)

    def start(self, program, *arguments, **options):
        environment = {name: self.local(value) for name, value in (IMAGE_ENVIRONMENT | self.environment).items()}
        command = [program, *map(self.local, arguments or self.arguments)]
        options = {"stdout": subprocess.PIPE, "stderr": None} | options
        return start(command, env=environment | {"DAYBOOK_LOG_LEVEL": "error"}, text=True, **options)

    def output(self, program, *arguments):
        """Returns None if the command fails."""
        process = self.start(program, *arguments, stderr=subprocess.DEVNULL)
        output = process.communicate()[0]
        return output if process.returncode == 0 else None

    def check_has_no_ca_key(self):
        found = [path for directory in self.volumes.values() for path in Path(directory).glob("ca.key")]
        expect(f"keys of a CA in the volumes of {self.host}", found, [])

    def is_ready(self):
        return all(self.output(shutil.which(probe[0]), *probe[1:]) is not None for probe in self.probes)


def enter_private_network():
    """Executes this script again in new namespaces, and returns there."""
    if not os.environ.pop("IN_PRIVATE_NETWORK", None):
        os.execvpe("unshare", ["unshare", "-rmn", sys.executable, *sys.argv], os.environ | {"IN_PRIVATE_NETWORK": "1"})

    set_interface_flags, up = 0x8914, 1
    fcntl.ioctl(socket.socket(), set_interface_flags, struct.pack("16sH22x", b"lo", up))


def run(*command, **options):
    result = subprocess.run(command, stdout=subprocess.PIPE, text=True, **options)
    expect(f"exit code of {shlex.join(map(str, command))} with the output {result.stdout!r}", result.returncode, 0)
    return result.stdout


def expect(subject, actual, expected):
    if actual != expected:
        sys.exit(f"{sys.argv[0]}: {subject}: expected {expected!r}, got {actual!r}")
