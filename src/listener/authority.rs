//! Replaces an `:authority` that is not a host name, before `h2` sees it and resets the request.
//!
//! gRPC clients send their whole target there, such as `#initially=[http://host]` or `a:2379,b:2379`, and etcd accepts
//! it. The first request decides: if its authority is valid, the connection is passed on unchanged and never inspected
//! again.
//!
//! Only literal values are replaced, and everything else keeps its encoding. Later requests refer to the header by its
//! index in the HPACK table (RFC 7541), where `h2` finds the replacement. A shorter value keeps all indexes valid,
//! because `h2` then evicts no entry sooner than the client does. An empty authority grows by one byte, which in rare
//! cases costs its client a reconnection.

use super::frames::{FrameHeader, CONTINUATION, FRAME_HEADER_BYTES, HEADERS, PREFACE};
use axum::http::uri::Authority;
use balsa_common::limits::{HTTP1_REQUEST_BYTES_MAX, HTTP2_FRAME_BYTES_MAX};
use bytes::{Buf, BytesMut};
use httlib_huffman::DecoderSpeed;
use std::borrow::Cow;

/// The string literal `-`.
const REPLACEMENT: &[u8] = b"\x01-";
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;
/// A longer header block is left to `h2`, which refuses it.
const BLOCK_BYTES_MAX: usize = HTTP1_REQUEST_BYTES_MAX;
const BLOCK_FRAMES_MAX: usize = 16;
/// In HPACK's static table.
const AUTHORITY_INDEX: usize = 1;
const FIRST_DYNAMIC_INDEX: usize = 62;

// A corrected block is sent as one frame.
const _: () = assert!(2 * BLOCK_BYTES_MAX <= HTTP2_FRAME_BYTES_MAX as usize);

/// A filter for the bytes that a client sends.
#[derive(Default)]
pub(super) struct AuthorityFilter {
    input: BytesMut,
    has_seen_preface: bool,
    /// How many more bytes belong to a frame that is passed on unchanged.
    passing: usize,
    has_replaced: bool,
    /// Bit `n` is set if the `n`th newest entry of the dynamic table is an authority. 128 entries fit in its 4 KiB.
    authorities: u128,
}

/// The rest of the connection needs no filter, or is so malformed that `h2` will close it.
pub(super) struct Finished;

/// The payload of a HEADERS frame, joined with those of its CONTINUATION frames.
struct Block {
    priority: Vec<u8>,
    fields: Vec<u8>,
    /// The length of all its frames.
    wire_bytes: usize,
}

impl AuthorityFilter {
    /// Appends to `output` what `h2` may read now. After `Finished`, nothing is held back.
    pub fn filter(&mut self, input: &[u8], output: &mut BytesMut) -> Result<(), Finished> {
        self.input.extend_from_slice(input);
        self.advance(output).inspect_err(|Finished| output.extend_from_slice(&self.input))
    }

    fn advance(&mut self, output: &mut BytesMut) -> Result<(), Finished> {
        if !self.has_seen_preface {
            if !self.input.starts_with(PREFACE) {
                return if PREFACE.starts_with(&self.input) { Ok(()) } else { Err(Finished) };
            }
            (self.has_seen_preface, self.passing) = (true, PREFACE.len());
        }
        loop {
            let passed = self.passing.min(self.input.len());
            output.extend_from_slice(&self.input[..passed]);
            self.input.advance(passed);
            self.passing -= passed;
            let Some(header) = FrameHeader::read(&self.input) else { return Ok(()) };
            if header.kind != HEADERS {
                self.passing = FRAME_HEADER_BYTES + header.len;
                continue;
            }
            let Some(block) = Block::read(header, &self.input)? else { return Ok(()) };
            let fields = self.correct(&block.fields).ok_or(Finished)?;
            if !self.has_replaced {
                return Err(Finished);
            }
            let (len, flags) = (block.priority.len() + fields.len(), header.flags & !PADDED | END_HEADERS);
            output.extend_from_slice(&FrameHeader { len, flags, ..header }.to_bytes());
            output.extend_from_slice(&block.priority);
            output.extend_from_slice(&fields);
            self.input.advance(block.wire_bytes);
        }
    }

