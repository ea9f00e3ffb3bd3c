#!/usr/bin/env bash
# Builds the archive, Debian package, image and wheel from one static program, and prints their paths: release.sh [PROFILE]
# They replace the contents of target/dist/packages, together with SHA256SUMS. See README.md in this folder.
set -euo pipefail
cd "$(dirname "$0")/.."

. packaging/parts/settings.sh
command -v dpkg-deb > /dev/null || fail "dpkg-deb is not installed"
out=$profile_dir/packages
rm -rf "$out"
mkdir -p "$out"

. packaging/parts/program.sh
. packaging/parts/archive.sh
. packaging/parts/deb.sh
. packaging/parts/image.sh
SOURCE_DATE_EPOCH=$epoch packaging/python/build.sh "$program" "$notices" "$out"

(cd "$out" && sha256sum balsa* > SHA256SUMS)
echo "$out/SHA256SUMS"
