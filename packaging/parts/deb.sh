# Writes the $tree of archive.sh to $out as a Debian package.

root=$scratch/deb
mkdir -p "$root/DEBIAN" "$root/etc/balsa"
cp -r "$tree" "$root/usr"
mv "$root/usr/share/doc/balsa/node1.toml" "$root/etc/balsa/"
# Minimal systems tell dpkg to install no other documentation than this file.
cat LICENSE "$notices" > "$root/usr/share/doc/balsa/copyright"
sed -i 's|/usr/local/bin|/usr/bin|' "$root/usr/lib/systemd/system/balsa@.service"
install packaging/postinst packaging/prerm packaging/postrm "$root/DEBIAN/"
echo /etc/balsa/node1.toml > "$root/DEBIAN/conffiles"
cat > "$root/DEBIAN/control" << CONTROL
Package: balsa
Version: $version
Architecture: $architecture
Maintainer: Balsa <root@localhost>
Depends: passwd
Section: database
Priority: optional
Installed-Size: $(du -sk --apparent-size --exclude=DEBIAN "$root" | cut -f 1)
Description: replicated log
 A majority of nodes agree on each record's offset and write the record to disk before
 it is acknowledged. From then on every client reads the same record at the same offset.
CONTROL
package=$out/balsa_${version}_$architecture.deb
# Ubuntu defaults to zstd, which Debian 11 cannot unpack.
SOURCE_DATE_EPOCH=$epoch dpkg-deb -Zgzip "-z$compression" --root-owner-group --build "$root" "$package" > /dev/null
echo "$package"
