#!/usr/bin/env bash
# Installs the client as a user would, and runs its tests on temporary clusters: test.sh [PYTEST_OPTION...]
# BALSA_PROGRAM is the program to test; by default target/debug/balsa.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
BALSA_PROGRAM=$(realpath "${BALSA_PROGRAM:-$here/../../target/debug/balsa}")
export BALSA_PROGRAM PYTHONDONTWRITEBYTECODE=1
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

python3 -m venv "$scratch/venv"
"$scratch/venv/bin/pip" install --quiet --disable-pip-version-check "$here" "$here/../python" pytest pytest-timeout \
    confluent-kafka==2.16.2
"$scratch/venv/bin/pytest" --quiet --strict-markers -W error -p no:cacheprovider --timeout 120 "$here/tests" "$@"
