//! Stores the report in the target, and prints it. It is a note on the mirror's first topic, so it ends with the promotion.

use crate::command::Pattern;
use crate::decisions::report::{Finding, Part, Weight, ACLS, RECORDS, SCHEMAS, TOPICS};
use crate::plan::{Action, TopicPlan};
use crate::supervisor::Mirror;
use crate::Result;
use balsa_client::Client;
use balsa_common::wire::internal::{
    mirror_note::Kind, mirror_report::Item, target_topic::Stage, MirrorNote, MirrorReport, TargetTopic,
};
use balsa_terminal::exit::Failure;
use prost::Message;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(2);
pub(crate) const LEAVE_OUT: &str = "--exclude-topics leaves the topic out, and `promote --force` takes what is copied";

/// By the topic that has it.
async fn stored(target: &Client) -> Result<Vec<(String, MirrorReport)>> {
    let report = |note: MirrorNote| (note.name, MirrorReport::decode(note.value).unwrap_or_default());
    Ok(target.mirror_notes(Kind::Report).await?.into_iter().map(report).collect())
}

/// The items of the reports on these topics. That one of them has no report is an item too.
pub(crate) async fn items_for(target: &Client, topics: &[&str]) -> Result<Vec<Item>> {
    let (mut items, mut unreported) = (Vec::new(), topics.to_vec());
    for (_, report) in stored(target).await? {
        if let Some(pattern) =
            Pattern::parse(&report.topics).ok().filter(|it| topics.iter().any(|topic| it.matches(topic)))
        {
            unreported.retain(|topic| !pattern.matches(topic));
            items.extend(report.items);
        }
    }
    items.extend(unreported.first().map(|&name| Item {
        area: TOPICS.into(),
        name: name.into(),
        text: format!("no mirror has reported on {name} yet"),
        is_missing: true,
    }));
    Ok(items)
}

/// Moves reports from topics that are about to be promoted to those that stay.
pub(crate) async fn hand_over(target: &Client, leaving: &[TargetTopic]) -> Result<()> {
    let (reports, mut staying) = (stored(target).await?, target.mirror_targets().await?);
    let leaving = BTreeSet::from_iter(leaving.iter().map(|topic| &topic.name));
    staying.retain(|topic| topic.stage() == Stage::Copying && !leaving.contains(&topic.name));
    for (_, report) in reports.iter().filter(|(topic, _)| leaving.contains(topic)) {
        let Ok(pattern) = Pattern::parse(&report.topics) else { continue };
        let next = staying.iter().map(|topic| &topic.name).filter(|name| pattern.matches(name)).min();
        if let Some(name) = next.filter(|name| reports.iter().all(|(topic, _)| topic != *name)).cloned() {
            target
                .set_mirror_notes(vec![MirrorNote {
                    name,
                    value: report.encode_to_vec().into(),
                    ..MirrorNote::default()
                }])
                .await?;
        }
    }
    Ok(())
}

pub(crate) fn unfinished(topic: &TargetTopic) -> Option<String> {
    let text = || format!("the promotion of {} is unfinished, so offsets are not copied; repeat it", topic.name);
    (topic.stage() == Stage::Promoting).then(text)
}

pub(crate) fn line(item: &Item) -> String {
    format!("{}: {}", if item.is_missing { "missing" } else { "note" }, item.text)
}

impl Mirror {
    pub(crate) fn found(&self, part: Part, findings: Vec<Finding>) {
        self.report.borrow_mut().set(part, findings, Instant::now());
    }

    /// Reports the outcome of a part, which may have failed as a whole.
    pub(crate) fn examined(&self, part: Part, area: &'static str, outcome: Result<Vec<Finding>>) -> Result<()> {
        let failed = |failure: &Failure| {
            let weight = if failure.is_transient() { Weight::Passing(None) } else { Weight::Blocking };
            vec![weight.finding(area, "", format!("{area} are not copied: {}", failure.message()))]
        };
        outcome.inspect_err(|failure| self.found(part, failed(failure))).map(|findings| self.found(part, findings))
    }

    pub(crate) fn inherit(&self, stored: &[Item]) {
        let overlooked = stored.iter().filter(|it| self.args.overlooks(&it.area, &it.name, self.schemas.is_some()));
        self.report.borrow_mut().inherit(overlooked, Instant::now());
    }

