//! Applies the filter `where` to records as they are displayed, that is, decoded through their schemas.

use super::decode::{Decoder, Encoded};
use balsa_batch::Record;
use balsa_common::background;
use balsa_schema::{Displayed, Filter};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::Status;

/// All searches take turns on one background thread, which leaves the other to snapshots and the registry.
static TURN: Semaphore = Semaphore::const_new(1);
/// A turn ends with the record that reaches this time. A search whose client has gone takes no further turn.
const TURN_TIME: Duration = Duration::from_millis(10);

/// Whether each record matches.
///
/// # Errors
/// Without the registry, or the permission for a schema. Searching the stored bytes instead would miss records unnoticed.
pub(super) async fn matches(
    filter: &Arc<Filter>,
    decoder: &mut Decoder,
    records: &[Record],
) -> Result<Vec<bool>, Status> {
    let (mut pending, mut verdicts) = (VecDeque::new(), Vec::new());
    for record in records {
        pending.push_back((record.clone(), decoder.schemas_to_search(record).await?));
    }
    while !pending.is_empty() {
        let (filter, turn) = (filter.clone(), TURN.acquire().await);
        let searching = background::result_of(async move {
            let (_turn, began) = (turn, Instant::now());
            while let Some((record, encoded)) = pending.pop_front_if(|_| began.elapsed() < TURN_TIME) {
                verdicts.push(is_match(&filter, &record, encoded));
            }
            (pending, verdicts)
        });
        (pending, verdicts) = searching.await.ok_or_else(|| Status::internal("the search was aborted"))?;
    }
    Ok(verdicts)
}

fn is_match(filter: &Filter, record: &Record, encoded: [Option<Encoded>; 2]) -> bool {
    let [key, value] =
        encoded.map(|part| part.and_then(|it| it.schema.decode(&it.payload).ok()).map(|it| it.json.into_bytes()));
    let headers = Vec::from_iter(record.headers.clone());
    filter.matches(&Displayed {
        key: key.as_deref().or(record.key.as_deref()),
        value: value.as_deref().or(record.value.as_deref()),
        headers: headers.iter().map(|header| (&*header.key, header.value.as_deref())).collect(),
    })
}
