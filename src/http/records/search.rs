//! Applies the filter `where` to records as they are displayed, that is, decoded through their schemas.

use super::decode::{Decoder, Encoded};
use balsa_batch::Record;
use balsa_schema::{Displayed, Filter};
use std::collections::VecDeque;
use std::sync::Arc;
use tonic::Status;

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
    let filter = filter.clone();
    let searching = decoder.service.compute_in_steps(usize::MAX, move |_| {
        verdicts.extend(pending.pop_front().map(|(record, encoded)| is_match(&filter, &record, encoded)));
        pending.is_empty().then(|| std::mem::take(&mut verdicts))
    });
    Ok(searching.await?)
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
