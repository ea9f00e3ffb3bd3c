//! `balsa read --until`: finds the offset at which a partition's read ends, and cuts its records there.

use balsa_client::{Chunk, Client, ClientError, ReadFrom};
use balsa_common::ids::Offset;
use futures::stream::{self, Stream, StreamExt};

/// The first offset that is not printed.
pub(super) async fn end_offset(
    client: &Client,
    (topic, partition): (&str, u32),
    until: ReadFrom,
    stale: bool,
) -> Result<Offset, ClientError> {
    match until {
        ReadFrom::Offset(offset) => Ok(offset),
        ReadFrom::Earliest => Ok(Offset::ZERO),
        ReadFrom::Latest => Ok(client.tail(topic, partition, stale).await?.stable),
        ReadFrom::Time(time) => client.offset_for_time(topic, partition, time).await,
    }
}

/// The records of one partition before `end`. The chunks must have no gaps inside.
///
/// It ends with the last of them, so that a failure in the rest of the log does not fail the read.
pub(super) fn before(
    end: Offset,
    chunks: impl Stream<Item = Result<Chunk, ClientError>> + Unpin,
) -> impl Stream<Item = Result<Chunk, ClientError>> {
    stream::unfold(Some(chunks), move |chunks| async move {
        let mut chunks = chunks?;
        match chunks.next().await? {
            Ok(mut chunk) => {
                let left = end.0.checked_sub(chunk.first.0)?;
                chunk.count = chunk.count.min(left);
                let rest = (chunk.count < left).then_some(chunks);
                Some((Ok(chunk), rest))
            }
            Err(error) => Some((Err(error), None)),
        }
    })
}
