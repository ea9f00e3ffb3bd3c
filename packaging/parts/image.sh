# Writes an OCI image of $program to $out, without a container engine or root. The image also has the public CAs and an
# unprivileged user, but no shell.

user=65532
# Not the bundle in /etc/ssl, which also has the CAs that only this machine trusts.
authorities=("${AUTHORITIES:-/usr/share/ca-certificates/mozilla}"/*.crt)
[ -f "${authorities[0]}" ] || fail "there is no ${authorities[0]}: install ca-certificates, or name a folder in AUTHORITIES"

root=$scratch/image
layout=$scratch/layout
mkdir -p "$root"/{etc/ssl/certs,usr/local/bin,usr/share/doc/balsa,var/lib/balsa} "$layout/blobs/sha256"

cp "$program" "$root/usr/local/bin/balsa"
awk 1 "${authorities[@]}" > "$root/etc/ssl/certs/ca-certificates.crt"
echo "balsa:x:$user:$user::/var/lib/balsa:/sbin/nologin" > "$root/etc/passwd"
echo "balsa:x:$user:" > "$root/etc/group"
cp LICENSE "$notices" "$root/usr/share/doc/balsa/"
notice=usr/share/doc/ca-certificates/copyright
[ ! -f "/$notice" ] || install -D -m 644 "/$notice" "$root/$notice"

# Stores its input as a blob, and prints the fields that describe it: blob TYPE
blob() {
    local digest
    digest=$(tee "$scratch/blob" | sha256sum | cut -d ' ' -f 1)
    echo "\"mediaType\": \"application/vnd.oci.image.$1\", \"digest\": \"sha256:$digest\", \"size\": $(stat -c %s "$scratch/blob")"
    mv "$scratch/blob" "$layout/blobs/sha256/$digest"
}

pack 0 -C "$root" --exclude=var/lib/balsa -cf "$scratch/layer.tar" etc usr var
pack "$user" -C "$root" -rf "$scratch/layer.tar" var/lib/balsa
layer=$(gzip -n "-$compression" < "$scratch/layer.tar" | blob layer.v1.tar+gzip)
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
# Docker's classic image store reads only this file.
blob_path() { sed -E 's|.*sha256:([0-9a-f]+).*|blobs/sha256/\1|' <<< "$1"; }
cat > "$layout/manifest.json" << JSON
[{"Config": "$(blob_path "$config")", "RepoTags": ["localhost/balsa:$version"], "Layers": ["$(blob_path "$layer")"]}]
JSON

image=$out/balsa-$version-$architecture.oci.tar
pack 0 -C "$layout" -cf "$image" blobs index.json manifest.json oci-layout
echo "$image"
