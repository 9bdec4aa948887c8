"""The files and the program of release 0.3. Both are made once from its commit, and kept in target/upgrade."""

import io
import shutil
import subprocess
import tarfile

from harness import ROOT, install

COMMIT = "84a04a1fa0114989ee2469388cad450e795c2ddf"
HOME = ROOT / "target" / "upgrade" / COMMIT[:8]
# The changes of later releases are above this line of the changelog.
CHANGELOG_HEADING = "## 0.3.0 "


def files():
    """Returns the directory with the files of the commit."""
    directory = HOME / "files"
    install.once(directory, [], lambda: extract(directory))
    return directory


def extract(directory):
    archive = subprocess.run(["git", "-C", ROOT, "archive", COMMIT], capture_output=True)
    if archive.returncode:
        raise install.Unavailable(f"this clone does not have commit {COMMIT[:8]}, which is release 0.3 ({archive.stderr.decode().strip()}); "
                                  "if the clone is shallow, run `git fetch --unshallow`")
    shutil.rmtree(directory, ignore_errors=True)
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as tar:
        tar.extractall(directory)

    # The examples of the commit then find the clients and servers that other suites have installed.
    install.CLIENTS.mkdir(parents=True, exist_ok=True)
    (directory / "target").mkdir()
    (directory / "target" / "clients").symlink_to(install.CLIENTS)


def build():
    """Returns the path of a development build. Only the program is kept, because the other results need several gigabytes."""
    program = HOME / "daybook"

    def make():
        results = HOME / "build"
        install.command("cargo", "build", "--locked", "--package", "daybook-cli", "--target-dir", results, cwd=files())
        shutil.copy(results / "debug" / "daybook", program)
        shutil.rmtree(results)

    install.once(program, [], make)
    return program
