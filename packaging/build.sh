#!/usr/bin/env bash
# Builds a Debian package and a tar archive in target/dist, with whole-program optimisation. Another Cargo profile,
# such as `release` or `dev`, builds faster and writes to that profile's directory: build.sh [PROFILE]
# Requires the usual build tools, and dpkg-deb for the package. BALSA_ARCH=aarch64 cross-compiles; see docs/running.md.
set -euo pipefail
cd "$(dirname "$0")/.."

. packaging/target.sh
if [[ $profile == dev ]]; then
    cargo build --locked --bin balsa --example manual # together they share what the tests have built
else
    cargo build --locked --profile "$profile" --bin balsa
    cargo build --locked --example manual
fi

# The tree to unpack under /usr or /usr/local.
tree=$out/balsa-$version-$machine-linux
rm -rf "$tree"
install -D "$out/balsa" "$tree/bin/balsa"
"$strip" --strip-debug "$tree/bin/balsa"
"${emulator[@]}" "$built/debug/examples/manual" "$tree/share/man/man1"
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
install -D -m 644 LICENSE "$tree/share/doc/balsa/copyright"
tar -C "$out" --owner=0 --group=0 -czf "$tree.tar.gz" "$(basename "$tree")"
echo "$tree.tar.gz"

if ! command -v dpkg-deb > /dev/null; then
    echo "dpkg-deb is not installed, so no .deb was built" >&2
    exit 0
fi
architecture=${architecture:-$(dpkg --print-architecture)}
root=$out/deb
rm -rf "$root"
mkdir -p "$root/DEBIAN" "$root/etc/balsa"
cp -r "$tree" "$root/usr"
mv "$root/usr/share/doc/balsa/node1.toml" "$root/etc/balsa/"
sed -i 's|/usr/local/bin|/usr/bin|' "$root/usr/lib/systemd/system/balsa@.service"
install packaging/postinst packaging/prerm packaging/postrm "$root/DEBIAN/"
echo /etc/balsa/node1.toml > "$root/DEBIAN/conffiles"
# The newest version of the C library that the program asks for.
libc=$(grep -aoE 'GLIBC_2\.[0-9]+' "$out/balsa" | sort -uV | tail -n 1)
cat > "$root/DEBIAN/control" << CONTROL
Package: balsa
Version: $version
Architecture: $architecture
Maintainer: Balsa <root@localhost>
Depends: libc6 (>= ${libc#GLIBC_}), libgcc-s1, passwd
Section: database
Priority: optional
Installed-Size: $(du -sk --exclude=DEBIAN "$root" | cut -f 1)
Description: replicated log
 A majority of nodes agree on each record's offset and write the record to disk before
 it is acknowledged. From then on every client reads the same record at the same offset.
CONTROL
package=$out/balsa_${version}_$architecture.deb
dpkg-deb --root-owner-group --build "$root" "$package" > /dev/null
echo "$package"
