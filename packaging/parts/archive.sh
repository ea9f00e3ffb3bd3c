# Lays out $program and its supporting files in $tree, and writes that to $out as an archive for /usr/local.

tree=$scratch/balsa-$version-$machine-linux
install -D "$program" "$tree/bin/balsa"
cargo build --locked --example manual
"$built/debug/examples/manual" "$tree/share/man/man1"
gzip -9n "$tree"/share/man/man1/*
complete() {
    mkdir -p "$(dirname "$tree/share/$2")"
    "${emulator[@]}" "$tree/bin/balsa" completions "$1" > "$tree/share/$2"
}
complete bash bash-completion/completions/balsa
complete zsh zsh/vendor-completions/_balsa
complete fish fish/vendor_completions.d/balsa.fish
install -D -m 644 cluster/balsa@.service "$tree/lib/systemd/system/balsa@.service"
install -D -m 644 packaging/node1.toml "$tree/share/doc/balsa/node1.toml"
install -m 644 LICENSE "$notices" "$tree/share/doc/balsa/"
packaging/manual.sh "$tree/share/doc/balsa/manual"

archive=$out/${tree##*/}.tar.gz
pack 0 -C "$scratch" -c "${tree##*/}" | gzip -n "-$compression" > "$archive"
echo "$archive"
