"""An ext4 file system on a loop device with a limited rate. It needs root, and the blkio controller of cgroup v1."""

import contextlib
import os
import pathlib

from harness import end_all, run

# The kernel writes the page cache back in the root group, so the rule must be there. It names only the loop device.
CONTROLLER = pathlib.Path("/sys/fs/cgroup/blkio")
IMAGE_BYTES = 32 << 30
SECTOR_BYTES = 512


class LimitedDisk:
    def __init__(self, path, device):
        self.path = path
        self.block = pathlib.Path("/sys/block", pathlib.Path(device).name)

    def limit(self, megabytes_per_second):
        """Limits reads and writes, each to this rate. 0 removes the limits."""
        number = (self.block / "dev").read_text().strip()
        for direction in ("read", "write"):
            (CONTROLLER / f"blkio.throttle.{direction}_bps_device").write_text(f"{number} {megabytes_per_second * 1_000_000}")

    def sync(self):
        run("sync", "--file-system", self.path)

    def written_bytes(self):
        """Includes the journal of the file system, and what was still in the page cache."""
        self.sync()
        return int((self.block / "stat").read_text().split()[6]) * SECTOR_BYTES


@contextlib.contextmanager
def mounted(path, megabytes_per_second):
    """Yields a new disk at `path`. At the end it stops all servers, and removes the disk."""
    if not os.access(CONTROLLER / "blkio.throttle.write_bps_device", os.W_OK) or ":blkio:/\n" not in pathlib.Path("/proc/self/cgroup").read_text():
        raise RuntimeError(f"a limited disk needs root, in the root group of {CONTROLLER} (cgroup v1)")

    with contextlib.ExitStack() as undo:
        image = path.with_suffix(".image")
        run("truncate", "--size", IMAGE_BYTES, image)
        undo.callback(image.unlink)
        device = run("losetup", "--find", "--show", "--direct-io=on", image).strip()
        undo.callback(run, "losetup", "--detach", device)

        run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", device)
        path.mkdir(exist_ok=True)
        run("mount", device, path)
        undo.callback(run, "umount", "--lazy", path)
        undo.callback(end_all)

        disk = LimitedDisk(path, device)
        undo.callback(disk.limit, 0)
        disk.limit(megabytes_per_second)
        yield disk
