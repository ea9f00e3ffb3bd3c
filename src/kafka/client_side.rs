//! The client side of the Kafka protocol: encodes requests and decodes responses. Used for forwarding, by mirrors and by simulated
//! clients.

use super::apis::Api;
use super::codec::{Field, Malformed, Reader, Writer};
use super::connection::{read_whole, write_parts};
use super::messages::read;
use balsa_common::limits::RECORDS_MESSAGE_BYTES_MAX;
use bytes::Bytes;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

/// What tells one request from another.
pub struct Asked<'a> {
    pub api: &'a Api,
    pub version: i16,
    pub correlation: i32,
    /// What the client calls itself.
    pub client: &'a str,
}

impl Asked<'_> {
    pub fn request(&self, message: &impl Field) -> Vec<Bytes> {
        let is_flexible = self.api.is_flexible(self.version);
        let mut head = Writer::new(self.version, false);
        self.api.key.write(&mut head);
        self.version.write(&mut head);
        self.correlation.write(&mut head);
        Some(self.client.to_owned()).write(&mut head);
        let mut body = Writer::new(self.version, is_flexible);
        body.no_tagged();
        message.write(&mut body);
        [head.finish(), body.finish()].concat()
    }

    /// The answer to such a request.
    ///
    /// # Errors
    /// If it is none.
    pub fn answer<T: Field>(&self, answer: Bytes) -> Result<T, Malformed> {
        let mut answer = Reader::new(answer, self.version, self.api.is_flexible(self.version)).with_long_lists();
        i32::read(&mut answer)?;
        answer.skip_tagged()?;
        read(answer)
    }
}

/// Sends a request, and waits for its answer.
///
/// # Errors
/// If the connection fails, or the answer is too long.
pub async fn exchange<S>(connection: &mut S, request: Vec<Bytes>) -> io::Result<Bytes>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    write_parts(connection, request).await?;
    let len = connection.read_u32().await? as usize;
    if len > RECORDS_MESSAGE_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    read_whole(connection, len).await
}
