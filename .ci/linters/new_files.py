"""Runs the linters that check only new files. `.ci/lint` starts it in the root of the repository.

  new_files.py python       checks the types of Python files outside tests
  new_files.py typescript   lints TypeScript files, also tests
  new_files.py exempt       checks that exempt.txt lists only files that exist and are old

A file is new unless exempt.txt lists it. This includes untracked files. The list is committed, because a shallow clone does not
have the commit from which it was made.
"""

import json
import os
import shutil
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

from harness import install

HERE = Path(__file__).resolve().parent
EXEMPT = HERE / "exempt.txt"
# Release 0.3. Only its files can be exempt.
LAST_EXEMPT_COMMIT = "84a04a1fa0114989ee2469388cad450e795c2ddf"
TYPESCRIPT_SUFFIXES = {".ts", ".tsx", ".mts", ".cts"}


def main() -> None:
    checks = {"python": check_python, "typescript": check_typescript, "exempt": check_exempt}
    if len(sys.argv) != 2 or sys.argv[1] not in checks:
        sys.exit(__doc__)
    try:
        passed = checks[sys.argv[1]]()
    except install.Unavailable as error:
        sys.exit(f"lint: {error}")
    sys.exit(0 if passed else 1)


def check_python() -> bool:
    files = [path for path in new_files() if is_python(path) and not is_test(path)]
    print(f"new Python files outside tests: {len(files)}", flush=True)

    # Two modules of one run of mypy cannot have the same name. Names repeat between folders, and each script is `__main__`.
    runs: dict[Path, list[Path]] = defaultdict(list)
    for path in files:
        runs[import_root(path) if path.suffix else path].append(path)

    command: list[str | Path] = [install_mypy(), "--config-file", HERE / "mypy.ini", "--cache-dir=target/mypy", "--no-error-summary"]
    passed = True
    for paths in runs.values():
        environment = os.environ | {"MYPYPATH": f"{import_root(paths[0])}:tests"}
        passed &= subprocess.run([*command, *paths], env=environment).returncode == 0
    return passed


def check_typescript() -> bool:
    files = [path for path in new_files() if path.suffix in TYPESCRIPT_SUFFIXES]
    print(f"new TypeScript files: {len(files)}", flush=True)
    if not files:
        return True

    # The linter recognizes a promise from a package only if the package is installed.
    for folder in {folder for path in files for folder in path.parents}:
        if (folder / "tsconfig.json").exists() and (folder / "package-lock.json").exists():
            install_project(folder)

    # The types of the console depend on a running server, so console/check checks them.
    typed = [path for path in files if not is_test(path) and not path.is_relative_to("console")]
    request = json.dumps({"linted": files, "typed": typed}, default=str)
    environment = os.environ | {"NODE_PATH": str(install.node_packages(HERE) / "node_modules")}
    return subprocess.run(["node", HERE / "typescript.cjs"], input=request, text=True, env=environment).returncode == 0


def check_exempt() -> bool:
    exempt = exempt_files()
    findings = {path: "does not exist" for path in exempt if not path.is_file()}

    has_commit = subprocess.run(["git", "cat-file", "-e", LAST_EXEMPT_COMMIT], stderr=subprocess.DEVNULL).returncode == 0
    if has_commit:
        old = git_paths("ls-tree", "-r", "--name-only", LAST_EXEMPT_COMMIT)
        findings |= {path: "is a new file, so it cannot be exempt" for path in exempt - old}

    for path, finding in sorted(findings.items()):
        print(f"{os.path.relpath(EXEMPT)}: {path} {finding}; remove its line")
    return not findings


def new_files() -> list[Path]:
    paths = git_paths("ls-files", "--cached", "--others", "--exclude-standard") - exempt_files()
    return sorted(path for path in paths if path.is_file())


def exempt_files() -> set[Path]:
    return {Path(line) for line in EXEMPT.read_text().splitlines() if line and not line.startswith("#")}


def git_paths(command: str, *arguments: str) -> set[Path]:
    output = subprocess.check_output(["git", command, "-z", *arguments], text=True)
    return {Path(name) for name in output.split("\0") if name}


def is_python(path: Path) -> bool:
    if path.suffix:
        return path.suffix == ".py"
    with path.open("rb") as file:
        first_line = file.readline()
    return first_line.startswith(b"#!") and b"python" in first_line


def is_test(path: Path) -> bool:
    is_in_test_folder = "tests" in path.parent.parts or path.is_relative_to("crates/test")
    return is_in_test_folder or any(path.match(name) for name in ("test_*.py", "conftest.py", "*.test.*", "*.spec.*"))


def import_root(path: Path) -> Path:
    """The folder in which Python looks for the modules that this file imports."""
    # The packages of the benchmarks have no `__init__.py`.
    if path.is_relative_to("bench"):
        return Path("bench")
    return next(folder for folder in path.parents if not (folder / "__init__.py").exists())


def install_mypy() -> Path:
    home, requirements = install.CLIENTS / "venv-mypy", HERE / "requirements.txt"

    def make() -> None:
        shutil.rmtree(home, ignore_errors=True)
        install.command(sys.executable, "-m", "venv", home)
        install.command(home / "bin/pip", "install", "--quiet", "--no-compile", "-r", requirements)

    install.once(home, [requirements], make)
    return home / "bin/mypy"


def install_project(folder: Path) -> None:
    installed = folder / "node_modules/.package-lock.json"
    if not installed.exists() or installed.stat().st_mtime < (folder / "package-lock.json").stat().st_mtime:
        install.command("npm", "ci", "--silent", "--ignore-scripts", cwd=folder)


if __name__ == "__main__":
    main()
