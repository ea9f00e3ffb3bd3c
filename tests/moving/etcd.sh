# shellcheck shell=bash disable=SC2154 # `run` and the page set the variables
# The part of `run` that moves keys: from an etcd that is written to meanwhile, and back into a new one.

KEYS=5000

# at SERVER WORDS...
at() {
    etcdctl --endpoints "$@"
}

start_etcd() {
    etcd --data-dir "$1" --listen-client-urls "http://$etcd" --advertise-client-urls "http://$etcd" \
        --listen-peer-urls "http://127.0.0.1:$((ports + 61))" 2>> etcd.log &
    server=$!
    wait_for "etcd to serve" at "$etcd" endpoint health
}

put_many() {
    local first puts
    for ((first = 0; first < KEYS; first += 100)); do
        puts=$(seq -f "put /many/%04.0f $(printf %0100d 0)" $first $((first + 99)))
        printf '\n%s\n\n\n' "$puts" | at "$1" txn > /dev/null
    done
}

# Raises /counter until the file `stop` is there, and notes what was acknowledged.
count_up() {
    local count=0
    until [ -e stop ]; do
        at "$1" put /counter $((++count)) > /dev/null
        echo $count > counted
    done
}

# put_leased SERVER KEY
put_leased() {
    at "$1" put "$2" held --lease "$(at "$1" lease grant 600 | cut -d ' ' -f 2)"
}

# The token that the next holder of a lock gets.
lock_token() {
    timeout 30 etcdctl --endpoints "$1" lock /nightly printenv ETCD_LOCK_REV
}

# holds SERVER KEY VALUE
holds() {
    [ "$(at "$1" get "$2" --print-value-only)" = "$3" ]
}

all_about_keys() {
    at "$1" get '' --prefix -w json | jq -e .kvs
}

part_etcd() {
    step "installing and starting etcd"
    "$root/tests/etcd/install" "$etcd_programs"
    start_etcd first
    put_many "$etcd"
    printf '\xff\x00\n' | at "$etcd" put $'/no text \xfe'
    at "$etcd" put /empty ''
    local tokens=("$(lock_token "$etcd")") counter
    put_leased "$etcd" /nightly/left-behind
    count_up "$etcd" &
    counter=$!

    local began=$SECONDS
    follow "1. Copy the keys"
    echo "$KEYS keys were copied in $((SECONDS - began)) s"
    at "$etcd" del /many/0 --prefix
    touch stop
    wait $counter
    follow "2. Stop the programs, and copy the last changes"
    diff <(all_about_keys "$etcd" | jq -c '.[] | [.key, .value, .lease]') <(all_about_keys "$to" | jq -c '.[] | [.key, .value, .lease]')
    # The lock that was left behind goes with its lease, which has kept its id.
    at "$to" lease revoke "$(at "$etcd" lease list | tail -n 1)"
    stop "$server"
    holds "$to" /counter "$(cat counted)" || fail "Balsa lacks the last change"
    [ "$(all_about_keys "$to" | jq length)" = $((KEYS - 1000 + 3)) ] || fail "Balsa has other keys than etcd had"
    tokens+=("$(lock_token "$to")")
    put_leased "$to" /leader

    follow "Back to etcd"
    start_etcd restored
    all_about_keys "$from" > keys.balsa
    all_about_keys "$etcd" | diff keys.balsa -
    diff <(at "$from" lease list | sort) <(at "$etcd" lease list | sort)
    tokens+=("$(lock_token "$etcd")")
    ((tokens[0] < tokens[1] && tokens[1] < tokens[2])) || fail "the tokens of a lock did not rise: ${tokens[*]}"
    echo "$(jq length keys.balsa) keys are back with their revisions and leases; a lock's tokens were ${tokens[*]}"
}
