#!/usr/bin/env bash
# Installs the wheel into a new virtual environment outside the checkout, and runs its tests there: test.sh WHEEL
set -euo pipefail
wheel=$(realpath "${1:?which wheel?}")
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cp -r "$(dirname "$0")/tests" "$scratch"
cd "$scratch"

python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check "$wheel" pytest confluent-kafka==2.16.2
venv/bin/balsa --version
# Nothing is on the path: neither Rust, nor another balsa, nor the virtual environment.
env -i PATH=/nonexistent TMPDIR="$scratch" venv/bin/pytest --quiet --strict-markers -W error -p pytester tests

# pytest loads the plugin in every run, also an old pytest. Its own warnings on a new Python are not ours.
venv/bin/pip install --quiet --disable-pip-version-check pytest==6.2.5
env -i PATH=/nonexistent TMPDIR="$scratch" venv/bin/pytest --quiet -p pytester tests -k keeps_its_data
