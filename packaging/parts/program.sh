# Builds the static $program. Only its own crate gets these options, so it shares its libraries with other builds.
# Also writes its $notices, first, so that a missing licence text does not waste a build.

command -v python3 > /dev/null || fail "python3 is not installed"
notices=$scratch/THIRD-PARTY-NOTICES
packaging/notices.py --target "$machine-unknown-linux-gnu" --cc "$compiler" > "$notices"

options=(-C target-feature=+crt-static -C link-arg=-fPIC -C link-arg=packaging/parts/resolver.c)
# On ARM, GNU ld cannot fit an unoptimised program into the small global offset table that the static C library needs.
[[ $machine/$profile != aarch64/dev ]] || options+=(-C link-arg=-fuse-ld=gold)

program=$scratch/balsa
if [[ $profile == dev && -z $cross_target ]]; then
    # `cargo rustc --bin` would replace the program that the tests run, and rebuild the libraries without the features of the
    # dev-dependencies. An example has those features, so link against its libraries.
    cargo build --locked --example manual --message-format json-render-diagnostics > "$scratch/artifacts"
    for crate in balsa mimalloc; do
        library=$(grep -oE "[^\"]*/lib$crate(-[0-9a-f]+)?\.rlib" "$scratch/artifacts") || fail "Cargo built no library $crate"
        options+=(--extern "$crate=$library")
    done
    rustc --edition 2021 --crate-name balsa -L "dependency=$profile_dir/deps" "${options[@]}" -o "$program" src/main.rs
elif [[ $profile == dist && -z $cross_target && ${BALSA_PGO:-} != no ]]; then
    . packaging/parts/guided.sh
else
    cargo rustc --locked --profile "$profile" ${cross_target:+--target "$cross_target"} --bin balsa -- "${options[@]}"
    cp "$profile_dir/balsa" "$program"
fi
"$strip" --strip-debug "$program"
[[ $(readelf --program-headers "$program") != *INTERP* ]] || fail "the program is not linked statically"
