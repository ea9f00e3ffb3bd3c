#!/usr/bin/env python3
"""Prints THIRD-PARTY-NOTICES: the licences and copyright notices of everything in the binary and the manual's site.

The texts come from the crates' sources, the Rust toolchain, the C library's package and packaging/licences. A crate
without a licence text is an error. Which licences are allowed is not decided here, but by cargo-deny with deny.toml.
"""

import argparse
import html
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
TEXTS = ROOT / "packaging/licences"
APACHE = ROOT / "LICENSE"
TARGETS = ["x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu"]

# Published without a licence file. They offer Apache-2.0, whose text is the same for every work.
APACHE_WITHOUT_TEXT = {"asn1-rs-impl", "fxhash", "madsim-tokio", "madsim-tonic", "p12-keystore", "raft-proto"}
# The crates in proto/, with the published crate whose notices apply, and how the two differ.
STAND_INS = {
    "balsa-raft": ("raft", "Compiled from the published source, without the crate's manual and lint attributes."),
    "raft-proto": ("raft-proto", "Replaced by proto/raft, which implements the same messages and interface."),
    "protobuf": ("protobuf", "Replaced by proto/protobuf, which declares a small part of the same interface."),
}

NOTICE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice|authors|patents", re.IGNORECASE)
SOURCE_SUFFIXES = {".rs", ".c", ".h", ".S", ".proto"}
NOT_COMPILED = {"benches", "examples", "fuzz", "test", "tests"}
# Distinguishes a licence from a file that only names one.
GRANT = re.compile(
    "permission is hereby granted|permission to use, copy|permission is granted to anyone|redistribution and use in"
    "|terms and conditions for use|a data recipient may use|free and unencumbered software|statement of purpose",
    re.IGNORECASE,
)
COPYRIGHT_LINE = re.compile(r"^[ \t]*[/*#]+!?[ \t]*(Copyright\b.*\d{4}.*?)[ \t*/]*$", re.MULTILINE)
COPYRIGHT_COMMENT = re.compile(r"/\*([\s*]*Copyright\b.*?)\*/", re.DOTALL)

# A package as `cargo metadata` describes it.
Package = dict[str, Any]


class NoticeError(Exception):
    pass


@dataclass
class Component:
    title: str
    lines: list[str]
    # Each text with the name of its file.
    texts: list[tuple[str, str]] = field(default_factory=list)


def run(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, encoding="utf-8").stdout.strip()


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace")


def named_texts(*paths: Path) -> list[tuple[str, str]]:
    return [(path.name, read(path)) for path in paths]


def crates(targets: list[str]) -> list[Component]:
    """The third-party crates of the binary. Procedural macros count, since they write some of its code."""
    metadata = json.loads(run("cargo", "metadata", "--locked", "--format-version=1"))
    published = {(it["name"], it["version"]): it for it in metadata["packages"] if it["source"]}
    local = {(it["name"], it["version"]): it for it in metadata["packages"] if not it["source"]}
    # Unlike `cargo metadata`, it leaves out what only the features of tests bring in.
    tree = "cargo tree --locked --color=never --package=balsa --edges=normal --prefix=none".split()
    lines = run(*tree, *(f"--target={target}" for target in targets))
    found = []
    for name, version in sorted(set(re.findall(r"^(\S+) v(\S+)", lines, re.MULTILINE))):
        package = local.get((name, version)) or published[name, version]
        if name in STAND_INS and not package["source"]:
            original, difference = STAND_INS[name]
            found.append(crate(published[original, version], difference))
        elif package["id"] not in metadata["workspace_members"]:
            found.append(crate(package))
    found.sort(key=lambda it: it.title)
    if lacking := [it.title for it in found if not any(GRANT.search(" ".join(text.split())) for _, text in it.texts)]:
        raise NoticeError(f"no licence text for {', '.join(lacking)}; see packaging/README.md#licences")
    return found


