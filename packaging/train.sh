#!/usr/bin/env bash
# Runs typical loads, whose profile guides the optimisation of packages: train.sh PROGRAM
# The compiler takes code that never runs here for cold, so every path that handles each record needs a load.
set -euo pipefail
program=$(realpath "$1")
work=$(mktemp -d)
trap 'kill $(jobs -p) 2> /dev/null || true; wait; rm -rf "$work"' EXIT
cd "$work"
unset "${!BALSA_@}"
exec > /dev/null

balsa() { "$program" "$@"; }
kafka() { kcat -q -b "$BALSA_SERVERS" "$@"; }
bench() { balsa bench append --duration 3s --warmup 1s "$@"; }

start() {
    "$program" up --dir cluster --port 17400 "$@" 2> up.log &
    cluster=$!
    until balsa status --check 2> /dev/null; do
        kill -0 "$cluster" || { cat up.log >&2 && exit 1; }
        sleep 0.2
    done
}

# A node writes its profile only when it exits cleanly.
stop() {
    kill "$cluster"
    wait "$cluster"
}

awk 'BEGIN { for (n = 0; n < 40000; n++) printf "%d={\"id\":%d,\"note\":\"%070d\"}\n", n % 10000, n, n * 7919 }' > records
export BALSA_SERVERS=127.0.0.1:17400
start

echo "training: Balsa's API" >&2
bench --unary --in-flight 1
bench --unary --in-flight 64
bench --in-flight 1000 --topic many --partitions 100
bench --batch 100 --record-bytes 1024
balsa topic create table --compact
balsa schema register table-value --format avro <<< '{"type": "record", "name": "Row",
    "fields": [{"name": "id", "type": "long"}, {"name": "note", "type": "string"}]}'
balsa append table --key-separator = --schema table-value < records
balsa read table --decode -o json
balsa topic compact table

echo "training: Kafka" >&2
balsa topic create wide --partitions 100
kafka -G readers -X auto.offset.reset=earliest -c 280000 wide &
reader=$!
kafka -P -t wide -K = -X batch.num.messages=2 -X max.in.flight=5 < records
kafka -P -t wide -K = -X enable.idempotence=true -X batch.num.messages=20 < records
kafka -P -t wide -K = -X transactional.id=train < records
for codec in gzip snappy lz4 zstd; do kafka -P -t wide -z $codec < records; done
wait $reader
balsa read wide

echo "training: etcd" >&2
for _ in {1..20}; do
    curl -sN "$BALSA_SERVERS/v3/watch" -d '{"create_request": {"key": "YQ=="}}' &
done
for call in put range txn; do
    curl -sfZ --no-progress-meter "$BALSA_SERVERS/v3/kv/$call?[1-2500]" \
        -d '{"key": "YQ==", "value": "Yg==", "success": [{"request_put": {"key": "Yg=="}}]}'
done

echo "training: backup, restart and TLS" >&2
balsa backup backup
stop
start
balsa bench read --topic wide --duration 2s
stop
rm -r cluster
export BALSA_CREDENTIALS=cluster/credentials.toml
start --secure
bench --unary --in-flight 64
bench --batch 100
stop
