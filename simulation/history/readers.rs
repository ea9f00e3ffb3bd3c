//! The rules for what one reader receives over time, from a subscription across its connections or from a bounded read.
//!
//! The starting point of a subscription to the latest record depends on timing, so `sweep` checks it.

use super::check::broken;
use super::{Answer, Broken, Counted, Followed, History, Start};
use crate::rule;

pub(super) fn check(history: &History) -> Result<(), Broken> {
    for followed in &history.followed {
        begins(history, followed)?;
        goes_on(followed)?;
    }
    history.counted.iter().try_for_each(ends)?;
    history.answers.iter().try_for_each(fits)
}

/// From the earliest record on: no log begins behind where somebody has asked it to.
fn begins(history: &History, followed: &Followed) -> Result<(), Broken> {
    let Some(&(first, _)) = followed.chunks.first().filter(|_| followed.start == Start::Earliest) else {
        return Ok(());
    };
    let trims = history.trims.iter().filter(|trim| trim.partition == followed.partition);
    let start = trims.filter(|trim| trim.invoked_us <= followed.first_us).map(|trim| trim.offset).max();
    if first > start.unwrap_or_default() {
        let what =
            format!("{} from the earliest record began at offset {first}; {start:?} was trimmed", whose(followed));
        return broken(rule::SUBSCRIPTION_GOES_ON, what);
    }
    Ok(())
}

fn goes_on(followed: &Followed) -> Result<(), Broken> {
    let mut due = match followed.start {
        Start::Offset(offset) => Some(offset),
        Start::Earliest | Start::Latest | Start::Elsewhere => None,
    };
    for &(first, end) in &followed.chunks {
        if let Some(due) = due.filter(|due| *due != first) {
            let what = format!("{} gave offset {first} where {due} was due", whose(followed));
            return broken(rule::SUBSCRIPTION_GOES_ON, what);
        }
        due = Some(end);
    }
    Ok(())
}

fn whose(followed: &Followed) -> String {
    format!("{}: a subscription of client {}", followed.partition, followed.client)
}

fn ends(counted: &Counted) -> Result<(), Broken> {
    let Counted { client, partition, wanted, given, in_last_batch, ended_following } = *counted;
    let too_many = given > 0 && given - in_last_batch >= wanted;
    if too_many || (ended_following && given < wanted) {
        let what = format!(
            "{partition}: client {client} asked for {wanted} records and was given {given}, {in_last_batch} in the last batch"
        );
        return broken(rule::AS_MANY_AS_ASKED, what);
    }
    Ok(())
}

fn fits(answer: &Answer) -> Result<(), Broken> {
    let Answer { client, partition, bytes_max, bytes } = *answer;
    if bytes > bytes_max {
        let what = format!(
            "{partition}: client {client} wanted {bytes_max} bytes in an answer, and was given batches of {bytes}"
        );
        return broken(rule::AS_MANY_AS_ASKED, what);
    }
    Ok(())
}
