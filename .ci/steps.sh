# shellcheck shell=bash
# Runs and times the steps of `.ci/run`. The first failure ends the run.

summary=()
current_part=
current_step=

begin_steps() {
    scratch=$(mktemp -d)
    trap report EXIT
    trap 'exit 130' HUP INT TERM
}

# The causes come last, where a shortened log still shows them.
report() {
    local status=$?
    ((status > 128)) || keep_tools
    printf '\n== minutes\n'
    printf '%s\n' "${summary[@]}" "$(elapsed 0 total)"
    if ((status != 0)); then
        grep -s -A20 "^thread .* panicked at" "$scratch/tests.log" | cut -c1-400 | head -120 || true
        echo "FAILED: ${current_step:-setup}; to repeat it, run: .ci/run $current_part"
    fi
    rm -rf "$scratch"
}

# elapsed START LABEL
elapsed() {
    printf '%3d:%02d  %s' $(((SECONDS - $1) / 60)) $(((SECONDS - $1) % 60)) "$2"
}

part() {
    local start=$SECONDS
    current_part=$1
    "run_$1"
    summary+=("$(elapsed "$start" "$1 passed")")
}

# part_if_before MINUTE NAME
part_if_before() {
    if ((SECONDS < $1 * 60)); then
        part "$2"
    else
        summary+=("        NOT RUN for lack of time: .ci/run $2")
    fi
}

# step TITLE COMMAND...
step() {
    local start=$SECONDS
    current_step=$1
    printf '\n== %s\n' "$1"
    "${@:2}" 9>&- # a process that outlives its test must not keep the cache locked
    summary+=("$(elapsed "$start" "  $1")")
    echo "==${summary[-1]}"
    current_step=
}

# Whether the programs of a Debian package are there, from any source.
is_installed() {
    case $1 in
    default-jdk-headless) command -v javac ;;
    etcd-client) command -v etcdctl ;;
    golang-go) command -v go ;;
    groff-base) command -v groff ;;
    libprotobuf-dev) test -e /usr/include/google/protobuf/descriptor.proto ;;
    librdkafka-dev) pkg-config rdkafka ;;
    maven) command -v mvn ;;
    postgresql) compgen -G "/usr/lib/postgresql/*/bin/postgres" ;;
    prometheus) command -v promtool ;;
    protobuf-compiler) command -v protoc ;;
    python3-venv) python3 -c 'import ensurepip' ;;
    *) command -v "$1" ;;
    esac > /dev/null 2>&1
}

require() {
    local package missing=()
    for package in "$@"; do
        is_installed "$package" || missing+=("$package")
    done
    ((${#missing[@]})) || return 0
    if ((EUID != 0)) || ! command -v apt-get > /dev/null; then
        echo "install these Debian packages, or their equivalents: ${missing[*]}" >&2
        return 1
    fi
    apt-get update -q
    DEBIAN_FRONTEND=noninteractive step "installing ${missing[*]}" apt-get install -qy --no-install-recommends "${missing[@]}"
}

# Runs a command as on a machine that has only Rust, a C compiler, git and the shell's usual tools.
bare() {
    local name
    mkdir -p "$scratch/bare"
    for name in cargo rustc rustdoc cc gcc ar as ld git bash sh awk base64 basename cat chmod cmp cp cut date dd diff dirname echo \
        env false find flock grep head id kill ln ls mkdir mkfifo mktemp mv od paste printf rm rmdir script sed \
        seq setsid sleep sort stat stdbuf stty sync tac tail tee test timeout touch tr true uname uniq wc xargs yes; do
        [[ -z $(type -P "$name") ]] || ln -sf "$(type -P "$name")" "$scratch/bare/"
    done
    PATH=$scratch/bare "$@"
}

tests() {
    sync # or the disk writes what was compiled while they run
    cargo test --locked --no-fail-fast "$@" 2>&1 | tee "$scratch/tests.log"
    rm "$scratch/tests.log"
}

# Runs the ignored tests that `group_of` assigns to these groups. An empty group means that a test was renamed.
ignored_tests() {
    local suite listed name group names found=' '
    for suite in in_process nodes outside; do
        listed=$(cargo test --locked --quiet --test "$suite" -- --ignored --list | sed -n 's/: test$//p')
        names=()
        for name in $listed; do
            group=$(group_of "$suite::$name")
            if [[ " $* " == *" $group "* ]]; then
                names+=("$name")
                found+="$group "
            fi
        done
        if ((${#names[@]})); then
            tests --test "$suite" -- --ignored --test-threads 4 --exact "${names[@]}"
        fi
    done
    for group in "$@"; do
        [[ $found == *" $group "* ]] || { echo "no test is in the group $group" >&2 && return 1; }
    done
}
