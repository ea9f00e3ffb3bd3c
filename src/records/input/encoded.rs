//! Encodes parsed records with their schemas. This is part of reading the input, so a file is validated before the
//! first append.

use super::block::{Block, RecordSpans, Span};
use super::{objects, InputError, BLOCK_BYTES};
use crate::schema::{Encoder, Writer};
use balsa_common::limits::{BATCH_BYTES_MAX, RECORD_KEY_BYTES_MAX};

/// Encodes the first records of `plain`, and removes them from it. It may leave some, because default values can make
/// records much larger than their JSON.
pub(super) fn take(encoder: &Encoder, plain: &mut Block) -> Result<Block, InputError> {
    let mut block = Block {
        blank: std::mem::take(&mut plain.blank),
        doubts: std::mem::take(&mut plain.doubts),
        notes: std::mem::take(&mut plain.notes),
        input_end: plain.input_end,
        ..Block::default()
    };
    let (mut bytes, mut taken) = (Vec::new(), 0);
    for item in plain.items() {
        taken += 1;
        let is_whole_line = item.key.is_none() && item.extra.is_none();
        if is_whole_line && encoder.value.is_some() && item.value.is_some_and(|line| line.trim_ascii().is_empty()) {
            block.blank += 1;
            continue;
        }
        let (line, key) = (item.line, item.key.or(encoder.default_key.as_deref()));
        let unfit = |part| move |problem| InputError::Unfit { line, part, problem };
        let key = (key, item.extra.and_then(|extra| extra.messages.key.as_deref()));
        let value = (item.value, item.extra.and_then(|extra| extra.messages.value.as_deref()));
        let key = put(&mut bytes, key, encoder.key.as_ref(), RECORD_KEY_BYTES_MAX).map_err(unfit("key"))?;
        let value = put(&mut bytes, value, encoder.value.as_ref(), BATCH_BYTES_MAX);
        let value =
            value.map_err(|problem| match is_whole_line && item.value.is_some_and(objects::starts_document) {
                true => unfit("value")(format!("{problem}\n  {}", objects::ADVICE)),
                false => unfit("value")(problem),
            })?;
        block.places.push(RecordSpans { line, key, value });
        block.fingerprints.push(item.fingerprint());
        if bytes.len() > 4 * BLOCK_BYTES {
            break;
        }
    }
    plain.places.drain(..taken);
    let extras = plain.extras.len().min(taken);
    Ok(Block { bytes: bytes.into(), extras: plain.extras.drain(..extras).collect(), ..block })
}

fn put(
    bytes: &mut Vec<u8>,
    (part, message): (Option<&[u8]>, Option<&str>),
    writer: Option<&Writer>,
    max: usize,
) -> Result<Option<Span>, String> {
    let Some(part) = part else { return Ok(None) };
    let start = bytes.len();
    match writer {
        Some(writer) => bytes.extend(writer.encode(part, message)?),
        None => bytes.extend_from_slice(part),
    }
    match bytes.len() - start {
        len if len > max => Err(format!("is {len} bytes; at most {max} are allowed")),
        _ => Ok(Some(Span::from(start..bytes.len()))),
    }
}
