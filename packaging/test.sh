#!/usr/bin/env bash
# Tests the files that release.sh built with the same profile: test.sh [PROFILE]
# It installs, uses, upgrades and removes the package, so it needs root on a Debian machine that has no Balsa. It leaves the
# machine as it was.
set -euo pipefail
cd "$(dirname "$0")/.."

profile=${1:-dist}
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)
built=${CARGO_TARGET_DIR:-target}/${profile/#dev/debug}/packages
package=$built/balsa_${version}_$(dpkg --print-architecture).deb
image=$built/balsa-$version-$(dpkg --print-architecture).oci.tar
archive=$built/balsa-$version-$(uname -m)-linux.tar.gz
wheel=$(echo "$built"/*.whl)
data=/var/lib/balsa
node=

fail() {
    echo "packages: $*" >&2
    exit 1
}
[ -f "$built/SHA256SUMS" ] || fail "run packaging/release.sh $profile first"
if [ -e "$data" ] || [ -e /etc/balsa ] || getent passwd balsa > /dev/null; then
    fail "Balsa was installed here before: its data, its configuration or its user is left"
fi
clean() {
    [ -z "$node" ] || kill -KILL "$node" 2> /dev/null || true
    dpkg --purge balsa > /dev/null 2>&1 || true
    rm -rf "$data" "$scratch"
    userdel balsa 2> /dev/null || true
}
scratch=$(mktemp -d)
trap clean EXIT

start() {
    # As the unit does it, which needs a running systemd.
    setpriv --reuid balsa --regid balsa --clear-groups balsa start --config /etc/balsa/node1.toml 2>> "$scratch/log" &
    node=$!
    for _ in $(seq 300); do
        if balsa status --timeout 1s > /dev/null 2>&1; then return; fi
        kill -0 "$node" 2> /dev/null || break
        sleep 0.1
    done
    cat "$scratch/log" >&2
    fail "the node does not serve"
}
stop() {
    kill -TERM "$node"
    wait "$node" || fail "the node did not stop cleanly"
    node=
}

(cd "$built" && sha256sum --check --strict SHA256SUMS)
for file in "$package" "$image" "$archive" "$wheel"; do
    grep -qF "  ${file##*/}" "$built/SHA256SUMS" || fail "$file has no checksum"
done

# All four files contain the same static program.
tar -C "$scratch" --strip-components=1 -xzf "$archive"
program=$scratch/bin/balsa
headers=$(readelf --program-headers --dynamic "$program")
[[ $headers != *INTERP* && $headers != *NEEDED* ]] || fail "the program is not static"
dpkg-deb --fsys-tarfile "$package" | tar -xO ./usr/bin/balsa | cmp - "$program"
image_field() { tar -xOf "$image" manifest.json | python3 -c "import json, sys; print(json.load(sys.stdin)[0]['$1'][0])"; }
tar -xOf "$image" "$(image_field Layers)" | tar -xzO usr/local/bin/balsa | cmp - "$program"
python3 -m zipfile --extract "$wheel" "$scratch/wheel"
cmp "$(find "$scratch/wheel" -type f -name balsa)" "$program"
grep -qF "BALSA_IMAGE:-$(image_field RepoTags)}" packaging/compose.yaml || fail "compose.yaml names another version"

# All four contain the licence and the same notices.
notices=$scratch/share/doc/balsa/THIRD-PARTY-NOTICES
mkdir "$scratch/deb" "$scratch/image"
dpkg-deb --extract "$package" "$scratch/deb"
tar -xOf "$image" "$(image_field Layers)" | tar -C "$scratch/image" -xz usr/share/doc
for folder in "$scratch"/{.,deb/usr,image/usr}/share/doc/balsa "$scratch"/wheel/*.dist-info/licenses; do
    cmp LICENSE "$folder/LICENSE" || fail "${folder#"$scratch"/} lacks the licence"
    cmp "$notices" "$folder/THIRD-PARTY-NOTICES" || fail "${folder#"$scratch"/} lacks the notices"
done
cat LICENSE "$notices" | cmp - "$scratch/deb/usr/share/doc/balsa/copyright"
grep -qx 'License-File: THIRD-PARTY-NOTICES' "$scratch"/wheel/*.dist-info/METADATA || fail "the wheel does not declare its notices"
grep -q 'Mozilla Public License' "$scratch/image/usr/share/doc/ca-certificates/copyright" || fail "the image's CAs have no licence"
# One for each source of texts: glibc, Rust, a crate, its C code, its NOTICE, its comments, proto/ and packaging/licences.
for text in 'GNU LESSER GENERAL PUBLIC LICENSE' 'Source package: glibc=' '== The Rust standard library' '== gimli, in the Rust' \
    'Tokio Contributors' 'Microsoft Corporation, Daan Leijen' 'The OpenSSL Project Authors' 'Apache Arrow Object Store' \
    'PROVIDED BY DMITRY VYUKOV' 'TiKV Project Authors' 'Apache Kafka' 'Copyright (c) 2020 Kristijan Sedlak' \
    'Mozilla Public License Version 2.0' 'Ivan Sagalaev'; do
    grep -qF "$text" "$notices" || fail "the notices lack: $text"
done
# Panic messages name the sources of most crates. An unoptimised program also has those that the tests' features add.
if [[ $profile != dev ]]; then
    crates=$(LC_ALL=C grep -aoE 'registry/src/[a-z0-9.-]+/[A-Za-z0-9_.+-]+/' "$program" | cut -d / -f 4 | sort -u)
    for crate in $crates; do
        grep -qxF "== $(sed -E 's/-([0-9]+\.[0-9]+\.)/ \1/' <<< "$crate")" "$notices" || fail "the notices lack $crate"
    done
fi
echo "packages: each has the licence and the notices of $(grep -c '^== ' "$notices") components"

# The archive and the Debian package have the same site, and the program has the pages too.
site=$scratch/share/doc/balsa/manual
diff --recursive --brief "$site" "$scratch/deb/usr/share/doc/balsa/manual"
for file in index.html tutorial.html 'searchindex*.js' rust/balsa/client/struct.Client.html \
    fonts/OPEN-SANS-LICENSE.txt 'rust/static.files/COPYRIGHT*'; do
    compgen -G "$site/$file" > /dev/null || fail "the manual lacks $file"
done
grep -qF 'href="rust/balsa/index.html"' "$site/index.html" || fail "the manual does not link to the library's documentation"
"$program" manual tutorial | cmp - docs/tutorial.md

# The program loads no NSS module; see parts/resolver.c. Code 5 means that no node was reached.
echo 'void _exit(int); __attribute__((constructor)) void loaded(void) { _exit(99); }' |
    cc -shared -fPIC -o "$scratch/libnss_trap.so.2" -x c -
echo "hosts: trap files" > "$scratch/nsswitch.conf"
code=0
LD_LIBRARY_PATH=$scratch unshare --mount --net sh -c "mount --bind '$scratch/nsswitch.conf' /etc/nsswitch.conf &&
    '$program' status --servers localhost:1 --timeout 1s" 2> "$scratch/lookup" || code=$?
((code == 5)) || fail "looking up a host name ended with code $code: $(cat "$scratch/lookup")"

dpkg -i "$package"
[ "$(command -v balsa)" = /usr/bin/balsa ] || fail "another balsa comes first: $(command -v balsa)"
[[ $(balsa --version) == "balsa $version"* ]] || fail "the program says that it is $(balsa --version), the package $version"
for page in balsa balsa-append balsa-start; do
    # dpkg may be told to leave manual pages out, as in containers.
    dpkg-deb --fsys-tarfile "$package" | tar -xO "./usr/share/man/man1/$page.1.gz" | gunzip > "$scratch/$page.1"
    if command -v groff > /dev/null; then
        groff -man -Tascii -P-cbou "$scratch/$page.1" > "$scratch/$page.txt"
        grep -q SYNOPSIS "$scratch/$page.txt" || fail "the manual page of $page holds no synopsis"
    fi
done
bash -c '. /usr/share/bash-completion/completions/balsa && complete -p balsa' > /dev/null
if command -v systemd-analyze > /dev/null; then
    systemd-analyze verify /usr/lib/systemd/system/balsa@.service
fi

start
balsa topic create kept
balsa append kept "before the upgrade"
echo "# changed by the operator" >> /etc/balsa/node1.toml
dpkg -i "$package" # over itself: an upgrade to the scripts
kill -0 "$node" || fail "the upgrade ended the node"
grep -q "changed by the operator" /etc/balsa/node1.toml || fail "the upgrade replaced the configuration"
stop
start
balsa append kept "behind it"
[ "$(balsa read kept)" = $'before the upgrade\nbehind it' ] || fail "what was appended is not read back: $(balsa read kept)"
stop

dpkg --remove balsa
[ ! -e /usr/bin/balsa ] || fail "the program is still there"
[ -e "$data/node1/IDENTITY" ] || fail "the removal took the data"
dpkg --purge balsa
[ -e "$data/node1/IDENTITY" ] || fail "the purge took the data"
[ ! -e /etc/balsa/node1.toml ] || fail "the purge left the configuration"
echo "packages: installed, used, upgraded and removed; the data stayed"

packaging/python/test.sh "$wheel"
