"""Reads the files of a data directory, for tests that search them."""

import contextlib
import errno
import json
import os
import subprocess

from harness.paths import PROGRAM


def files_with(text, directory, program=PROGRAM):
    """The relative paths of the files that contain `text`, also in compressed form."""
    search = subprocess.run([program, "log", "search", text, "--data", directory, "--json"], capture_output=True, text=True, check=False)
    assert search.stdout, search.stderr
    return [os.path.relpath(match["file"], directory) for match in json.loads(search.stdout)["matches"]]


def files_of(directory):
    for parent, _, names in os.walk(directory):
        for path in (os.path.join(parent, name) for name in names):
            with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
                yield os.path.relpath(path, directory), os.pread(file.fileno(), written_bytes(file.fileno()), 0)


def written_bytes(file):
    """The journal of each store ends in a hole of up to 64 MiB."""
    end = 0
    while True:
        try:
            end = os.lseek(file, os.lseek(file, end, os.SEEK_DATA), os.SEEK_HOLE)
        except OSError as error:
            assert error.errno == errno.ENXIO, error
            return end
