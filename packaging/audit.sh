#!/usr/bin/env bash
# Checks Balsa's dependencies with cargo-deny and deny.toml: audit.sh licences | advisories [OPTION]...
# Only `advisories` needs the internet, for the RustSec database. The options are those of `cargo deny check`.
# Without cargo-deny on the path, micromamba installs it in BALSA_TOOLS, by default in target/tmp/tools.
set -euo pipefail
cd "$(dirname "$0")/.."
[[ ${1:-} == licences || ${1:-} == advisories ]] || { echo "usage: audit.sh licences | advisories [OPTION]..." >&2 && exit 2; }

tools=$(realpath -m "${BALSA_TOOLS:-target/tmp/tools}/cargo-deny")
PATH=$PATH:$tools/bin
if ! command -v cargo-deny > /dev/null; then
    command -v micromamba > /dev/null || { echo "install micromamba, or run: cargo install --locked cargo-deny" >&2 && exit 1; }
    rm -rf "$tools" # micromamba refuses what an interrupted installation left
    micromamba create --yes --quiet --prefix "$tools" --override-channels --channel conda-forge 'cargo-deny>=0.19,<0.20'
fi

cargo fetch --locked --quiet
if [[ $1 == licences ]]; then
    cargo-deny --frozen check --config packaging/deny.toml "${@:2}" licenses
    packaging/notices.py --check
else
    cargo-deny --locked --workspace check --config packaging/deny.toml "${@:2}" advisories
fi
