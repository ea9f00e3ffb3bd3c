#!/usr/bin/env bash
# Builds only the container image of release.sh, in target/dist: image.sh [PROFILE]
set -euo pipefail
cd "$(dirname "$0")/.."

. packaging/parts/settings.sh
. packaging/parts/program.sh
. packaging/parts/image.sh
