#!/usr/bin/env bash
# Builds the manual as a site, with the Rust library's documentation in rust/: manual.sh [--without-library] [DIR]
# DIR must not exist yet. The default, target/manual, is replaced. See README.md#the-manual.
# Without this version of mdBook on the path, micromamba installs it in BALSA_TOOLS, by default in target/tmp/tools.
set -euo pipefail
mdbook_version=0.5.2

fail() {
    echo "manual.sh: $*" >&2
    exit 1
}

has_library=yes
[[ ${1:-} != --without-library ]] || { has_library= && shift; }
[[ $# -le 1 && ${1:-} != -* ]] || fail "usage: manual.sh [--without-library] [DIR]"
site=${1:+$(realpath -m "$1")}
[[ ! -e $site ]] || fail "$site exists already"
cd "$(dirname "$0")/.."
built=$(realpath -m "${CARGO_TARGET_DIR:-target}")
site=${site:-$built/manual}

tools=$(realpath -m "${BALSA_TOOLS:-target/tmp/tools}/mdbook")
PATH=$tools/bin:$PATH
if [[ $(mdbook --version 2> /dev/null) != "mdbook v$mdbook_version" ]]; then
    command -v micromamba > /dev/null || fail "install micromamba, or run: cargo install --locked mdbook@$mdbook_version"
    rm -rf "$tools" # micromamba refuses what an interrupted installation left
    micromamba create --yes --quiet --prefix "$tools" --override-channels --channel conda-forge "mdbook==$mdbook_version" >&2
fi

MDBOOK_LOG=warn mdbook build docs --dest-dir "$site"
# mdBook copies its settings too. Its page for missing files works only at the root of a web server.
rm "$site"/{book.toml,404.html}

if [[ $has_library ]]; then
    rm -rf "$built/doc" # it keeps the pages of every crate that was ever documented
    # Without the server, which has no public items and would take much longer to check.
    cargo doc --locked --quiet --no-deps --package balsa --lib --no-default-features --features simulation,views
    mkdir "$site/rust"
    cp -R "$built"/doc/* "$site/rust"
fi
packaging/manual_links.py "$site"
