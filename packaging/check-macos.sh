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

# Zig lacks Apple's frameworks. This declares the functions with which iana-time-zone finds the local zone.
mkdir -p "$built/frameworks/CoreFoundation.framework"
cat > "$built/frameworks/CoreFoundation.framework/CoreFoundation.tbd" << 'END'
--- !tapi-tbd
tbd-version: 4
targets: [ arm64-macos ]
install-name: /System/Library/Frameworks/CoreFoundation.framework/Versions/A/CoreFoundation
exports:
  - targets: [ arm64-macos ]
    symbols: [ _CFRelease, _CFStringGetBytes, _CFStringGetCStringPtr, _CFStringGetLength,
               _CFTimeZoneCopySystem, _CFTimeZoneGetName, _CFTimeZoneResetSystem ]
...
END
cargo-zigbuild rustc --package balsa "${options[@]}" -- -L "framework=$built/frameworks"

# On macOS, these two calls leave data in the drive's cache. Rust's standard library uses fcntl(F_FULLFSYNC) instead.
# The linker keeps the imports of code that it removes, so rustix may wrap them if its wrappers are not in the program.
program=$built/$target/debug/balsa
callers=$(
    export LC_ALL=C
    grep -lazxE '_(fsync|fdatasync)' --exclude='librustix-*' "$built/$target"/debug/deps/*.rlib || true
    grep -azE '6rustix.*(5fsync|9fdatasync)' "$program" | tr '\0' '\n' || true
)
if [[ -n $callers ]]; then
    echo "macOS: the program must sync only through fcntl, but these do not: $callers" >&2
    exit 1
fi
echo "macOS: linked $program"
