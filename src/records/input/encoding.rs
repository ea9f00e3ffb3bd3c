//! Converts input to UTF-8, if a byte-order mark or `--encoding` says what it is. Nothing is guessed.

use bytes::{BufMut, BytesMut};
use encoding_rs::{Decoder, DecoderResult};

/// What is wrong with a line that is not UTF-8 after the conversion.
pub(super) const INVALID: &str =
    "the text is not valid in its encoding; unless that is UTF-8, name it, as in --encoding windows-1250";

/// Replaces malformed input. It is invalid in UTF-8, so the parser fails there, and names the line.
const MALFORMED: u8 = 0xff;

pub(super) fn transcode(decoder: &mut Decoder, mut input: &[u8], is_last: bool, text: &mut BytesMut) {
    let mut buffer = [0; 4096];
    loop {
        let (result, read, written) = decoder.decode_to_utf8_without_replacement(input, &mut buffer, is_last);
        text.put_slice(&buffer[..written]);
        input = &input[read..];
        match result {
            DecoderResult::InputEmpty => return,
            DecoderResult::OutputFull => {}
            DecoderResult::Malformed(..) => text.put_u8(MALFORMED),
        }
    }
}
