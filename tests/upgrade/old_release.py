"""The files and the program of a release, by default 0.3. Both are made once from its commit, and kept in target/upgrade."""

import io
import shutil
import subprocess
import tarfile

from harness import ROOT, install

COMMIT = "84a04a1fa0114989ee2469388cad450e795c2ddf"
COMMIT_OF_0_2 = "f50e846039385d2ccd320abc4937b16942026d59"
HOME = ROOT / "target" / "upgrade"
# The changes of later releases are above this line of the changelog.
CHANGELOG_HEADING = "## 0.3.0 "


def files(commit=COMMIT):
    """Returns the directory with the files of the commit."""
    directory = HOME / commit[:8] / "files"
    install.once(directory, [], lambda: extract(commit, directory))
    return directory


def extract(commit, directory):
    archive = subprocess.run(["git", "-C", ROOT, "archive", commit], capture_output=True)
    if archive.returncode:
        raise install.Unavailable(f"this clone does not have commit {commit[:8]} ({archive.stderr.decode().strip()}); "
                                  "if the clone is shallow, run `git fetch --unshallow`")
    shutil.rmtree(directory, ignore_errors=True)
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as tar:
        tar.extractall(directory)

    # The examples of the commit then find the clients and servers that other suites have installed.
    install.CLIENTS.mkdir(parents=True, exist_ok=True)
    (directory / "target").mkdir()
    (directory / "target" / "clients").symlink_to(install.CLIENTS)


def build(commit):
    """Returns the path of a development build. Only the program is kept, because the other results need several gigabytes."""
    program = HOME / commit[:8] / "daybook"

    def make():
        results = program.with_name("build")
        install.command("cargo", "build", "--locked", "--package", "daybook-cli", "--target-dir", results, cwd=files(commit))
        shutil.copy(results / "debug" / "daybook", program)
        shutil.rmtree(results)

    install.once(program, [], make)
    return program
