#!/usr/bin/env bash
# Runs the program of each ARM archive, package or image under qemu-user: appends, kills the node, and reads back.
# If BALSA_NATIVE names this machine's balsa, that must read the same data directory too: test-arm.sh FILE...
set -euo pipefail

fail() {
    echo "arm: $*" >&2
    exit 1
}
[ $# -gt 0 ] || fail "name the archive, package or image that release.sh builds with BALSA_ARCH=aarch64"
scratch=$(mktemp -d)
node=
trap '[ -z "$node" ] || kill -KILL "$node" 2> /dev/null || true; rm -rf "$scratch"' EXIT
# Its own loopback address keeps the test away from other nodes on this machine.
host=127.64.$((RANDOM % 256)).$((RANDOM % 254 + 1))
export BALSA_SERVERS=$host:17400
addresses="client = '$host:17400', peer = '$host:17401'"
printf '%s\n' "node_id = 1" "data_dir = 'data'" "listen = {$addresses}" "nodes = [{id = 1, $addresses}]" > "$scratch/node.toml"
seq -f 'record %g, größer als ASCII' 5000 > "$scratch/records"
root=$scratch/root

start() {
    "$@" start --config "$scratch/node.toml" 2> "$scratch/log" &
    node=$!
    local deadline=$((SECONDS + 180))
    until "${balsa[@]}" topic list > /dev/null 2>&1; do
        kill -0 "$node" 2> /dev/null || fail "the node exited: $(cat "$scratch/log")"
        ((SECONDS < deadline)) || fail "the node does not serve: $(cat "$scratch/log")"
        sleep 0.2
    done
}
read_and_stop() {
    "${balsa[@]}" read kept --timeout 60s | cmp - "$scratch/records" || fail "$file: the records differ"
    kill -TERM "$node"
    wait "$node" || fail "the node did not stop cleanly: $(cat "$scratch/log")"
    node=
}

for file; do
    rm -rf "$root" "$scratch/data" "$scratch/markers"
    mkdir "$root"
    case $file in
        *.deb)
            [ "$(dpkg-deb --field "$file" Architecture)" = arm64 ] || fail "$file is not marked as arm64"
            dpkg-deb --extract "$file" "$root"
            ;;
        *.oci.tar)
            tar -C "$root" -xf "$file"
            grep -qr '"architecture": "arm64"' "$root/blobs" || fail "$file is not marked as arm64"
            tar -C "$root" -xzf "$(find "$root/blobs" -type f -size +1M)"
            ;;
        *) tar -C "$root" -xzf "$file" ;;
    esac
    balsa=(qemu-aarch64 "$(find "$root" -path '*/bin/balsa')")
    "${balsa[@]}" --version

    start "${balsa[@]}"
    "${balsa[@]}" topic create kept --timeout 60s
    "${balsa[@]}" append kept --timeout 60s < "$scratch/records" > /dev/null
    kill -KILL "$node"
    wait "$node" 2> /dev/null || true
    for program in arm ${BALSA_NATIVE:+native}; do
        if [ "$program" = arm ]; then start "${balsa[@]}"; else start "$BALSA_NATIVE"; fi
        read_and_stop
    done
    echo "arm: $file kept its records through a kill"
done
