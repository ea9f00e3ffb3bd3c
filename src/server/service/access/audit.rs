//! The audit log: JSON lines in the node's log, plus the last day's denials in memory.
//!
//! The log shows each caller's first denial per minute, and counts the rest. Both tables are bounded, because
//! unauthenticated clients can fill them.

use super::caller::{Caller, Identity};
use super::AccessControl;
use crate::service::ServiceError;
use balsa_access::{Permission, Refusal, Refusals};
use balsa_common::ids::Incarnation;
use balsa_common::limits::{ERROR_TEXT_BYTES_MAX, REFUSALS_MAX, RIGHT_NAME_BYTES_MAX};
use balsa_common::telemetry::AUDIT;
use balsa_state::access::Access;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{json, Value};
use slog::{info, Logger};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const SUM_UP_EVERY: Duration = Duration::from_secs(60);
const KEPT: Duration = Duration::from_secs(24 * 3_600);
/// Callers that the log names in a minute. It counts all others as one.
const NAMED_MAX: usize = 256;
/// Different refusals that are kept of one caller, so that one with many keys leaves room for the others.
const REFUSALS_OF_ONE_MAX: usize = 200;

/// A directory that has not asked for so long gets a line again.
const ASKED_KEPT: Duration = Duration::from_secs(600);

/// A user, or else a host.
type Who = (Option<Arc<str>>, Arc<str>);

pub(super) struct Audit {
    log: Logger,
    tables: Mutex<Tables>,
}

#[derive(Default)]
struct Tables {
    /// Refusals of this minute that the log does not list.
    repeated: BTreeMap<Who, u64>,
    /// How often each was asked, and when last.
    refusals: BTreeMap<Who, BTreeMap<Permission, (u64, Instant)>>,
    /// The groups that each of those callers last had. Invariant: only callers in `refusals`.
    groups: BTreeMap<Who, Vec<String>>,
    /// Invariant: the number of entries in `refusals`.
    len: usize,
    /// The same of all that found no room.
    unlisted: Option<(u64, Instant)>,
    /// Directories that asked for a place, with each outcome that the log has, and when that came last.
    asked: BTreeMap<(Who, Incarnation, &'static str), Instant>,
}

impl Audit {
    pub fn new(log: Logger) -> Audit {
        Audit { log, tables: Mutex::default() }
    }

    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.tables.lock()
    }
}

impl Tables {
    fn count(&mut self, who: Who, wanted: &Permission, now: Instant) {
        let (start, end) = wanted.names.to_range();
        let own = self.refusals.get(&who);
        let is_listed = own.is_some_and(|own| own.contains_key(wanted));
        let has_room = self.len < REFUSALS_MAX && own.map_or(0, BTreeMap::len) < REFUSALS_OF_ONE_MAX;
        let entry = if is_listed || (has_room && start.len().max(end.len()) <= RIGHT_NAME_BYTES_MAX) {
            self.len += usize::from(!is_listed);
            self.refusals.entry(who).or_default().entry(wanted.clone()).or_insert((0, now))
        } else {
            self.unlisted.get_or_insert((0, now))
        };
        *entry = (entry.0 + 1, now);
    }

