//! The frame headers of HTTP/2 (RFC 9113, 4.1), for the code that looks at a connection outside `h2`.

/// What a connection of HTTP/2 begins with (RFC 9113, 3.4).
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub(super) const FRAME_HEADER_BYTES: usize = 9;

pub(super) const HEADERS: u8 = 1;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const GOAWAY: u8 = 7;
pub(super) const CONTINUATION: u8 = 9;

#[derive(Clone, Copy)]
pub(super) struct FrameHeader {
    /// Of the payload.
    pub len: usize,
    pub kind: u8,
    pub flags: u8,
    pub stream: u32,
}

impl FrameHeader {
    /// `None` if there are too few bytes.
    pub fn read(bytes: &[u8]) -> Option<FrameHeader> {
        let [high, middle, low, kind, flags, stream @ ..] = *bytes.first_chunk::<FRAME_HEADER_BYTES>()?;
        let len = u32::from_be_bytes([0, high, middle, low]) as usize;
        Some(FrameHeader { len, kind, flags, stream: u32::from_be_bytes(stream) })
    }

    pub fn to_bytes(self) -> [u8; FRAME_HEADER_BYTES] {
        let ([.., high, middle, low], mut bytes) = (self.len.to_be_bytes(), [0; FRAME_HEADER_BYTES]);
        bytes[..5].copy_from_slice(&[high, middle, low, self.kind, self.flags]);
        bytes[5..].copy_from_slice(&self.stream.to_be_bytes());
        bytes
    }
}
