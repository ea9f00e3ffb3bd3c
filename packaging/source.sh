#!/usr/bin/env bash
# Adds the source of the static binary to the files of release.sh, and prints its path: source.sh [PROFILE]
# It has the commit, its crates and glibc, as the LGPL requires; see README.md#glibc. Run it on the machine that built the
# packages. It downloads from the distribution's archive, and needs no root.
set -euo pipefail
cd "$(dirname "$0")/.."

# shellcheck source=parts/settings.sh
. packaging/parts/settings.sh
out=$profile_dir/packages
[ -f "$out/SHA256SUMS" ] || fail "run packaging/release.sh $profile first"
git diff --quiet HEAD || fail "there are uncommitted changes, so the commit may not be the source of the packages"
libc=$(packaging/notices.py --libc-source --cc "$compiler")
tar -xzOf "$out/balsa-$version-$machine-linux.tar.gz" --wildcards '*/THIRD-PARTY-NOTICES' > "$scratch/notices"
grep -qF "Source package: $libc " "$scratch/notices" || fail "the packages were not built with this machine's $libc"

tree=$scratch/balsa-$version-$machine-source
mkdir -p "$tree/glibc" "$scratch"/apt/{sources,lists/partial}
git archive HEAD | tar -C "$tree" -x

# Few machines list source packages, so apt gets its own copy of the distribution's settings.
for list in /etc/apt/sources.list /etc/apt/sources.list.d/{debian,ubuntu}.sources; do
    [ ! -f "$list" ] || sed -E 's/^Types: .*/Types: deb-src/; /^deb-src /d; s/^deb /deb-src /' "$list" > "$scratch/apt/sources/${list##*/}"
done
apt=(apt-get -qq -o Dir::Etc::SourceList=/dev/null -o "Dir::Etc::SourceParts=$scratch/apt/sources"
    -o "Dir::State::Lists=$scratch/apt/lists" -o "Dir::Cache=$scratch/apt")
"${apt[@]}" update >&2
(cd "$tree/glibc" && "${apt[@]}" source --download-only --only-source "$libc" >&2) ||
    fail "cannot download the source of $libc; if it was superseded, upgrade libc6-dev and build the packages again"

(cd "$tree" && cargo vendor --locked --quiet)
cat >> "$tree/.cargo/config.toml" << 'END'

[source]
crates-io.replace-with = "vendored"
vendored.directory = "vendor"
END

# Not `pack`: some paths of the crates are too long for its format.
archive=$out/${tree##*/}.tar.gz
tar --sort=name --mtime="@$epoch" --numeric-owner --owner=0 --group=0 -C "$scratch" -c "${tree##*/}" | gzip -n > "$archive"
(cd "$out" && sha256sum balsa* > SHA256SUMS)
echo "$archive"
