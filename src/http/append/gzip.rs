//! Decompresses the body of an append.

use super::Failure;
use crate::body::ReservedBody;
use axum::http::header::{CONTENT_ENCODING, TRANSFER_ENCODING};
use axum::http::{HeaderMap, StatusCode};
use balsa_common::limits::REQUEST_BYTES_MAX;
use balsa_server::service::{Service, Traffic};
use std::io::Read;

/// The transport removes only the chunking.
pub(super) fn is_used(headers: &HeaderMap) -> Result<bool, Failure> {
    let values = [CONTENT_ENCODING, TRANSFER_ENCODING].into_iter().flat_map(|name| headers.get_all(name));
    let codings = values.flat_map(|value| value.to_str().unwrap_or("?").split(',')).map(|it| it.trim().to_lowercase());
    match &Vec::from_iter(codings.filter(|it| !["", "identity", "chunked"].contains(&it.as_str())))[..] {
        [] => Ok(false),
        [one] if one == "gzip" || one == "x-gzip" => Ok(true),
        _ => Err(Failure::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "a body may be compressed only once, with gzip")),
    }
}

pub(super) async fn decompress(service: &Service, body: ReservedBody) -> Result<ReservedBody, Failure> {
    let ReservedBody { bytes: compressed, reservation } = body;
    drop(reservation); // a request that waits must hold nothing
    let mut reservation = service.memory().room_for(Traffic::Records, REQUEST_BYTES_MAX).await?;
    let work = move || {
        let (decoder, mut bytes) = (flate2::read::MultiGzDecoder::new(&compressed[..]), Vec::new());
        match decoder.take(REQUEST_BYTES_MAX as u64 + 1).read_to_end(&mut bytes) {
            Ok(0..=REQUEST_BYTES_MAX) => {
                reservation.shrink_to(bytes.len());
                Ok(ReservedBody { bytes, reservation: Some(reservation) })
            }
            Ok(_) => {
                let why = format!("the decompressed body exceeds the limit of {REQUEST_BYTES_MAX} bytes");
                Err(Failure::new(StatusCode::PAYLOAD_TOO_LARGE, why))
            }
            Err(error) => Err(Failure::invalid(format!("the body is not valid gzip: {error}"))),
        }
    };
    service.compute(REQUEST_BYTES_MAX, work).await?
}
