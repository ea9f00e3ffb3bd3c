# shellcheck shell=bash disable=SC2154 # `run` and the page set the variables
# The parts of `run` that move topics.
# Each client reads `orders` in a group of its own: on Kafka, on Balsa, and on Kafka again.

CLIENTS=(java python-confluent go-franz)
TIMED_RECORDS=5000000
python=$installed/python-confluent/venv/bin/python
declare -A consumers restarted

shop() {
    "$python" -u "$here/shop.py" "$@"
}

start_kafka() {
    step "installing and starting Kafka"
    local original=("$root/tests/kafka/original/run" "$installed/original") name
    "${original[@]}" install
    "$here/mirror-maker/run" "$installed/mirror-maker" install
    # A client installs itself with its first run.
    for name in "${CLIENTS[@]}"; do
        "$root/tests/kafka/clients/$name/run" "$balsa" "$installed/$name" produce nothing none 0
    done
    provide kafka-topics.sh "${original[@]}" topics
    provide kafka-configs.sh "${original[@]}" configs
    provide connect-mirror-maker.sh "$here/mirror-maker/run" "$installed/mirror-maker" mirror
    # For `carry`. A copy that never finishes fails the run.
    provide python3 timeout --foreground 600 "$python"
    "${original[@]}" serve "$PWD/kafka" "${kafka#*:}" $((${kafka#*:} + 1)) 2> kafka.log &
    wait_for "Kafka to listen" listens "$kafka"
}

# start_programs SERVERS NAME FIRST [--transactions]: the files that they print to end with NAME.
start_programs() {
    "$python" -u "$here/shop.py" produce "$1" "${@:3}" > "produced.$2" 2>> producer.log &
    producer=$!
    start_consumers "$1" "$2"
}

start_consumers() {
    local name
    for name in "${CLIENTS[@]}"; do
        "$root/tests/kafka/clients/$name/run" "$1" "$installed/$name" consume orders "$name" \
            > "$name.$2" 2>> "$name.log" &
        consumers[$name]=$!
    done
    for name in "${CLIENTS[@]}"; do
        wait_for "$name to read" test -s "$name.$2"
    done
}

has_lines() {
    (($(wc -l < "$2") >= $1))
}

await_orders() {
    wait_for "more orders" has_lines $(($(wc -l < "produced.$1") + 300)) "produced.$1"
}

# The producer goes on while the consumers stop one by one. So each group is behind, and by another number of records.
stop_programs() {
    local name
    for name in "${CLIENTS[@]}"; do
        stop "${consumers[$name]}"
        await_orders "$1"
    done
    kill "$producer"
    wait "$producer"
}

carry() {
    cluster/moving/carry "$1" "$from" "$to" "${2:-$topics}"
}

has_begun() {
    carry compare || [ $? = 3 ]
}

# Steps 4 and 5. Groups that no client of this run belongs to have the same left to read on both sides.
finish_move() {
    follow "4. Stop the programs, and let the copy finish"
    follow "5. Translate the committed offsets"
    carry compare
    shop unread "$from" > unread.from
    shop unread "$to" > unread.to
    diff unread.from unread.to
}

crash_leader() {
    local leader
    leader=$(balsa --servers "$to" topic describe "$1" -o json | jq '.partitions[0].leader')
    kill -9 "${restarted[$leader]:-$(jq ".nodes[] | select(.id == $leader).pid" balsa.json)}"
    await_orders 1-kafka
    balsa start --config "balsa-data/node$leader/node.toml" 2>> balsa.log &
    restarted[$leader]=$!
    wait_for "Balsa to be whole" balsa --servers "$to" status --check
}

has_gaps() {
    balsa --servers "$balsa" read "$1" -o json | jq -se 'group_by(.partition) | any(last.offset >= length)' > /dev/null
}

move_to_balsa() {
    follow "1. Choose the topics"
    # Frequent commits leave old offsets to compact.
    echo 'new.offset.flush.interval.ms = 1000' >> mirror.properties
    # Balsa refuses the max.message.bytes of this one.
    balsa --servers "$to" topic create payments.large --partitions 2
    start_programs "$kafka" 1-kafka 0 --transactions
    follow "2. Copy the records"
    wait_for "the copy to begin" has_begun

    step "the leader of a copy is killed"
    crash_leader orders

    step "the mirror is stopped, its state is compacted, it is started again, and old payments expire"
    stop "$mirror"
    local state
    for state in configs offsets status; do
        balsa --servers "$to" topic compact "mm2-$state.old.internal"
    done
    has_gaps mm2-offsets.old.internal || fail "MirrorMaker's offsets were not compacted"
    crash_leader mm2-configs.old.internal
    await_orders 1-kafka
    ends_with 3 "are not copied yet" carry compare
    ends_with 1 "has members" carry positions
    follow "2. Copy the records"
    shop expire "$kafka"
    follow "3. Compare both sides"

    stop_programs 1-kafka
    finish_move
    ends_with 0 "older ones" carry compare
    [ "$(shop retention "$to" orders)" = 864000000 ] || fail "a topic's own retention did not come along"
    balsa --servers "$to" topic compact customers
    ! has_gaps customers || fail "compaction was not paused in the copy"
    balsa --servers "$to" topic alter customers --compaction-lag-min 0s
    balsa --servers "$to" topic compact customers
    has_gaps customers || fail "compaction did not resume in the copy"
}

move_back() {
    start_programs "$balsa" 2-balsa 1000000
    balsa --servers "$balsa" append payments "from Balsa's own client"
    follow "Back to Kafka"
    follow "2. Copy the records"
    wait_for "the copy to begin" has_begun
    follow "3. Compare both sides"
    stop_programs 2-balsa
    finish_move
    [ "$(shop retention "$to" payments)" = -1 ] || fail "Kafka does not keep all records of a topic that did"
}

# Java and franz-go read aborted records by default, as long as they read the original.
counted() {
    grep -vx aborted "$1.1-kafka" | sort - "$1.2-balsa" "$1.3-kafka"
}

has_read_all() {
    [ -z "$(counted "$1" | comm -13 - produced)" ]
}

count_every_record_once() {
    step "the programs run on Kafka again"
    start_programs "$kafka" 3-kafka 2000000
    await_orders 3-kafka
    kill "$producer"
    wait "$producer"
    sort produced.* > produced
    local name
    for name in "${CLIENTS[@]}"; do
        wait_for "$name to read all orders" has_read_all "$name"
        stop "${consumers[$name]}"
        counted "$name" | diff - produced > "$name.diff" || fail "$name did not count every record once: $name.diff"
        echo "$name counted each of $(wc -l < produced) records once: $(grep -cvx aborted "$name.1-kafka") on Kafka," \
            "$(wc -l < "$name.2-balsa") on Balsa, $(wc -l < "$name.3-kafka") on Kafka again"
    done
}

# refused TOPIC ORIGINAL COPY CODE WORDS: each letter is a record. `compare` says so, and no position is carried.
refused() {
    shop write "$from" "$1" "$2" --group "$1"
    shop write "$to" "$1" "$3"
    ends_with "$4" "$5" carry compare "$1"
    ends_with 1 "$1/0" carry positions "$1"
    [[ $(balsa --servers "$to" consumers list) != *"$1"* ]] || fail "a position in $1 was carried"
}

refuse_bad_copies() {
    step "bad copies are refused"
    from=$kafka to=$balsa
    refused behind abcd abc 3 "offsets from 3 on are not copied yet"
    refused lacking abcd abd 1 "offset 2 differs from offset 2"
    refused doubled abcd abcbcd 1 "offset 3 differs from offset 3"
    refused longer abcd abcde 1 "from its offset 4 on"
    shop write "$from" undecided ab --leave-open
    shop write "$to" undecided ab
    ends_with 1 "open transaction" carry positions undecided
    shop write "$from" forgotten ab
    ends_with 1 "forgotten/0 is missing" carry compare forgotten
}

part_kafka() {
    start_kafka
    shop found "$kafka"
    move_to_balsa
    move_back
    count_every_record_once
    refuse_bad_copies
}

timed() {
    local began=$EPOCHREALTIME
    "${@:2}"
    awk -v what="$1" "BEGIN { printf \"%s: %.1f s\n\", what, $EPOCHREALTIME - $began }" >> figures
}

part_timed() {
    start_kafka
    shop fill "$kafka" "$TIMED_RECORDS"
    follow "1. Choose the topics"
    follow "2. Copy the records"
    timed "copying $TIMED_RECORDS records" carry wait
    timed "comparing them" follow "3. Compare both sides"
    timed "step 4" follow "4. Stop the programs, and let the copy finish"
    timed "step 5" follow "5. Translate the committed offsets"
    cat figures
}
