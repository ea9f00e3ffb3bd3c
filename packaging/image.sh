#!/usr/bin/env bash
# Builds an OCI image as an archive in target/dist, without a container engine and without root. It holds the program,
# linked statically, the authorities that browsers trust, and a user without rights; no shell. With another profile of
# Cargo's, such as `release` or `dev`, it takes less time, and is in that one's folder: image.sh [PROFILE]
# BALSA_ARCH=aarch64 cross-compiles; see docs/running.md.
#
# The same commit, built with the same tools at the same paths, gives the same bytes. Files have the time of the commit,
# or SOURCE_DATE_EPOCH.
# Needs what every build needs, GNU tar, and Debian's ca-certificates, or a folder of *.crt files in AUTHORITIES.
set -euo pipefail
cd "$(dirname "$0")/.."
export LC_ALL=C
umask 022

fail() {
    echo "image: $*" >&2
    exit 1
}

. packaging/target.sh
epoch=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2> /dev/null || echo 0)}
user=65532
[[ $(uname -s) == Linux && -n $architecture ]] || fail "an image is built on Linux, on x86_64 or aarch64; this is $(uname -sm)"
# Not the bundle in /etc/ssl, which also has the authorities that only this machine trusts.
authorities=("${AUTHORITIES:-/usr/share/ca-certificates/mozilla}"/*.crt)
[ -f "${authorities[0]}" ] || fail "there is no ${authorities[0]}: install ca-certificates, or name a folder in AUTHORITIES"

options=(-C target-feature=+crt-static)
# On ARM, GNU ld cannot fit an unoptimised program into the small global offset table that the static C library needs.
[[ $machine/$profile != aarch64/dev ]] || options+=(-C link-arg=-fuse-ld=gold)
# The options are for the program alone, so the libraries are those of any other build.
cargo rustc --locked --profile "$profile" --bin balsa -- "${options[@]}"

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
root=$scratch/root
layout=$scratch/layout
mkdir -p "$root"/{etc/ssl/certs,usr/local/bin,usr/share/doc/balsa,var/lib/balsa} "$layout/blobs/sha256"

"$strip" --strip-debug -o "$root/usr/local/bin/balsa" "$out/balsa"
[[ $(readelf --program-headers "$root/usr/local/bin/balsa") != *INTERP* ]] || fail "the program is not linked statically"
awk 1 "${authorities[@]}" > "$root/etc/ssl/certs/ca-certificates.crt"
echo "balsa:x:$user:$user::/var/lib/balsa:/sbin/nologin" > "$root/etc/passwd"
echo "balsa:x:$user:" > "$root/etc/group"
# The two ways that the C library has built in. For any other it would load a module.
echo "hosts: files dns" > "$root/etc/nsswitch.conf"
cp LICENSE "$root/usr/share/doc/balsa/copyright"
for package in libc6 ca-certificates; do
    notice=usr/share/doc/$package/copyright
    [ ! -f "/$notice" ] || install -D -m 644 "/$notice" "$root/$notice"
done

# tar, with nothing in the archive that tells when, where or by whom: pack OWNER ARGUMENT...
pack() {
    tar --format=ustar --sort=name --mtime="@$epoch" --mode=u=rwX,go=rX --numeric-owner --owner="$1" --group="$1" "${@:2}"
}
# Keeps its input as a blob, and prints the fields that describe it: blob TYPE
blob() {
    local digest
    digest=$(tee "$scratch/blob" | sha256sum | cut -d ' ' -f 1)
    echo "\"mediaType\": \"application/vnd.oci.image.$1\", \"digest\": \"sha256:$digest\", \"size\": $(stat -c %s "$scratch/blob")"
    mv "$scratch/blob" "$layout/blobs/sha256/$digest"
}

pack 0 -C "$root" --exclude=var/lib/balsa -cf "$scratch/layer.tar" etc usr var
pack $user -C "$root" -rf "$scratch/layer.tar" var/lib/balsa
layer=$(gzip -n < "$scratch/layer.tar" | blob layer.v1.tar+gzip)
config=$(blob config.v1+json << JSON
{
  "created": "$(date -u -d "@$epoch" +%FT%TZ)",
  "architecture": "$architecture",
  "os": "linux",
  "config": {
    "User": "$user:$user",
    "Env": ["PATH=/usr/local/bin"],
    "Entrypoint": ["/usr/local/bin/balsa"],
    "Cmd": ["start"],
    "WorkingDir": "/var/lib/balsa",
    "Volumes": {"/var/lib/balsa": {}},
    "ExposedPorts": {"7400/tcp": {}, "7401/tcp": {}},
    "Labels": {"org.opencontainers.image.title": "balsa", "org.opencontainers.image.version": "$version"}
  },
  "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum < "$scratch/layer.tar" | cut -d ' ' -f 1)"]}
}
JSON
)
manifest=$(blob manifest.v1+json << JSON
{"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "config": {$config}, "layers": [{$layer}]}
JSON
)
names="\"org.opencontainers.image.ref.name\": \"$version\", \"io.containerd.image.name\": \"localhost/balsa:$version\""
echo "{\"schemaVersion\": 2, \"manifests\": [{$manifest, \"annotations\": {$names}}]}" > "$layout/index.json"
echo '{"imageLayoutVersion": "1.0.0"}' > "$layout/oci-layout"

image=$out/balsa-$version-$architecture.oci.tar
pack 0 -C "$layout" -cf "$image" blobs index.json oci-layout
echo "$image"
