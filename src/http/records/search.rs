//! Applies the filter `where` to records as they are displayed, that is, decoded through their schemas.

use super::decode::{Decoder, Encoded};
use balsa_batch::Record;
use balsa_schema::{Displayed, Filter};
use std::collections::VecDeque;
use tonic::Status;

/// Whether each record matches.
///
/// # Errors
/// Without the registry, or the permission for a schema. Searching the stored bytes instead would miss records unnoticed.
pub(super) async fn matches(
    filter: &mut Filter,
    decoder: &mut Decoder,
    records: &[Record],
) -> Result<Vec<bool>, Status> {
    let (mut pending, mut verdicts) = (VecDeque::new(), Vec::new());
    for record in records {
        pending.push_back((record.clone(), decoder.schemas_to_search(record, filter.reads_key()).await?));
    }
    let mut copy = filter.clone();
    let searching = decoder.service.compute_in_steps(usize::MAX, move |_| {
        verdicts.extend(pending.pop_front().map(|(record, encoded)| is_match(&mut copy, &record, encoded)));
        pending.is_empty().then(|| (std::mem::take(&mut verdicts), copy.clone()))
    });
    let verdicts;
    (verdicts, *filter) = searching.await?;
    Ok(verdicts)
}

fn is_match(filter: &mut Filter, record: &Record, encoded: [Option<Encoded>; 2]) -> bool {
    let decoded = encoded
        .each_ref()
        .map(|part| part.as_ref().and_then(|it| Some((it.schema.decode(&it.payload).ok()?, &it.schema))));
    let [key, value] = decoded.each_ref().map(|part| part.as_ref().map(|(it, _)| it.json.as_bytes()));
    let types = decoded.each_ref().map(|part| part.as_ref().map(|(it, schema)| schema.declared(it.message.as_deref())));
    let headers = Vec::from_iter(record.headers.clone());
    filter.matches(&Displayed {
        types: types.map(Option::unwrap_or_default),
        key: key.or(record.key.as_deref()),
        value: value.or(record.value.as_deref()),
        headers: headers.iter().map(|header| (&*header.key, header.value.as_deref())).collect(),
    })
}