    fn examine_topics(&self) {
        let (plans, mut findings, mut named) = (self.plans.borrow().clone(), Vec::new(), BTreeSet::new());
        for TopicPlan { source, target, action, .. } in plans.iter() {
            let name = &source.name;
            findings.extend(
                target.as_ref().and_then(unfinished).map(|text| Weight::Passing(None).finding(TOPICS, name, text)),
            );
            findings.extend(match action {
                Action::Refuse(why) | Action::Stop(why) => {
                    Some(Weight::Blocking.finding(TOPICS, name, format!("{name} is not copied: {why}; {LEAVE_OUT}")))
                }
                Action::Promoted => None,
                Action::Copy | Action::Retry(_) => self.topic_failures.borrow().get(name).cloned(),
            });
        }
        for ((topic, number), why) in self.stopped.borrow().iter().filter(|((topic, _), _)| named.insert(topic.clone()))
        {
            let text = format!("{topic}/{number} has stopped: {why}; {LEAVE_OUT}");
            let is_reported = findings.iter().any(|it: &Finding| *it.name == **topic && it.weight == Weight::Blocking);
            findings.extend((!is_reported).then(|| Weight::Blocking.finding(RECORDS, topic, text)));
        }
        for copy in self.active.borrow().values() {
            if let Some((offset, since)) = copy.transaction.get().filter(|(_, since)| since.elapsed() > INTERVAL) {
                let text =
                    format!("{} waits for a transaction that is open in the source at offset {offset}", copy.source);
                findings.push(Weight::Passing(Some(since.elapsed())).finding(RECORDS, &copy.source.to_string(), text));
            }
        }
        for topic in BTreeSet::from_iter(self.unchecked.borrow().keys().map(|(topic, _)| topic)) {
            let text =
                format!("{topic} was compacted ahead of the copy, which may have deleted keys until it is compared");
            findings.push(Weight::Remark.finding(RECORDS, topic, text));
        }
        self.found(Part::Topics, findings);
    }

    pub(crate) async fn follow_report(&self) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            if self.report.borrow().has_all_parts() {
                self.store_report().await.iter().filter(|it| it.is_missing).for_each(|item| self.warn(&item.text));
            } else {
                self.examine_topics();
            }
        }
    }

    /// So that nobody takes "complete" to cover these.
    fn unexamined(&self) -> impl Iterator<Item = Item> {
        let areas = [
            (SCHEMAS, "schemas are neither copied nor checked without --from-registry", self.schemas.is_some()),
            (ACLS, "ACLs are not copied without --acls", self.args.acls),
        ];
        let unexamined = areas.into_iter().filter(|(.., is_examined)| !is_examined);
        unexamined.map(|(area, text, _)| Item { area: area.into(), text: text.into(), ..Item::default() })
    }

    /// A failure to store it is only a warning, because the copy matters more.
    pub(crate) async fn store_report(&self) -> Vec<Item> {
        let warn = |failure: &Failure| self.warn(&format!("cannot store the report: {}", failure.message()));
        let stored = stored(&self.target).await.inspect_err(warn).ok();
        self.examine_topics();
        let (plans, topics) = (self.plans.borrow().clone(), self.args.source.topics.text.clone());
        let copied = plans.iter().filter(|it| !matches!(it.action, Action::Promoted | Action::Refuse(_)));
        let copied = Vec::from_iter(copied.filter_map(|plan| Some(&plan.target.as_ref()?.name)));
        let earlier = Vec::from_iter(stored.iter().flatten().filter(|(topic, _)| copied.contains(&topic)));
        let before = Vec::from_iter(earlier.iter().flat_map(|(_, report)| report.items.clone()));
        earlier.first().into_iter().for_each(|(_, report)| self.inherit(&report.items));
        let mut report = MirrorReport { topics, items: self.report.borrow().items(&before, Instant::now()) };
        report.items.extend(self.unexamined());
        if !self.report.borrow().has_all_parts() {
            report.items.extend(Vec::from_iter(before.into_iter().filter(|item| !report.items.contains(item))));
        }
        let Some(&first) = copied.first().filter(|_| stored.is_some()) else { return report.items };
        // Another mirror's report is removed only once. If that mirror still runs, it stores it again.
        let is_new = !self.has_reported.replace(true);
        let outdated = earlier.iter().filter(|(topic, it)| topic != first && (is_new || it.topics == report.topics));
        let mut notes =
            Vec::from_iter(outdated.map(|(topic, _)| MirrorNote { name: topic.clone(), ..MirrorNote::default() }));
        if !earlier.iter().any(|(topic, it)| topic == first && *it == report) {
            notes.push(MirrorNote {
                name: first.clone(),
                value: report.encode_to_vec().into(),
                ..MirrorNote::default()
            });
        }
        if !notes.is_empty() {
            self.target.set_mirror_notes(notes).await.unwrap_or_else(|error| warn(&error.into()));
        }
        report.items
    }

    /// Fails if something is missing that was not accepted.
    pub(crate) fn require_complete(&self) -> Result<()> {
        self.examine_topics();
        let (missing, remarks): (Vec<_>, Vec<_>) =
            self.report.borrow().lasting().into_iter().partition(|it| it.is_missing);
        remarks.iter().for_each(|remark| self.warn(&remark.text));
        let failure = Failure::precondition("a promotion would be incomplete:");
        missing.is_empty().then_some(()).ok_or_else(|| missing.iter().fold(failure, |it, item| it.advised(&item.text)))
    }
}
