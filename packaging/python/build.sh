#!/usr/bin/env bash
# Builds the wheel around a static program, and prints its path: build.sh PROGRAM NOTICES OUT_DIR
# Requires Python's venv module, access to PyPI, and readelf.
set -euo pipefail
program=$(realpath "${1:?which program?}")
notices=${2:?which third-party notices?}
out=${3:?into which directory?}
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# In a copy, because only this wheel has third-party code, and its licence files must be inside the project.
root=$(dirname "$0")/../..
project=$scratch/packaging/python
mkdir -p "$project"
cp "$root/Cargo.toml" "$scratch"
cp -R "$root"/packaging/python/{hatch_build.py,src} "$root/LICENSE" "$project"
cp "$notices" "$project/THIRD-PARTY-NOTICES"
licences='license = "Apache-2.0 AND LGPL-2.1-or-later AND LicenseRef-Third-Party-Notices"'
licences+='\nlicense-files = ["LICENSE", "THIRD-PARTY-NOTICES"]'
sed "s/^license = .*/$licences/" "$root/packaging/python/pyproject.toml" > "$project/pyproject.toml"

python3 -m venv "$scratch/venv"
BALSA_WHEEL_PROGRAM=$program PYTHONDONTWRITEBYTECODE=1 "$scratch/venv/bin/pip" wheel --quiet --disable-pip-version-check \
    --no-deps --wheel-dir "$scratch" "$project" >&2
wheel=$(basename "$scratch"/*.whl)
install -D -m 644 "$scratch/$wheel" "$out/$wheel"
echo "$out/$wheel"