    /// Notes an outcome. Whether the log has it already; if the table is full, it never has.
    fn is_told(&mut self, asked: (Who, Incarnation, &'static str), now: Instant) -> bool {
        self.asked.retain(|_, last| now - *last < ASKED_KEPT);
        let has_room = self.asked.len() < NAMED_MAX || self.asked.contains_key(&asked);
        has_room && self.asked.insert(asked, now).is_some()
    }

    /// Forgets what is older than a day, or permitted by now.
    fn thin_out(&mut self, access: &Access, now: Instant) {
        self.refusals.retain(|who @ (user, _), own| {
            let groups = self.groups.get(who).map_or(&[][..], Vec::as_slice);
            let is_permitted =
                |wanted: &Permission| user.as_ref().is_some_and(|user| access.permits_member(user, groups, wanted));
            own.retain(|wanted, (_, last)| now - *last < KEPT && !is_permitted(wanted));
            !own.is_empty()
        });
        self.groups.retain(|who, _| self.refusals.contains_key(who));
        self.len = self.refusals.values().map(BTreeMap::len).sum();
        self.unlisted = self.unlisted.filter(|(_, last)| now - *last < KEPT);
    }
}

impl Caller {
    /// The name that it once proved, whether that still counts or not.
    fn to_who(&self) -> Who {
        let user = match &self.identity {
            Identity::User(name, _) => Some(name.clone()),
            Identity::Node => Some("(a node)".into()),
            Identity::KeyHolder => Some("(a node's key)".into()),
            Identity::Nobody(_) => None,
        };
        (user, self.host.clone())
    }
}

fn bounded(text: &dyn Display) -> String {
    text.to_string().chars().take(ERROR_TEXT_BYTES_MAX).collect()
}

impl AccessControl<'_> {
    fn write_audit(self, outcome: &str, (user, host): &Who, mut line: Value) {
        (line["audit"], line["user"], line["host"]) = (json!(outcome), json!(user.as_deref()), json!(&**host));
        (line["time_ms"], line["node"]) = (json!(self.service.clock().now().0), json!(self.service.node().0));
        info!(self.guard.audit.log, #AUDIT, "{}", line);
    }

    /// Carries out a change, and writes down who asked for it and what came of it. A caller that hangs up half way leaves
    /// its line all the same.
    pub(in crate::service) async fn audited<T, E: Into<ServiceError>>(
        self,
        action: String,
        change: impl std::future::Future<Output = Result<T, E>>,
    ) -> Result<T, ServiceError> {
        self.audited_for(None, action, change).await
    }

    /// The same for what a node's directory asks again and again while it waits: each outcome has one line.
    pub(in crate::service) async fn audited_for<T, E: Into<ServiceError>>(
        self,
        directory: Option<Incarnation>,
        action: String,
        change: impl std::future::Future<Output = Result<T, E>>,
    ) -> Result<T, ServiceError> {
        let mut line = PendingLine { access: self, directory, action, outcome: "unknown" };
        let result = change.await.map_err(Into::into);
        line.outcome = match &result {
            Ok(_) => "done",
            Err(error) if error.may_have_happened() => "unknown",
            Err(_) => "failed",
        };
        result
    }

    pub(super) fn audit_refusal(self, action: &dyn Display, reason: &dyn Display) {
        let (who, mut tables) = (self.service.caller.to_who(), self.guard.audit.tables());
        if let Some(count) = tables.repeated.get_mut(&who) {
            *count += 1;
        } else if tables.repeated.len() >= NAMED_MAX {
            *tables.repeated.entry(Who::default()).or_default() += 1;
        } else {
            self.write_audit("refused", &who, json!({ "action": bounded(action), "reason": bounded(reason) }));
            tables.repeated.insert(who, 0);
        }
    }

    pub(super) fn tally_refusal(self, access: &Access, wanted: &Permission) {
        let who = (self.service.caller.user(access).ok().cloned(), self.service.caller.host.clone());
        let mut tables = self.guard.audit.tables();
        tables.count(who.clone(), wanted, Instant::now());
        if tables.refusals.contains_key(&who) {
            tables.groups.insert(who, self.service.caller.groups().to_vec());
        }
    }

    /// Writes the counts down once a minute, and when it is dropped: a node that stops loses none.
    pub(super) async fn sum_up_refusals(self) {
        loop {
            let _counts = PendingCounts(self);
            tokio::time::sleep(SUM_UP_EVERY).await;
        }
    }

    /// What this node was asked within the last day that the present rights don't permit.
    pub(super) fn refusals_here(self) -> Refusals {
        let mut tables = self.guard.audit.tables();
        tables.thin_out(&self.applied_access(), Instant::now());
        let counts = tables.refusals.iter().flat_map(|((user, host), own)| {
            let refusal = |permission| Refusal { user: user.clone(), host: host.clone(), permission };
            own.iter().map(move |(wanted, (count, _))| (refusal(wanted.clone()), *count))
        });
        let unlisted = tables.unlisted.map_or(0, |(count, _)| count);
        Refusals { counts: counts.collect(), unlisted, silent_nodes: Vec::new() }
    }
}

/// Written when it is dropped.
struct PendingLine<'a> {
    access: AccessControl<'a>,
    directory: Option<Incarnation>,
    action: String,
    outcome: &'static str,
}

