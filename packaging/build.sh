#!/usr/bin/env bash
# Builds only the archive and the Debian package of release.sh, in target/dist: build.sh [PROFILE]
set -euo pipefail
cd "$(dirname "$0")/.."

. packaging/parts/settings.sh
. packaging/parts/program.sh
. packaging/parts/archive.sh
if command -v dpkg-deb > /dev/null; then
    . packaging/parts/deb.sh
else
    echo "dpkg-deb is not installed, so no .deb was built" >&2
fi
