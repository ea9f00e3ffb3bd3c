//! Recognises files that are not text by their first bytes.

use super::InputError;

/// No format needs more to be recognised, and none has a line end in the part that tells it.
pub(super) const HEAD_BYTES: usize = 16;

/// How compressed files begin (`?` is any byte), the format's name, and what unpacks it to standard output.
const COMPRESSED: &[(&[u8], &str, &str)] = &[
    (b"\x1f\x8b\x08", "gzip", "gzip -dc"),
    (b"\x1f\x9d", "compress", "gzip -dc"),
    (b"?\xb5\x2f\xfd", "zstd", "zstd -dc"),
    (b"?*M\x18", "zstd", "zstd -dc"),
    (b"BZh?1AY&SY", "bzip2", "bzip2 -dc"),
    (b"BZh?\x17rE8P\x90", "bzip2", "bzip2 -dc"),
    (b"\xfd7zXZ\0", "xz", "xz -dc"),
    (b"]\0\0??\xff\xff\xff\xff", "lzma", "xz -dc"),
    (b"LZIP\x01", "lzip", "lzip -dc"),
    (b"\x04\"M\x18", "lz4", "lz4 -dc"),
    (b"\x02!L\x18", "lz4", "lz4 -dc"),
    (b"\x89LZO\0", "lzop", "lzop -dc"),
    (b"\xff\x06\0\0sNaPpY", "snappy", "snzip -dc"),
    (b"PK\x03\x04", "zip", "unzip -p"),
    (b"PK\x05\x06", "zip", "unzip -p"),
    (b"PK\x07\x08", "zip", "unzip -p"),
    (b"7z\xbc\xaf\x27\x1c", "7-Zip", "7z x -so"),
    (b"Rar!\x1a\x07", "rar", "unrar p -inul"),
];

/// Refuses a file that is packed in a known format.
pub(super) fn check(head: &[u8]) -> Result<(), InputError> {
    let begins = |magic: &[u8]| {
        head.len() >= magic.len() && magic.iter().zip(head).all(|(wanted, byte)| *wanted == b'?' || wanted == byte)
    };
    if let Some((_, format, unpack)) = COMPRESSED.iter().find(|(magic, ..)| begins(magic)) {
        return Err(InputError::Compressed { format, unpack });
    }
    if begins(b"Obj\x01") {
        return Err(InputError::AvroContainer);
    }
    Ok(())
}

/// Whether it is a spreadsheet's own format, old or new.
pub(super) fn is_workbook(head: &[u8]) -> bool {
    head.starts_with(b"PK\x03\x04") || head.starts_with(b"\xd0\xcf\x11\xe0")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(head: &[u8]) -> String {
        check(head).map_or_else(|error| error.to_string(), |()| String::new())
    }

    #[test]
    fn compressed_files_are_told_from_text_that_begins_alike() {
        for (magic, format, _) in COMPRESSED {
            let head: Vec<u8> = magic.iter().map(|byte| if *byte == b'?' { b'P' } else { *byte }).collect();
            assert!(head.len() <= HEAD_BYTES && !head.contains(&b'\n'), "{format}");
            assert!(said(&[&head, b"rest".as_slice()].concat()).contains(format), "{format}");
        }
        for text in ["", "B", "BZh is no archive", "PK", "Rar!", "LZIP it", "7z", "]", "a\0b"] {
            assert_eq!(said(text.as_bytes()), "", "{text:?}");
        }
    }

    #[test]
    fn the_first_bytes_of_each_packer_name_what_unpacks_them() {
        for (head, expected) in [
            (&b"\x1f\x8b\x08"[..], "gzip -dc"),
            (b"\x28\xb5\x2f\xfd", "zstd -dc"),
            (b"BZh91AY&SY", "bzip2 -dc"),
            (b"\xfd\x37\x7a\x58\x5a\x00", "xz -dc"),
            (b"\x04\x22\x4d\x18", "lz4 -dc"),
            (b"\x50\x4b\x03\x04", "unzip -p"),
        ] {
            assert!(
                matches!(check(head), Err(InputError::Compressed { unpack, .. }) if unpack == expected),
                "{expected}"
            );
        }
    }
}