impl Drop for PendingLine<'_> {
    fn drop(&mut self) {
        let (who, audit) = (self.access.service.caller.to_who(), &self.access.guard.audit);
        let is_told = |directory| audit.tables().is_told((who.clone(), directory, self.outcome), Instant::now());
        if !self.directory.is_some_and(is_told) {
            self.access.write_audit(self.outcome, &who, json!({ "action": self.action }));
        }
    }
}

/// The refusals that were counted and not listed. When it is dropped they are written, and outdated ones make room.
struct PendingCounts<'a>(AccessControl<'a>);

impl Drop for PendingCounts<'_> {
    fn drop(&mut self) {
        self.0.guard.audit.tables().thin_out(&self.0.applied_access(), Instant::now());
        let repeated = std::mem::take(&mut self.0.guard.audit.tables().repeated);
        for (who, count) in repeated.into_iter().filter(|(_, count)| *count > 0) {
            self.0.write_audit("refused", &who, json!({ "more": count }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_access::{Names, Operation};

    #[test]
    fn one_caller_leaves_room_for_others_and_all_is_forgotten_after_a_day() {
        let (mut tables, now) = (Tables::default(), Instant::now());
        let key = |number: usize| Permission::keys(Operation::Read, Names::one(&number.to_string()));
        (0..REFUSALS_MAX).for_each(|number| tables.count((None, "a".into()), &key(number), now));
        assert_eq!(tables.len, REFUSALS_OF_ONE_MAX);
        (0..REFUSALS_MAX).for_each(|host| tables.count((None, host.to_string().into()), &key(0), now));
        tables.thin_out(&Access::default(), now + KEPT / 2);
        assert_eq!((tables.len, tables.unlisted), (REFUSALS_MAX, Some((REFUSALS_MAX as u64, now))));
        tables.thin_out(&Access::default(), now + KEPT);
        assert_eq!((tables.len, tables.refusals.len(), tables.unlisted), (0, 0, None));
    }

    #[test]
    fn a_refusal_that_is_listed_is_counted_on_though_there_is_no_room_and_kept_for_a_day_from_its_last_time() {
        let (mut tables, now) = (Tables::default(), Instant::now());
        let key = |number: usize| Permission::keys(Operation::Read, Names::one(&number.to_string()));
        (0..REFUSALS_OF_ONE_MAX).for_each(|number| tables.count(Who::default(), &key(number), now));
        tables.count(Who::default(), &key(0), now + KEPT / 2);
        tables.thin_out(&Access::default(), now + KEPT);
        assert_eq!(tables.refusals[&Who::default()], [(key(0), (2, now + KEPT / 2))].into());
    }

    #[test]
    fn a_directory_gets_a_line_again_after_ten_silent_minutes_and_always_if_256_others_have_asked() {
        let (mut tables, now) = (Tables::default(), Instant::now());
        let mut is_told = |directory: u128, seconds| {
            let asked = (Who::default(), Incarnation(directory.to_le_bytes()), "failed");
            tables.is_told(asked, now + Duration::from_secs(seconds))
        };
        assert_eq!([0, 599, 1_198, 1_798].map(|seconds| is_told(0, seconds)), [false, true, true, false]);
        assert!((1..=256).all(|directory| !is_told(directory, 1_798)));
        assert_eq!([0, 255, 256].map(|directory| is_told(directory, 1_798)), [true, true, false]);
    }

    #[test]
    fn a_refusal_is_listed_if_a_right_could_name_both_of_its_ends() {
        for (start, end, listed) in [(1_024, 1_024, 1), (1_025, 1, 0), (1, 1_025, 0)] {
            let (mut tables, names) = (Tables::default(), Names::from_range(&vec![b'a'; start], &vec![b'z'; end]));
            tables.count(Who::default(), &Permission::keys(Operation::Read, names), Instant::now());
            assert_eq!((tables.len, tables.unlisted.is_none()), (listed, listed == 1), "{start} {end}");
        }
    }
}