    /// The same fields with valid authorities. `None` if they are malformed.
    fn correct(&mut self, mut rest: &[u8]) -> Option<Vec<u8>> {
        let mut corrected = Vec::with_capacity(rest.len());
        while let [first, ..] = *rest {
            let (field, is_added) = (rest, first >> 6 == 0b01);
            let mut value_at = None;
            match first {
                0x80.. => _ = integer(&mut rest, 7)?,     // an index
                0x20..0x40 => _ = integer(&mut rest, 5)?, // a new size of the table
                _ => {
                    let is_authority = match integer(&mut rest, if is_added { 6 } else { 4 })? {
                        0 => Literal::read(&mut rest)?.text()?.as_ref() == b":authority",
                        index => self.is_authority(index),
                    };
                    if is_added {
                        self.authorities = self.authorities << 1 | u128::from(is_authority);
                    }
                    let (name_len, value) = (field.len() - rest.len(), Literal::read(&mut rest)?);
                    if is_authority && Authority::try_from(value.text()?.as_ref()).is_err() {
                        value_at = Some(name_len);
                    }
                }
            }
            corrected.extend_from_slice(&field[..value_at.unwrap_or(field.len() - rest.len())]);
            if value_at.is_some() {
                corrected.extend_from_slice(REPLACEMENT);
                self.has_replaced = true;
            }
        }
        Some(corrected)
    }

    fn is_authority(&self, index: usize) -> bool {
        match index.checked_sub(FIRST_DYNAMIC_INDEX) {
            Some(age) => age < u128::BITS as usize && self.authorities >> age & 1 == 1,
            None => index == AUTHORITY_INDEX,
        }
    }
}

impl Block {
    /// The block that `input` starts with, or `None` until all of it has arrived.
    fn read(header: FrameHeader, input: &[u8]) -> Result<Option<Block>, Finished> {
        let (mut payloads, mut wire_bytes) = (Vec::new(), 0);
        loop {
            let Some(frame) = FrameHeader::read(&input[wire_bytes..]) else { return Ok(None) };
            let start = wire_bytes + FRAME_HEADER_BYTES;
            wire_bytes = start + frame.len;
            let belongs = payloads.is_empty() || (frame.kind, frame.stream) == (CONTINUATION, header.stream);
            if !belongs || wire_bytes > BLOCK_BYTES_MAX || payloads.len() == BLOCK_FRAMES_MAX {
                return Err(Finished);
            }
            let Some(payload) = input.get(start..wire_bytes) else { return Ok(None) };
            payloads.push(payload);
            if frame.flags & END_HEADERS != 0 {
                break;
            }
        }
        let mut first = payloads[0];
        if header.flags & PADDED != 0 {
            let (&padding, rest) = first.split_first().ok_or(Finished)?;
            first = &rest[..rest.len().checked_sub(padding.into()).ok_or(Finished)?];
        }
        let priority_bytes = if header.flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES };
        let (priority, first) = first.split_at_checked(priority_bytes).ok_or(Finished)?;
        payloads[0] = first;
        Ok(Some(Block { priority: priority.to_vec(), fields: payloads.concat(), wire_bytes }))
    }
}

