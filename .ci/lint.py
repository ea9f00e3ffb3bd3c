#!/usr/bin/env python3
"""Lints the files that were added since a commit, and checks their types unless they are tests.

Older files are exempt, also after a change or a move. Where a tool checks a whole package, only its findings in new
files count. The linters are installed in BALSA_TOOLS, by default in target/tmp/tools.
"""

import argparse
import functools
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

RELEASE_0_5_0 = "57513947"
SETTINGS = Path(__file__).resolve().parent / "linters"
TOOLS = Path(os.getenv("BALSA_TOOLS") or SETTINGS / "../../target/tmp/tools").resolve() / "linters"
TEST = re.compile(r"(^|/)(tests/|test_[^/]*$|conftest\.py$)|\.test\.[cm]?js$")
# The start of a finding: `path:line:column:` or `path(line,column):`.
LOCATION = re.compile(r"(\S.*?)(:\d+:\d+|\(\d+,\d+\)): ")

# Yields the output of each tool that objects.
Linter = Callable[[list[Path]], Iterator[str]]


def git(*arguments: str) -> str:
    return subprocess.run(["git", *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout


def new_files(since: str) -> list[Path]:
    if git("rev-parse", "--is-shallow-repository").strip() == "true" and run("git", "cat-file", "-e", since).returncode:
        git("fetch", "--quiet", "--unshallow")
    names = git("diff", "-z", "--name-only", "--find-renames", "--diff-filter=A", since, "--")
    names += git("ls-files", "-z", "--others", "--exclude-standard")
    return sorted(path for path in map(Path, names.split("\0")) if path.is_file() and not path.is_symlink())


@functools.cache
def install() -> None:
    marker = TOOLS / "installed"
    wanted = "".join(path.read_text() for path in sorted(SETTINGS.iterdir()) if path.is_file())
    if marker.exists() and marker.read_text() == wanted:
        return
    print("installing the linters", file=sys.stderr)
    shutil.rmtree(TOOLS, ignore_errors=True)
    shutil.copytree(SETTINGS, TOOLS)
    for command in (
        [sys.executable, "-m", "venv", "venv"],
        ["venv/bin/pip", "install", "--quiet", "--disable-pip-version-check", "-r", "requirements.txt"],
        ["npm", "install", "--ignore-scripts", "--no-audit", "--no-fund"],
    ):
        subprocess.run(command, cwd=TOOLS, check=True, stdout=sys.stderr)
    marker.write_text(wanted)


def tool(path: str) -> Path:
    install()
    return TOOLS / path


def run(*command: str | Path, cwd: Path = Path()) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, cwd=cwd, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def check(*command: str | Path) -> Iterator[str]:
    if (done := run(*command)).returncode:
        yield done.stdout


def findings(output: str, files: list[Path], base: Path = Path()) -> Iterator[str]:
    """The lines about `files`. Paths in the output are relative to `base`."""
    wanted = {file.resolve() for file in files}
    for line in output.splitlines():
        if (location := LOCATION.match(line)) and (base / location[1]).resolve() in wanted:
            yield line


def without_tests(files: list[Path]) -> list[Path]:
    return [file for file in files if not TEST.search(str(file))]


def python(files: list[Path]) -> Iterator[str]:
    for action in ["check"], ["format", "--diff"]:
        yield from check(tool("venv/bin/ruff"), *action, "--no-cache", "--config", SETTINGS / "ruff.toml", *files)
    # New code may use older modules and third-party packages that have no types.
    options = "--strict --follow-imports=silent --ignore-missing-imports --allow-untyped-calls --no-warn-return-any"
    options += " --allow-untyped-decorators --allow-subclassing-any"
    for file in without_tests(files):  # one by one, because scripts share module names
        os.environ["MYPYPATH"] = f"{file.parent}:packaging/python/src:packaging/python-client/src"
        yield from check(tool("venv/bin/mypy"), *options.split(), "--cache-dir", os.devnull, file)


def javascript(files: list[Path]) -> Iterator[str]:
    if unnamed := [str(file) for file in files if file.suffix not in (".js", ".mjs", ".cjs")]:
        yield f"{', '.join(unnamed)}: JavaScript can be checked only in files that end in .js, .mjs or .cjs"
        return
    yield from check(tool("node_modules/.bin/eslint"), "--max-warnings=0", "-c", TOOLS / "eslint.config.mjs", *files)
    typed = without_tests(files)
    page = [file for file in typed if file.is_relative_to("src/http/page")]
    yield from javascript_types(page, TOOLS / "no-types")
    yield from javascript_types([file for file in typed if file not in page], TOOLS / "node_modules/@types")


def javascript_types(files: list[Path], global_types: Path) -> Iterator[str]:
    if not files:
        return
    options = "--noEmit --checkJs --strict --skipLibCheck --target es2023 --module preserve --moduleDetection force"
    done = run(tool("node_modules/.bin/tsc"), *options.split(), "--typeRoots", global_types, *files)
    errors = [line for line in done.stdout.splitlines() if not line.startswith(" ")]
    # After a syntax error, even in an older file, it checks no types.
    if done.returncode and not (errors and all(re.search(r"\): error TS(?!1\d{3}:)", line) for line in errors)):
        yield done.stdout
    else:  # Third-party packages are not installed.
        yield from (line for line in findings(done.stdout, files) if not re.search(r"TS2307: [^']*'[^.]", line))


def shell(files: list[Path]) -> Iterator[str]:
    yield from check(tool("venv/bin/shellcheck"), "--external-sources", "--source-path=SCRIPTDIR", "-fgcc", *files)


def go(files: list[Path]) -> Iterator[str]:
    if difference := run("gofmt", "-d", *files).stdout:
        yield difference
    for package in sorted({file.parent for file in files}):
        # Named files are checked without a module, and whatever their build tags.
        sources = [file.name for file in package.glob("*.go")]
        # With -json, it fails only if it cannot check the package.
        if (done := run("go", "vet", "-json", *sources, cwd=package)).returncode:
            yield f"{package}: {done.stdout}"
        else:
            yield from findings(run("go", "vet", *sources, cwd=package).stdout, files, package)


def clippy(command: list[str], files: list[Path], workspace: Path) -> Iterator[str]:
    done = run("cargo", *command, "--color=never", "--message-format=short", "--", "--cap-lints=warn", cwd=workspace)
    yield from [done.stdout] if done.returncode else findings(done.stdout, files, workspace)


def rust(files: list[Path]) -> Iterator[str]:
    """Covers what `cargo clippy --workspace` does not build: the simulator, and the other workspaces."""
    if any(file.is_relative_to("simulation") for file in files):
        yield from clippy(["--locked", "sim", "--cargo", "clippy"], files, Path())
    for directory in sorted({parent for file in files for parent in file.parents} - {Path()}):
        manifest = directory / "Cargo.toml"
        if manifest.exists() and "[workspace]" in manifest.read_text():
            yield from clippy(["clippy", "--all-targets", f"--target-dir={Path.cwd()}/target/lint"], files, directory)


def linter_of(file: Path) -> Linter | None:
    by_suffix: dict[str, Linter] = {".py": python, ".pyi": python, ".sh": shell, ".bash": shell, ".go": go, ".rs": rust}
    by_suffix |= dict.fromkeys([".js", ".mjs", ".cjs"], javascript)
    by_interpreter: dict[bytes, Linter] = {b"python": python, b"uv": python, b"node": javascript, b"sh": shell}
    with file.open("rb") as content:
        shebang = re.match(rb"#!.*?\b(?:ba|da)?(python|uv|node|sh)[\d.]*(\s|$)", content.readline(200))
    return by_suffix.get(file.suffix) or (by_interpreter[shebang[1]] if shebang else None)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--since", metavar="COMMIT", default=RELEASE_0_5_0, help="the default is release 0.5.0")
    since = parser.parse_args().since
    os.chdir(git("rev-parse", "--show-toplevel").strip())
    groups: dict[Linter, list[Path]] = {}
    for file in new_files(since):
        if linter := linter_of(file):
            groups.setdefault(linter, []).append(file)
    failed = False
    for linter, files in groups.items():
        objections = list(linter(files))
        result = "FAILED" if objections else "passed"
        print(*objections, f"{linter.__name__}: {result} ({len(files)} new)", sep="\n", flush=True)
        failed |= bool(objections)
    return int(failed)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"cannot lint: {error}")