def crate(package: Package, *remarks: str) -> Component:
    name, licence = package["name"], package["license"] or "see the texts"
    component = Component(f"{name} {package['version']}", [*remarks, f"Licence: {licence}"])
    if package["repository"]:
        component.lines.append(f"Source: {package['repository']}")
    if package["authors"]:
        component.lines.append(f"Authors: {', '.join(package['authors'])}")

    folder = Path(package["manifest_path"]).parent
    copyrights: set[str] = set()
    comments: dict[str, str] = {}
    for path in files_below(folder):
        relative = str(path.relative_to(folder))
        if path.suffix in SOURCE_SUFFIXES:
            # Code that a crate took from elsewhere often has its notice only in a comment.
            if "Copyright" in (source := read(path)):
                copyrights.update(COPYRIGHT_LINE.findall(source))
                for comment in licence_comments(source):
                    comments.setdefault(comment, relative)
        elif NOTICE_FILE.match(path.name) or relative == package["license_file"]:
            component.texts.append((relative, read(path)))
    component.lines += sorted(copyrights)
    component.texts += [(relative, comment) for comment, relative in comments.items()]

    if (supplied := TEXTS / f"{name}.txt").exists():
        component.texts.append(("from the crate's repository", read(supplied)))
    if name in APACHE_WITHOUT_TEXT and "Apache-2.0" in licence:
        component.texts.append(("Apache-2.0, of which the crate has no copy", read(APACHE)))
    return component


def files_below(folder: Path) -> Iterator[Path]:
    for path in sorted(folder.iterdir()):
        if not path.is_dir():
            yield path
        elif path.name not in NOT_COMPILED:
            yield from files_below(path)


def licence_comments(source: str) -> Iterator[str]:
    for comment in COPYRIGHT_COMMENT.findall(source):
        text = re.sub(r"(?m)^[ \t]*\*? ?", "", comment)
        if GRANT.search(" ".join(text.split())):
            yield text


def without_markup(markup: str) -> str:
    lines = html.unescape(re.sub(r"<[^>]*>", "", markup)).splitlines()
    return "\n".join(line.strip() for line in lines if line.strip())


def standard_library(target: str) -> Iterator[Component]:
    documents = Path(run("rustc", "--print=sysroot")) / "share/doc/rust"
    if not (documents / "COPYRIGHT-library.html").exists():
        raise NoticeError(f"{documents} lacks the standard library's notices; use a toolchain from rustup")
    own, *library_crates = read(documents / "COPYRIGHT-library.html").split("<h3>")
    summary = re.search(r'<h2 id="longer-version">.*?</h2>(.*)<h2 id="out-of-tree', own, re.DOTALL)
    if not summary or not library_crates:
        raise NoticeError(f"{documents}/COPYRIGHT-library.html has an unknown layout")
    licences = ["Apache-2.0", "MIT", "BSD-2-Clause", "Unicode-3.0", "LLVM-exception"]
    texts = named_texts(*(documents / f"licenses/{name}.txt" for name in licences))
    lines = [run("rustc", "--version"), "Licence: Apache-2.0 OR MIT", "Source: https://github.com/rust-lang/rust"]
    yield Component("The Rust standard library", lines, [("COPYRIGHT", without_markup(summary[1])), *texts])

    # The library's list omits the crates that print backtraces. The compiler's has them, though in several versions.
    compiler_crates = read(documents / "COPYRIGHT.html").split("<h3>")[1:]
    for library in sorted(Path(run("rustc", "--print=target-libdir", f"--target={target}")).glob("lib*.rlib")):
        name = library.name.removeprefix("lib").rsplit("-", 1)[0]
        heading = re.compile(rf"\S+ {name.replace('_', '[-_]')}-\d+\.")
        sections = list(filter(heading.match, library_crates)) or list(filter(heading.match, compiler_crates))
        files = re.findall(r"<summary><code>(.*?)</code>.*?<pre>(.*?)</pre>", "".join(sections), re.DOTALL)
        if files:
            texts = [(file, html.unescape(text)) for file, text in files]
            yield Component(f"{name}, in the Rust standard library", [], texts)


