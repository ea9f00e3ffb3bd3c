# shellcheck shell=bash
# Keeps builds and installed tools between runs of `.ci/run`.

target_gib_max=40

# Locks the cache on descriptor 9. A clone without `target` is copied there, and the copy becomes the working directory:
# Cargo and rustc reuse a build only if its sources keep their path, and unchanged files their modification time.
enter_cache() {
    local cache=${XDG_CACHE_HOME:-$HOME/.cache}/balsa-ci
    # PostgreSQL runs as another user, who must reach the tools.
    ((EUID != 0)) || cache=/var/cache/balsa-ci
    umask 022
    cache=$(realpath -m "${BALSA_CI_CACHE:-$cache}")
    if [[ ! -e $cache/balsa-ci.lock && (-e $cache/checkout || -e $cache/tools) ]]; then
        echo "$cache contains other files; set BALSA_CI_CACHE to a new directory" >&2
        return 1
    fi
    mkdir -p "$cache/tools"
    export BALSA_TOOLS=$cache/tools
    exec 9> "$cache/balsa-ci.lock"
    flock --nonblock 9 || { echo "waiting for another run that uses $cache" >&2 && flock 9; }
    [[ ! -e target ]] || return 0

    require rsync
    git ls-files -z --others --ignored --exclude-standard --directory | sed -z 's|^|/|' |
        rsync --recursive --links --perms --checksum --delete-excluded --filter='protect /target' \
            --from0 --exclude-from=- ./ "$cache/checkout"
    cd "$cache/checkout" || return
    chmod a+rx .
    # Cargo never deletes outdated builds.
    [[ ! -e target ]] || (($(du -s --block-size=1G target | cut -f1) <= target_gib_max)) || rm -rf target
}

# Most tests install a tool only if it is missing. So tools are deleted if their sources or versions have changed, or if the
# last run was interrupted. Downloads stay: Maven's here, and the others in their package managers' caches.
drop_outdated_tools() {
    tool_sources=$(
        pwd
        python3 --version 2>&1
        git grep --untracked -I '' -- tests/{etcd,kafka,schemas} tests/outside/{issuers,s3/install} \
            examples/{check,go,java,node,python} | sha256sum
    )
    if [[ ! -e $BALSA_TOOLS/sources || $(< "$BALSA_TOOLS/sources") != "$tool_sources" ]]; then
        (cd "$BALSA_TOOLS" && find . -mindepth 1 ! -path './linters/*' ! -path '*/repository/*' \( ! -type d -o -empty \) -delete)
    fi
    rm -f "$BALSA_TOOLS/sources"
}

keep_tools() {
    [[ -z ${tool_sources:-} ]] || echo "$tool_sources" > "$BALSA_TOOLS/sources"
}
