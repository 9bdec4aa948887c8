"""Reads the files of a data directory, for tests that search them."""

import contextlib
import errno
import os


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
