# Selects the profile, the architecture and its tools. The scripts in packaging/ source this first, then the parts they need.
# BALSA_ARCH is x86_64 or aarch64, and defaults to this machine's.

export LC_ALL=C
umask 022

fail() {
    echo "${0##*/}: $*" >&2
    exit 1
}

profile=${1:-dist}
[[ $# -le 1 && $profile =~ ^[a-z][a-z0-9_-]*$ ]] || fail "the only argument is a Cargo profile: dist (the default), release or dev"
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)
epoch=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2> /dev/null || echo 0)}
if [[ $profile == dev ]]; then compression=1; else compression=9; fi

[[ $(uname -s) == Linux ]] || fail "packages are built on Linux; elsewhere, use cargo install"
machine=${BALSA_ARCH:-$(uname -m)}
case $machine in
    x86_64) architecture=amd64 ;;
    aarch64) architecture=arm64 ;;
    *) fail "BALSA_ARCH must be x86_64 or aarch64, not $machine" ;;
esac
cross_target=
compiler=cc
strip="strip"
emulator=()
if [[ $machine != "$(uname -m)" ]]; then
    if ! command -v "$machine-linux-gnu-gcc" > /dev/null || ! command -v "qemu-$machine" > /dev/null; then
        fail "to build for $machine, install gcc-${machine/_/-}-linux-gnu, libc6-dev-$architecture-cross and qemu-user"
    fi
    cross_target=$machine-unknown-linux-gnu
    compiler=$machine-linux-gnu-gcc
    export "CARGO_TARGET_${machine^^}_UNKNOWN_LINUX_GNU_LINKER=$compiler"
    export "CC_${machine}_unknown_linux_gnu=$compiler"
    strip=$machine-linux-gnu-strip
    # shellcheck disable=SC2034 # for archive.sh
    emulator=("qemu-$machine")
fi
built=${CARGO_TARGET_DIR:-target}
profile_dir=$built${cross_target:+/$cross_target}/${profile/#dev/debug}
out=$profile_dir

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# Runs tar so that the same files always give the same bytes: pack OWNER ARGUMENT...
pack() {
    tar --format=ustar --sort=name --mtime="@$epoch" --mode=u=rwX,go=rX --numeric-owner --owner="$1" --group="$1" "${@:2}"
}
