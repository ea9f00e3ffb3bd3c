#!/usr/bin/env bash
# Builds the wheel around a static program, and prints its path: build.sh PROGRAM OUT_DIR
# Requires Python's venv module, access to PyPI, and readelf.
set -euo pipefail
program=$(realpath "${1:?which program?}")
out=${2:?into which directory?}
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

python3 -m venv "$scratch/venv"
BALSA_WHEEL_PROGRAM=$program PYTHONDONTWRITEBYTECODE=1 "$scratch/venv/bin/pip" wheel --quiet --disable-pip-version-check \
    --no-deps --wheel-dir "$scratch" "$(realpath "$(dirname "$0")")" >&2
wheel=$(basename "$scratch"/*.whl)
install -D -m 644 "$scratch/$wheel" "$out/$wheel"
echo "$out/$wheel"
