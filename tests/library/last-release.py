#!/usr/bin/env python3
"""Checks that the Rust programs in a release's examples and manual compile with this library.

    tests/library/last-release.py COMMIT

The sources come from git. They are only type-checked, against the crates that `cargo test` has built.
Names that the manual mentions in prose, such as `Job::renew`, must exist.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# The crates that the programs import, each with the name of its library in this workspace.
CRATES = {
    "balsa": "balsa",
    "bytes": "bytes",
    "rusqlite": "rusqlite",
    "serde": "serde",
    "serde_json": "serde_json",
    "tokio": "madsim_tokio",
}
# These pages are for contributors, and name internal items.
INTERNAL_PAGES = {"architecture.md", "formats.md", "simulation.md", "testing.md"}
# A block without a function consists of statements, which expect these names.
FRAGMENT = """
use balsa::client::{Client, GroupPosition, Outgoing};
use std::{error::Error, time::Duration};

async fn process(_: Option<&[u8]>) -> Result<(), ()> { Ok(()) }

async fn fragment(client: Client, debit: Outgoing<'_>, credit: Outgoing<'_>, positions: Vec<GroupPosition>)
    -> Result<(), Box<dyn Error>> {
    STATEMENTS
    Ok(())
}
"""


def extract(commit: str, folder: Path) -> None:
    def git(*arguments: str) -> bytes:
        return subprocess.run(["git", *arguments], cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout

    is_present = subprocess.run(["git", "cat-file", "-e", commit], cwd=ROOT, stderr=subprocess.DEVNULL).returncode == 0
    if not is_present and git("rev-parse", "--is-shallow-repository").strip() == b"true":
        git("fetch", "--quiet", "--unshallow")
    archive = git("archive", commit, "README.md", "docs", "examples")
    subprocess.run(["tar", "--extract", "--directory", folder], input=archive, check=True)


def build_library() -> list[str]:
    """Returns the compiler's options for using the library and the other crates."""
    # With an example, Cargo chooses the same features as for the tests, and so builds next to nothing.
    command = "cargo build --locked --quiet --example produce_and_read --features simulation"
    output = subprocess.run(
        [*command.split(), "--message-format=json-render-diagnostics"], cwd=ROOT, check=True, stdout=subprocess.PIPE
    ).stdout
    artifacts = [message for message in map(json.loads, output.splitlines()) if "filenames" in message]
    # Build scripts and macros have their own copies of some crates, with fewer features.
    artifacts.sort(key=lambda artifact: len(artifact["features"]))
    libraries = {
        artifact["target"]["name"]: Path(file)
        for artifact in artifacts
        for file in artifact["filenames"]
        if file.endswith(".rlib")
    }
    options = ["--edition=2021", f"-Ldependency={libraries['serde'].parent}"]
    return options + [f"--extern={name}={libraries[library]}" for name, library in CRATES.items()]


def read_manual(release: Path) -> dict[str, str]:
    pages = [release / "README.md", *release.glob("docs/*.md"), *release.glob("docs/reference/*.md")]
    pages = sorted(page for page in pages if page.name not in INTERNAL_PAGES)
    return {str(page.relative_to(release)): page.read_text() for page in pages}


def programs_of(page: str) -> list[str]:
    """The Rust blocks of a page, joined. A comment such as `// src/main.rs` begins another program."""
    code = "".join(re.findall(r"^```rust\n(.*?)^```", page, re.MULTILINE | re.DOTALL))
    files = [file for file in re.split(r"^(?=// \S+\.rs$)", code, flags=re.MULTILINE) if file]
    return [file if "fn " in file else FRAGMENT.replace("STATEMENTS", file) for file in files]


def crate_of_names(pages: list[str]) -> str:
    """A crate that mentions each path in the pages. A method cannot be imported, but rustdoc can link to it."""
    text = "".join(pages)
    members = sorted(set(re.findall(r"`([A-Z]\w+(?:::\w+)+)`", text)))
    paths = sorted(set(re.findall(r"`(balsa(?:::\w+)+)`", text)))
    if not members or not paths:
        sys.exit("found no names in the manual")
    links = "".join(f"//! [`{member}`]\n" for member in members)
    imports = "".join(f"use {path} as _;\n" for path in paths)
    return links + imports + "use balsa::{client::{views::*, *}, machine::*};\n"


def check(release: Path, options: list[str]) -> bool:
    environment = os.environ | {"CARGO_BIN_EXE_ledger": "ledger"}

    def compiles(tool: str, source: Path, *more: str) -> bool:
        command = [tool, str(source), *options, *more, f"--out-dir={release}"]
        has_passed = subprocess.run(command, cwd=ROOT, env=environment).returncode == 0
        print("ok    " if has_passed else "FAILED", source.relative_to(release), flush=True)
        return has_passed

    def type_checks(source: Path, *more: str) -> bool:
        return compiles("rustc", source, "--emit=metadata", "-Awarnings", *more)

    results = [type_checks(example) for example in sorted(release.glob("examples/*.rs"))]

    ledger = release / "examples/ledger"
    results.append(type_checks(ledger / "src/lib.rs", "--crate-type=lib", "--crate-name=ledger"))
    with_ledger = f"--extern=ledger={release / 'libledger.rmeta'}"
    for program in [ledger / "src/main.rs", *sorted(ledger.glob("examples/*.rs"))]:
        results.append(type_checks(program, with_ledger))
    for test in sorted([*ledger.glob("tests/*.rs"), *ledger.glob("tests/*/main.rs")]):
        results.append(type_checks(test, with_ledger, "--test"))

    manual = read_manual(release)
    for name, page in manual.items():
        for number, program in enumerate(programs_of(page), 1):
            source = (release / name).with_suffix(f".{number}.rs")
            source.write_text(program)
            results.append(type_checks(source, "--test", "--crate-name=page"))

    names = release / "names.rs"
    names.write_text(crate_of_names(list(manual.values())))
    results.append(type_checks(names, "--crate-type=lib"))
    results.append(compiles("rustdoc", names, "-Drustdoc::broken_intra_doc_links"))
    return all(results)


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as folder:
        extract(sys.argv[1], Path(folder))
        if not check(Path(folder), build_library()):
            sys.exit(f"a program that follows the manual of {sys.argv[1]} no longer compiles")


if __name__ == "__main__":
    main()
