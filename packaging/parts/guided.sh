# Builds $program with profile-guided optimisation: builds it with counters, runs train.sh, and builds it again.

profdata=${LLVM_PROFDATA:-$(rustc --print target-libdir)/../bin/llvm-profdata}
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
[[ $("$profdata" --version 2>&1) == *"version $llvm."* ]] ||
    fail "run \`rustup component add llvm-tools\`, or set LLVM_PROFDATA to llvm-profdata $llvm; BALSA_PGO=no builds a slower program"
for tool in kcat curl; do
    command -v "$tool" > /dev/null || fail "$tool is not installed; BALSA_PGO=no builds a slower program without it"
done

# Naming the target keeps the flag away from build scripts and macros: build_with FLAG OPTION...
build_with() {
    local host
    host=$(rustc --print host-tuple)
    RUSTFLAGS="${RUSTFLAGS:-} $1" cargo rustc --locked --profile dist --target "$host" --bin balsa -- "${options[@]}" "${@:2}"
    cp "$built/$host/dist/balsa" "$program"
}

# The counters are placed before linking, so optimising the whole program would only take time.
build_with -Cprofile-generate -C opt-level=0
LLVM_PROFILE_FILE=$scratch/%m.profraw packaging/train.sh "$program"
"$profdata" merge --output "$scratch/balsa.profdata" "$scratch"/*.profraw
build_with "-Cprofile-use=$scratch/balsa.profdata"
