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

# Groups that no client of this run belongs to have the same left to read on both sides.
compare_parked_groups() {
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

move_to_balsa() {
    from=$kafka to=$balsa
    start_programs "$kafka" 1-kafka 0 --transactions
    follow "1. Start the mirror"
    mirror=$!
    balsa mirror run "${options[@]}" --once

    step "the leader of a copy is killed, and old payments expire"
    crash_leader orders
    shop expire "$kafka"
    stop_programs 1-kafka
    follow "2. Stop the programs, and promote"
    wait "$mirror"
    compare_parked_groups
    [ "$(shop retention "$to" orders)" = 864000000 ] || fail "a topic's own retention did not come along"
    [ "$(shop retention "$to" payments)" = 604800000 ] || fail "the broker's retention did not come along"
    balsa topic alter payments --retention none
}

move_back() {
    start_programs "$balsa" 2-balsa 1000000
    balsa --servers "$balsa" append payments "from Balsa's own client"
    follow "Back to Kafka"
    wait_for "the copy to begin" has_begun
    ends_with 1 "has members" carry positions
    stop_programs 2-balsa
    follow "Stop the programs, and translate their offsets"
    carry compare
    compare_parked_groups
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

# count_words SERVERS N: Kafka Streams starts without its stores, and counts a word up to N.
count_words() {
    java -XX:TieredStopAtLevel=1 -Djava.io.tmpdir=. -cp "$installed/streams/target/dependency/*" \
        "$root/tests/kafka/streams/Shop.java" "$1" "state-$2" 2>> streams.log &
    wait_for "each count up to $2, once" has_counts "$1" "$2"
    kill -9 $!
}

has_counts() {
    kcat -b "$1" -C -t counts -e -q | diff - <(seq "$2")
}

add_words() {
    printf 'word\n%.0s' {1..100} | kcat -b "$1" -P -t lines
}

part_streams() {
    start_kafka
    mvn --quiet --batch-mode --file "$root/tests/kafka/streams" -Dmaven.repo.local="$installed/streams/repository" \
        -Dwork="$installed/streams/target" dependency:copy-dependencies -DincludeScope=runtime
    local topic
    for topic in lines counts orders payments paid matches; do
        shop write "$kafka" "$topic" ""
    done
    balsa --servers "$balsa" mirror run --from "$kafka" --topics '.*' &
    add_words "$kafka"
    count_words "$kafka" 100
    add_words "$kafka"
    balsa --servers "$balsa" mirror promote --from "$kafka" --topics '.*'
    add_words "$balsa"
    count_words "$balsa" 300
}

# timed NAME TOPIC COMMAND...: runs a mirror until the topic is copied. Notes the time from its first record, and its peak memory.
timed() {
    "${@:3}" >> "$1.log" 2>&1 &
    echo "$1, $2: $(shop await_copy "$balsa" "$2" "$TIMED_RECORDS"); $(grep VmHWM "/proc/$!/status")" | tee -a figures
    kill -9 $!
    balsa topic list -o json | jq -r '.name // .topic' | xargs -n 1 balsa topic delete
}

part_timed() {
    start_kafka
    export BALSA_SERVERS=$balsa from=$kafka to=$balsa topics=orders
    shop fill "$kafka" orders 4 "$TIMED_RECORDS"
    for _ in 1 2 3; do
        timed mirror orders balsa mirror run --from "$kafka" --topics orders
        MIRROR_MAKER_JAVA=-Xmx1g timed MirrorMaker orders connect-mirror-maker.sh cluster/moving/mirror.properties
    done
    shop fill "$kafka" steady 12 50000
    balsa mirror run --from "$kafka" --topics steady --once
    balsa mirror run --from "$kafka" --topics steady &
    shop delay "$kafka" "$balsa" steady | tee -a figures
    stop $!
    shop fill "$kafka" wide 1000 "$TIMED_RECORDS"
    timed mirror wide balsa mirror run --from "$kafka" --topics wide
    cat figures
}
