#!/usr/bin/env bash
# Builds the archive, Debian package, image and wheel from one static program, and prints their paths: release.sh [PROFILE]
# They replace the contents of target/dist/packages, together with SHA256SUMS. See docs/install.md.
set -euo pipefail
cd "$(dirname "$0")/.."

. packaging/parts/settings.sh
for tool in dpkg-deb python3; do
    command -v "$tool" > /dev/null || fail "$tool is not installed"
done
out=$profile_dir/packages
rm -rf "$out"
mkdir -p "$out"

. packaging/parts/program.sh
. packaging/parts/archive.sh
. packaging/parts/deb.sh
. packaging/parts/image.sh
SOURCE_DATE_EPOCH=$epoch packaging/python/build.sh "$program" "$out"

(cd "$out" && sha256sum balsa* > SHA256SUMS)
echo "$out/SHA256SUMS"
