"""Data directories that are slow to fill and can be reused by later runs."""

import json
import pathlib
import shutil


class Kept:
    """A directory and a marker file that describes its content. A directory without the marker is incomplete and is
    created again."""

    def __init__(self, options, data, name):
        self.path = pathlib.Path(options.keep or data) / name
        self.note = self.path.with_suffix(".filled")

    def filled_with(self):
        return json.loads(self.note.read_text()) if self.note.exists() else {}

    def is_filled(self, streams):
        return self.filled_with().get("streams") == streams

    def clear(self):
        self.note.unlink(missing_ok=True)
        shutil.rmtree(self.path, ignore_errors=True)

    def filled(self, **with_what):
        self.note.write_text(json.dumps(with_what))

    def bytes(self, below="."):
        return sum(file.stat().st_blocks * 512 for file in (self.path / below).rglob("*") if file.is_file())
