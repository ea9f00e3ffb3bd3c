//! Detects compressed input and encodings other than UTF-8 from the first bytes.

use super::InputError;

/// No format needs more to be recognised, and none has a line end in the part that tells it.
pub(super) const HEAD_BYTES: usize = 16;

/// What some programs, most of them on Windows, write before UTF-8.
pub(super) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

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

/// Bytes that are looked at for UTF-16 without a mark.
const SAMPLE_BYTES: usize = 1_024;

/// Refuses an input whose bytes are no UTF-8 text, nor anything else that has lines.
pub(super) fn check(head: &[u8]) -> Result<(), InputError> {
    let begins = |magic: &[u8]| {
        head.len() >= magic.len() && magic.iter().zip(head).all(|(wanted, byte)| *wanted == b'?' || wanted == byte)
    };
    if let Some((_, format, unpack)) = COMPRESSED.iter().find(|(magic, ..)| begins(magic)) {
        return Err(InputError::Compressed { format, unpack });
    }
    encoding(head).map_or(Ok(()), |encoding| Err(InputError::Encoded { encoding }))
}

/// The encoding, by the name that `iconv` knows, if it is one whose line ends are not a single byte.
fn encoding(head: &[u8]) -> Option<&'static str> {
    match head {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Some("UTF-32"),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Some("UTF-16"),
        _ => unmarked(&head[..head.len().min(SAMPLE_BYTES)]),
    }
}

/// Most letters of most languages have a zero byte in UTF-16, always on the same side.
fn unmarked(sample: &[u8]) -> Option<&'static str> {
    let pairs = sample.len() / 2;
    let zeros = |side: usize| sample.chunks_exact(2).filter(|pair| pair[side] == 0).count();
    let one_sided = |full: usize, empty: usize| pairs >= 4 && zeros(full) == 0 && zeros(empty) * 4 >= pairs * 3;
    if one_sided(0, 1) {
        return Some("UTF-16LE");
    }
    one_sided(1, 0).then_some("UTF-16BE")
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
    fn utf_16_and_32_are_recognised_with_and_without_their_mark() {
        let units = |text: &str| text.encode_utf16().collect::<Vec<u16>>();
        let little = |text: &str| units(text).iter().flat_map(|unit| unit.to_le_bytes()).collect::<Vec<u8>>();
        let big = |text: &str| units(text).iter().flat_map(|unit| unit.to_be_bytes()).collect::<Vec<u8>>();
        assert!(said(&little("\u{feff}日本")).contains("UTF-16,") && said(&big("\u{feff}日本")).contains("UTF-16,"));
        assert!(said(&little("Łódź = 1\r\n")).contains("UTF-16LE"));
        assert!(said(&big("naïve = 2\n")).contains("UTF-16BE"));
        assert!(said(b"\xff\xfe\0\0a\0\0\0").contains("UTF-32") && said(b"\0\0\xfe\xff").contains("UTF-32"));
        // Binary records with zeros on both sides, and text with a few.
        for other in [b"\0\0\0\x01\0\0\0\x02\0\0\0\x03".as_slice(), b"a\0bc\0def\0", b"\0\0\0\0\0\0\0\0"] {
            assert_eq!(said(other), "", "{other:?}");
        }
    }

    #[test]
    fn utf_16_without_a_mark_takes_four_letters_of_which_three_in_four_have_a_zero_in_the_first_kibibyte() {
        let [narrow, wide] = [b"a\0", b"ab"];
        for (letters, is_utf_16) in
            [([3, 0], false), ([3, 1], true), ([5, 2], false), ([384, 999], true), ([383, 999], false)]
        {
            let head = [narrow.repeat(letters[0]), wide.repeat(letters[1])].concat();
            assert_eq!(encoding(&head), is_utf_16.then_some("UTF-16LE"), "{letters:?}");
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
