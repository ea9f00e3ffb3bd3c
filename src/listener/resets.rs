//! Recognises the refusals that the HTTP libraries send by themselves. No handler sees such a request, so only the
//! outgoing bytes show it.

use super::frames::{FrameHeader, FRAME_HEADER_BYTES, GOAWAY, RST_STREAM};

const HTTP1: &[u8] = b"HTTP/1.";

/// Follows what a node sends on one connection.
#[derive(Default)]
pub(super) struct Resets {
    /// Known from the first byte. That of an HTTP/2 server is zero, as part of a short frame's length.
    is_http1: Option<bool>,
    /// The start of the current frame: its header, and then its error code if it has one.
    start: Vec<u8>,
    /// The bytes of the current frame that remain after its start.
    skipping: usize,
}

impl Resets {
    /// Why the client was refused, if these bytes tell it so.
    pub fn observe(&mut self, mut sent: &[u8]) -> Option<&'static str> {
        let first = *sent.first()?;
        if *self.is_http1.get_or_insert(first == HTTP1[0]) {
            return http1_refusal(sent);
        }
        let mut reason = None;
        loop {
            let skipped = self.skipping.min(sent.len());
            self.skipping -= skipped;
            let Some((&byte, rest)) = sent[skipped..].split_first() else { return reason };
            sent = rest;
            self.start.push(byte);
            let Some(header) = FrameHeader::read(&self.start) else { continue };
            let payload = &self.start[FRAME_HEADER_BYTES..];
            match (header.kind, payload) {
                (RST_STREAM, [_, _, _, code]) | (GOAWAY, [_, _, _, _, _, _, _, code]) => {
                    reason = reason.or(http2_refusal(*code));
                }
                (RST_STREAM | GOAWAY, _) if payload.len() < header.len => continue,
                _ => {}
            }
            self.skipping = header.len - payload.len();
            self.start.clear();
        }
    }
}

/// Balsa's own refusals have a body or a content type, which gives the reason.
fn http1_refusal(sent: &[u8]) -> Option<&'static str> {
    let reason = match sent.strip_prefix(HTTP1)?.get(2..5)? {
        b"400" => "the request is not valid HTTP, gRPC or Kafka",
        b"414" => "the URL of an HTTP request is too long",
        b"431" => "an HTTP request has too many headers",
        _ => return None,
    };
    let head = std::str::from_utf8(sent).ok()?;
    (head.contains("\r\ncontent-length: 0\r\n") && !head.contains("\r\ncontent-type:")).then_some(reason)
}

/// The error codes that blame the client (RFC 9113, 7).
fn http2_refusal(code: u8) -> Option<&'static str> {
    Some(match code {
        0x1 => "an HTTP/2 request has an invalid, missing or misplaced header or frame (PROTOCOL_ERROR)",
        0x3 => "the client exceeded its HTTP/2 window (FLOW_CONTROL_ERROR)",
        0x6 => "an HTTP/2 frame has an invalid size (FRAME_SIZE_ERROR)",
        0x7 => "the client opened too many HTTP/2 streams at once (REFUSED_STREAM)",
        0x9 => "the client's HTTP/2 headers cannot be decompressed (COMPRESSION_ERROR)",
        0xb => "the client sent too many HTTP/2 resets, empty frames or headers (ENHANCE_YOUR_CALM)",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        [&FrameHeader { len: payload.len(), kind, flags: 0, stream: 1 }.to_bytes(), payload].concat()
    }

    #[test]
    fn only_resets_that_blame_the_client_count_however_the_bytes_are_split() {
        let (cancel, malformed) = (frame(RST_STREAM, &[0, 0, 0, 8]), frame(RST_STREAM, &[0, 0, 0, 1]));
        let harmless = [frame(4, b""), frame(0, &malformed), cancel, frame(GOAWAY, &[0, 0, 0, 1, 0, 0, 0, 0])].concat();
        let bytes = [&harmless[..], &malformed, &frame(GOAWAY, b"\0\0\0\0\0\0\0\x09details"), &harmless].concat();
        for len in 1..=malformed.len() {
            let mut resets = Resets::default();
            let reasons: Vec<_> = bytes.chunks(len).filter_map(|piece| resets.observe(piece)).collect();
            assert_eq!(reasons, [1, 9].map(|code| http2_refusal(code).unwrap()), "pieces of {len}");
        }
    }
}
