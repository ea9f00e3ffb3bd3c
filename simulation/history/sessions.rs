//! The rules for producer sessions: their batches are stored in order, and a name resolves to the session that it was
//! assigned to.

use super::check::broken;
use super::placed::Placed;
use super::{Broken, History, Opened};
use crate::rule;
use std::collections::BTreeMap;

pub(super) fn check(history: &History, placed: &Placed) -> Result<(), Broken> {
    in_order(placed)?;
    let mut last: BTreeMap<u32, &Opened> = BTreeMap::new();
    for opened in history.opened.iter().filter(|opened| opened.partition == placed.partition) {
        if let Some(before) = last.insert(opened.client, opened).filter(|_| !opened.may_be_new) {
            goes_on(placed, before, opened)?;
        }
    }
    Ok(())
}

/// The same session under a higher epoch, behind all that was acknowledged in it.
fn goes_on(placed: &Placed, before: &Opened, opened: &Opened) -> Result<(), Broken> {
    let producer = before.session.producer;
    let acknowledged = placed.batches.iter().filter(|batch| {
        let in_time = batch.acknowledged_us.is_some_and(|us| us < opened.invoked_us);
        in_time && batch.session.is_some_and(|session| session.producer == producer)
    });
    let reached = acknowledged.filter_map(|batch| Some(batch.session?.sequence + u64::from(batch.count))).max();
    let due = reached.unwrap_or(before.session.sequence);
    let same = opened.session.producer == producer && opened.session.epoch > before.session.epoch;
    if same && opened.session.sequence >= due {
        return Ok(());
    }
    let what = format!(
        "{}: client {} opened its named session again and was given {:?}; it had been {:?}, and had reached sequence {due}",
        placed.partition, opened.client, opened.session, before.session
    );
    broken(rule::SESSION_KEPT, what)
}

/// A session's batches lie in the order of their sequences, and without a gap wherever the log between two of them is
/// known.
fn in_order(placed: &Placed) -> Result<(), Broken> {
    let mut last: BTreeMap<u64, (u64, u32, u64)> = BTreeMap::new();
    for at in &placed.by_offset {
        let batch = &placed.batches[*at];
        let (Some(session), Some(offset)) = (batch.session, batch.offset) else { continue };
        let (due, epoch, known_before) = *last.entry(session.producer).or_insert((0, 0, 0));
        let here = || format!("{}: {batch} is at offset {offset}", placed.partition);
        if session.sequence < due {
            let what = format!("{}; sequences up to {due} lie before it", here());
            return broken(rule::SESSION_ORDER, what);
        }
        if session.epoch < epoch {
            return broken(rule::SESSION_ORDER, format!("{}; epoch {epoch} lies before it", here()));
        }
        if session.sequence > due && placed.known_from.is_some_and(|from| from <= known_before) {
            return broken(rule::SESSION_ORDER, format!("{}; sequence {due} was due", here()));
        }
        last.insert(session.producer, (session.sequence + u64::from(batch.count), session.epoch, offset));
    }
    Ok(())
}
