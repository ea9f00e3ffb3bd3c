# Sourced by build.sh and image.sh: selects the profile, the architecture and the tools for it.
# BALSA_ARCH is x86_64 or aarch64, and defaults to this machine's.

version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)
profile=${1:-dist}
machine=${BALSA_ARCH:-$(uname -m)}
case $machine in
    x86_64) architecture=amd64 ;;
    aarch64) architecture=arm64 ;;
    *) architecture= ;;
esac
built=${CARGO_TARGET_DIR:-target}
strip=strip
emulator=()
if [[ $machine != "$(uname -m)" ]]; then
    if [[ -z $architecture ]]; then
        echo "BALSA_ARCH must be x86_64 or aarch64, not $machine" >&2
        exit 2
    fi
    if ! command -v "$machine-linux-gnu-gcc" > /dev/null || ! command -v "qemu-$machine" > /dev/null; then
        echo "to build for $machine, install gcc-${machine/_/-}-linux-gnu, libc6-dev-$architecture-cross and qemu-user" >&2
        exit 1
    fi
    export CARGO_BUILD_TARGET=$machine-unknown-linux-gnu
    export "CARGO_TARGET_${machine^^}_UNKNOWN_LINUX_GNU_LINKER=$machine-linux-gnu-gcc"
    export "CC_${machine}_unknown_linux_gnu=$machine-linux-gnu-gcc"
    built=$built/$CARGO_BUILD_TARGET
    strip=$machine-linux-gnu-strip
    emulator=("qemu-$machine" -L "/usr/$machine-linux-gnu")
fi
out=$built/${profile/#dev/debug}