def c_library(compiler: str) -> Component:
    component = Component("The GNU C Library (glibc)", [*read(TEXTS / "glibc.txt").splitlines(), ""])
    component.lines.append("Licence: LGPL-2.1-or-later, and others for parts")
    if folder := os.getenv("BALSA_LIBC_LICENCES"):
        component.lines.append(f"Version: {run('getconf', 'GNU_LIBC_VERSION')}")
        component.texts = named_texts(*files_below(Path(folder)))
        return component
    try:
        package, source, version = c_library_package(compiler)
        copyright_file = Path("/usr/share/doc", package, "copyright")
        component.texts = named_texts(copyright_file, Path("/usr/share/common-licenses/LGPL-2.1"))
    except (OSError, subprocess.CalledProcessError) as error:
        raise NoticeError(f"cannot find glibc's licences ({error}); set BALSA_LIBC_LICENCES to their folder") from error
    system = run("sh", "-c", '. /etc/os-release && echo "$PRETTY_NAME"')
    component.lines.append(f"Source package: {source}={version} of {system}")
    return component


def c_library_package(compiler: str) -> tuple[str, str, str]:
    """The Debian package that has the compiler's libc.a, and the name and version of its source package."""
    archive = os.path.realpath(run(compiler, "-print-file-name=libc.a"))
    owner = run("dpkg-query", "--search", archive).split(": ")[0]
    fields = run("dpkg-query", "--show", "--showformat=${source:Package} ${source:Version} ${Built-Using}", owner)
    source, version = fields.split()[:2]
    # A cross compiler's library is built by another source package.
    if built_using := re.search(r"\bglibc \(= (\S+)\)", fields):
        source, version = "glibc", built_using[1]
    return owner.split(":")[0], source, version


def other_components() -> list[Component]:
    runtime = [
        "Copyright (C) Free Software Foundation, Inc.",
        "Licence: GPL-3.0-or-later WITH GCC-exception-3.1, which lets the binary be distributed under any terms",
        "Source: https://gcc.gnu.org",
    ]
    well_known = ["The definitions of google/protobuf, in prost-types and prost-reflect.", "Licence: BSD-3-Clause"]
    site_texts = named_texts(TEXTS / "MPL-2.0.txt", TEXTS / "manual-scripts.txt")
    return [
        Component("GCC's runtime library (libgcc)", runtime),
        Component("Protocol Buffers", well_known, [("LICENSE", read(TEXTS / "protocol-buffers.txt"))]),
        Component("Protocol definitions", read(TEXTS / "interfaces.txt").splitlines(), [("Apache-2.0", read(APACHE))]),
        Component("The manual's site", read(TEXTS / "manual.txt").splitlines(), site_texts),
    ]


def render(target: str, components: list[Component]) -> str:
    """Texts that differ only in white space are printed once."""
    numbered: dict[str, tuple[int, str]] = {}
    lines = [
        f"Third-party notices for Balsa on {target}",
        "",
        "Balsa is licensed under Apache-2.0; see LICENSE. Its binary and its manual also contain the components",
        "below. Each refers to its licences and notices by number, and those texts follow the list. Where a component",
        "offers a choice of licences, all that it ships are reproduced.",
    ]
    for component in components:
        lines += ["", f"== {component.title}", *component.lines]
        references = []
        for name, text in component.texts:
            number, _ = numbered.setdefault(" ".join(text.split()), (len(numbered) + 1, text))
            references.append(f"Text {number}: {name}")
        lines += dict.fromkeys(references)
    for number, text in numbered.values():
        lines += ["", f"{'=' * 32} Text {number} {'=' * 32}", "", text.rstrip().lstrip("\n")]
    return "\n".join(lines) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    action = parser.add_mutually_exclusive_group()
    action.add_argument("--check", action="store_true", help="only check that each crate has a licence text")
    action.add_argument("--libc-source", action="store_true", help="only print glibc's source package, as NAME=VERSION")
    parser.add_argument("--target", choices=TARGETS, default=f"{os.uname().machine}-unknown-linux-gnu")
    parser.add_argument("--cc", default="cc", help="the C compiler that links the binary")
    options = parser.parse_args()
    if options.check:
        print(f"licence texts: all {len(crates(TARGETS))} third-party crates have one")
    elif options.libc_source:
        print("=".join(c_library_package(options.cc)[1:]))
    else:
        components = [c_library(options.cc), *other_components(), *standard_library(options.target)]
        sys.stdout.buffer.write(render(options.target, components + crates([options.target])).encode())


if __name__ == "__main__":
    try:
        main()
    except (NoticeError, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"notices.py: {error}")
