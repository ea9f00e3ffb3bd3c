#!/usr/bin/env bash
# Compiles and links an unoptimised program for macOS on Apple silicon, from Linux. The program is not run.
# With `check`, it only checks the types: check-macos.sh [check]
# Requires rustup and Python's venv module. Installs the Rust target, and Zig as C compiler and linker.
set -euo pipefail
cd "$(dirname "$0")/.."
[[ $* == '' || $* == check ]] || { echo "usage: check-macos.sh [check]" >&2 && exit 2; }

target=aarch64-apple-darwin
built=$(realpath -m "${CARGO_TARGET_DIR:-target}/macos")
rustup target add $target
if ! command -v cargo-zigbuild > /dev/null; then
    python3 -m venv "$built/tools"
    PATH=$built/tools/bin:$PATH
    pip install --quiet --disable-pip-version-check cargo-zigbuild==0.24.1 ziglang==0.17.1
fi

# The flags override the profile's exceptions for single crates.
export CARGO_PROFILE_DEV_OPT_LEVEL=0 RUSTFLAGS="-C opt-level=0" CFLAGS=-O0 CARGO_INCREMENTAL=0
options=(--locked --target "$target" --target-dir "$built" --bin balsa)
[[ $* != check ]] || exec cargo-zigbuild check "${options[@]}"
cargo-zigbuild rustc --package balsa "${options[@]}"

# On macOS, these two calls leave data in the drive's cache. Rust's standard library uses fcntl(F_FULLFSYNC) instead.
program=$built/$target/debug/balsa
symbols=$(LC_ALL=C grep -azxE '_(fcntl|fsync|fdatasync)' "$program" | tr '\0' '\n' | sort -u)
if [[ $symbols != _fcntl ]]; then
    echo "macOS: the program must sync only through fcntl, but it imports: $symbols" >&2
    exit 1
fi
echo "macOS: linked $program"