/// RFC 7541, 5.1. The first byte contributes its lowest `prefix_bits`.
fn integer(rest: &mut &[u8], prefix_bits: u32) -> Option<usize> {
    let prefix_max = (1 << prefix_bits) - 1;
    let mut value = usize::from(rest.try_get_u8().ok()?) & prefix_max;
    if value < prefix_max {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = rest.try_get_u8().ok()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// RFC 7541, 5.2.
struct Literal<'a> {
    is_huffman_coded: bool,
    bytes: &'a [u8],
}

impl<'a> Literal<'a> {
    fn read(rest: &mut &'a [u8]) -> Option<Literal<'a>> {
        let is_huffman_coded = *rest.first()? >= 0x80;
        let len = integer(rest, 7)?;
        let (bytes, after) = rest.split_at_checked(len)?;
        *rest = after;
        Some(Literal { is_huffman_coded, bytes })
    }

    fn text(&self) -> Option<Cow<'a, [u8]>> {
        if !self.is_huffman_coded {
            return Some(self.bytes.into());
        }
        let mut text = Vec::new();
        httlib_huffman::decode(self.bytes, &mut text, DecoderSpeed::OneBit).ok()?;
        Some(text.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use rand::{rngs::StdRng, Rng, SeedableRng};
    use tokio::io::AsyncWriteExt;

    /// `:method: POST`, `:scheme: http` and `:path: /`.
    const REQUEST: &[u8] = b"\x83\x86\x84";
    const INVALID: [&str; 5] = ["#initially=[http://127.0.0.1:7400]", "a:1,b:2", "/run/etcd.sock", "é ü", ""];

    fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        [&FrameHeader { len: payload.len(), kind, flags, stream }.to_bytes(), payload].concat()
    }

    fn literal(text: &str, random: &mut StdRng) -> Vec<u8> {
        let mut coded = Vec::new();
        httlib_huffman::encode(text.as_bytes(), &mut coded).unwrap();
        let (mark, bytes) = if random.gen() { (0x80, &coded[..]) } else { (0, text.as_bytes()) };
        [&[mark | u8::try_from(bytes.len()).unwrap()], bytes].concat()
    }

    /// One request, which may be padded, have a priority and be split anywhere.
    fn request(stream: u32, fields: &[u8], random: &mut StdRng) -> Vec<u8> {
        let (first, rest) = fields.split_at(random.gen_range(1..=fields.len()));
        let (mut flags, mut payload) = (1 | if rest.is_empty() { END_HEADERS } else { 0 }, first.to_vec());
        if random.gen() {
            (flags, payload) = (flags | PRIORITY, [&[0; PRIORITY_BYTES], first].concat());
        }
        if random.gen() {
            (flags, payload) = (flags | PADDED, [&[3], &payload[..], &[0; 3]].concat());
        }
        let continuation = (!rest.is_empty()).then(|| frame(CONTINUATION, END_HEADERS, stream, rest));
        [frame(HEADERS, flags, stream, &payload), continuation.unwrap_or_default()].concat()
    }

    /// A connection with three requests. The second refers to the first one's headers, and the third to one of its names.
    fn connection(authority: &str, random: &mut StdRng) -> Vec<u8> {
        let name = if random.gen() { vec![0x41] } else { [vec![0x40], literal(":authority", random)].concat() };
        let other = [vec![0x40], literal("other", random), literal("a:1,b:2", random)].concat();
        let fields = [
            [REQUEST, &name, &literal(authority, random), &other].concat(),
            [REQUEST, b"\xbf\xbe"].concat(),
            [REQUEST, b"\x0f\x30", &literal(authority, random), b"\xbe"].concat(),
        ];
        let requests = [1, 3, 5].into_iter().zip(fields).flat_map(|(stream, fields)| request(stream, &fields, random));
        [PREFACE.to_vec(), frame(4, 0, 0, b""), requests.collect()].concat()
    }

    /// Filters `input` in pieces of random lengths. Also returns whether the filter was dropped.
    fn filtered(mut input: &[u8], random: &mut StdRng) -> (Vec<u8>, bool) {
        let (mut filter, mut output) = (AuthorityFilter::default(), BytesMut::new());
        while !input.is_empty() {
            let piece;
            (piece, input) = input.split_at(random.gen_range(1..=input.len().min(40)));
            if filter.filter(piece, &mut output).is_err() {
                return ([&output, input].concat(), true);
            }
        }
        (output.to_vec(), false)
    }

    #[tokio::test]
    async fn h2_accepts_every_request_and_finds_its_other_headers_unchanged() {
        for (seed, authority) in (0..300).zip(INVALID.iter().cycle()) {
            let random = &mut StdRng::seed_from_u64(seed);
            let (bytes, _) = filtered(&connection(authority, random), random);
            let (mut client, server) = tokio::io::duplex(1 << 16);
            client.write_all(&bytes).await.unwrap();
            let mut server = h2::server::handshake(server).await.unwrap();
            for _ in 0..3 {
                let accepted = tokio::task::unconstrained(server.accept()).now_or_never().flatten();
                let (request, _response) = accepted.expect("a request").unwrap();
                assert_eq!(request.uri(), "http://-/", "seed {seed}");
                assert_eq!(request.headers()["other"], "a:1,b:2", "seed {seed}");
            }
        }
    }

    #[test]
    fn other_connections_are_unchanged_and_lose_their_filter() {
        for seed in 0..300 {
            let random = &mut StdRng::seed_from_u64(seed);
            let too_long = [PREFACE, &frame(HEADERS, END_HEADERS, 1, &vec![0; BLOCK_BYTES_MAX])[..99]].concat();
            for bytes in [connection("[::1]:7400", random), b"PRI * HTTP/1.1\r\n\r\n".to_vec(), too_long] {
                assert_eq!(filtered(&bytes, random), (bytes, true), "seed {seed}");
            }
        }
    }

    #[test]
    fn damaged_input_causes_no_panic_and_hardly_grows() {
        for (seed, authority) in (0..20_000).zip(INVALID.iter().cycle()) {
            let random = &mut StdRng::seed_from_u64(seed);
            let mut bytes = connection(authority, random);
            for _ in 0..random.gen_range(1..4) {
                let at = random.gen_range(PREFACE.len()..bytes.len());
                bytes[at] = random.gen();
            }
            assert!(filtered(&bytes, random).0.len() <= bytes.len() + 8, "seed {seed}");
        }
    }
}
