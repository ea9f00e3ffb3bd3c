//! The planted bugs: what each does, and which real bug it is modelled on.
//!
//! Each appears in `simulation/probes/` as `planted!("its-name")`, and is inserted where such a bug would occur.
//! `tampering.rs` in that directory imitates bugs inside the raft crate. A test in `tests/pure/tidy.rs` checks that
//! this list matches the probes.
//!
//! The file is long because it is one table, in which bugs are looked up by name.
//!
//! One bug has no natural location. Replicas apply an entry in the turn in which Raft delivers it, so only the disk
//! separates "committed" from "applied". `campaign-with-unapplied-change` therefore creates that gap first.

use crate::faults::FaultClass;
use crate::rule::{self, Rule};
use crate::run::World;

/// A bug that can be switched on.
pub struct Plant {
    /// As in the code.
    pub name: &'static str,
    /// What goes wrong.
    pub what: &'static str,
    /// Whom it happened to, or who warned of it.
    pub incident: &'static str,
    /// In which worlds it can be found.
    pub worlds: &'static [World],
    /// The rule that usually notices it first; under some seeds it is another.
    pub found_by: Rule,
}

const BOTH: &[World] = &[World::Core, World::Whole];
const CORE: &[World] = &[World::Core];
const WHOLE: &[World] = &[World::Whole];

/// All of them: journal and segments, consensus, state machines, the node around them.
pub const PLANTS: &[Plant] = &[
    // Journal
    Plant {
        name: "sync-retried-after-failure",
        what: "a group commit whose write and sync failed is synced again, and counts as durable if that succeeds",
        incident: "PostgreSQL, fsyncgate, 2018; Rebello et al., ATC 2020: the kernel marks pages clean after a failed sync",
        worlds: BOTH,
        found_by: rule::REFUSED_UNHARMED,
    },
    Plant {
        name: "directory-not-synced",
        what: "a small file is replaced by a rename that is not synced: after a power failure the old one is back",
        incident: "Pillai et al., OSDI 2014: most of the systems examined forgot it somewhere",
        worlds: BOTH,
        found_by: rule::REFUSED_UNHARMED,
    },
    Plant {
        name: "boundary-not-recorded",
        what: "an idle journal does not record its sync boundary: corruption in the last group commit is mistaken for \
         a torn write",
        incident: "Alagappan et al., FAST 2018: without a separate record, corruption of the last entry looks like a crash",
        worlds: BOTH,
        found_by: rule::DURABILITY_LOST,
    },
    Plant {
        name: "rot-in-last-commit-cut-as-torn",
        what: "recovery ignores the recorded sync boundary: a corrupt last group commit is truncated although it was \
         acknowledged",
        incident: "ZooKeeper, etcd and others in Alagappan et al., FAST 2018; the reason for TigerBeetle's redundant headers",
        worlds: BOTH,
        found_by: rule::DURABILITY_LOST,
    },
    Plant {
        name: "rot-taken-for-the-end",
        what: "a corrupt group commit in the middle of the journal silently truncates everything after it",
        incident: "Alagappan et al., FAST 2018: LogCabin and ZooKeeper truncated at any bad checksum; NATS 2.12.1, nats-server #7549",
        worlds: BOTH,
        found_by: rule::DURABILITY_LOST,
    },
    Plant {
        name: "recycled-frames-taken-for-new",
        what: "headers are not tied to the current use of their file: old group commits in a recycled file are \
         mistaken for new ones",
        incident: "RocksDB, recycled write-ahead logs against its recovery modes, 2018 and later",
        worlds: BOTH,
        found_by: rule::REFUSED_UNHARMED,
    },
    Plant {
        name: "torn-batch-replayed",
        what: "payload checksums are not verified: the surviving part of a torn group commit is replayed",
        incident: "LevelDB, torn log records replayed where checksums are not verified: Pillai et al., OSDI 2014",
        worlds: BOTH,
        found_by: rule::DURABILITY_LOST,
    },
    Plant {
        name: "appending-behind-a-cut",
        what: "a last group commit that may be only in the page cache counts as synced, and the journal continues \
         after it",
        incident: "PostgreSQL and LMDB in Rebello et al., ATC 2020: after a failed sync and a restart they read what was never written",
        worlds: BOTH,
        found_by: rule::REFUSED_UNHARMED,
    },
    Plant {
        name: "hard-state-lost-at-creation",
        what: "a restart loses the term and vote of a Raft group whose first base has not advanced",
        incident: "CockroachDB: applying a split must keep the vote that the new replica has cast before it, 2016",
        worlds: BOTH,
        found_by: rule::DURABILITY_LOST,
    },
    Plant {
        name: "restatement-older-than-vote",
        what: "a checkpoint rewrites a Raft group's hard state without the vote from an earlier live frame",
        incident: "the hazard of every fuzzy checkpoint (Mohan et al., ARIES, 1992); TiKV's raft-engine guards its log rewrite against it",
        worlds: BOTH,
        found_by: rule::DURABILITY_LOST,
    },
    Plant {
        name: "files-recycled-before-checkpoint",
        what: "older journal files are released before the newest one has a checkpoint of every group",
        incident: "the rule that PostgreSQL's and InnoDB's logs keep: nothing is recycled before the checkpoint is on disk",
        worlds: BOTH,
        found_by: rule::FAILED_UNHARMED,
    },
    Plant {
        name: "unreadable-snapshot-taken-for-none",
        what: "a Raft group starts empty if its state file is corrupt or missing",
        incident: "ZooKeeper, ZOOKEEPER-2325: with all snapshots unreadable a server starts from nothing, 2015",
        worlds: BOTH,
        found_by: rule::COMMITTED_CHANGED,
    },
    // Versions
    Plant {
        name: "unknown-command-skipped",
        what: "an older release skips a committed command that it does not know, and its replica diverges",
        incident: "etcd #6457 of 2016: after a reboot an older version opened what a newer one had written, and the state was damaged",
        worlds: WHOLE,
        found_by: rule::STATE_DIFFERS,
    },
    Plant {
        name: "level-raised-before-it-is-written",
        what: "a new command type is proposed once all nodes support it, although the older version can still open \
         some directories",
        incident: "etcd #12987 of 2021: a request of 3.5 reached members that still ran 3.4, and they crashed",
        worlds: WHOLE,
        found_by: rule::FAILED_UNHARMED,
    },
    Plant {
        name: "newer-snapshot-for-older-nodes",
        what: "snapshots use the newest format, regardless of the other nodes' versions",
        incident: "Kafka, KIP-778: why metadata records use the format of the agreed feature level",
        worlds: WHOLE,
        found_by: rule::LIVENESS,
    },
    // Segments
    Plant {
        name: "base-recorded-before-segments-synced",
        what: "the journal discards entries whose copies in the segments are only in the page cache",
        incident: "the order that Kafka's recovery-point checkpoint has to keep; Pillai et al., OSDI 2014",
        worlds: BOTH,
        found_by: rule::REFUSED_UNHARMED,
    },
    Plant {
        name: "new-segment-name-not-synced",
        what: "a new segment's name is not synced before the base that relies on it",
        incident: "Kafka, KAFKA-3968: a new log segment was synced and its directory was not; fixed in 2021",
        worlds: BOTH,
        found_by: rule::REFUSED_UNHARMED,
    },
    Plant {
        name: "sealed-segment-not-synced",
        what: "a segment is sealed, and no later sync covers it",
        incident: "Pillai et al., OSDI 2014: files that are synced during writing, but not in their final state",
        worlds: BOTH,
        found_by: rule::REFUSED_UNHARMED,
    },
    Plant {
        name: "snapshot-overtakes-a-flush",
        what: "a snapshot's old segments are dropped during a flush, which recreates some of them",
        incident: "Balsa's own simulator; Apache Kafka, KAFKA-15391 and KAFKA-15572, 2023: a flush raced with the removal \
         of its files, which was first tolerated, then serialized",
        worlds: CORE,
        found_by: rule::FAILED_UNHARMED,
    },
    Plant {
        name: "off-by-one-after-install",
        what: "the first entry after a snapshot counts as written, but is never written",
        incident: "dqlite's raft, canonical/raft #149: the start index after a snapshot was wrong, 2020",
        worlds: BOTH,
        found_by: rule::READ_WRONG,
    },
    Plant {
        name: "snapshot-installed-and-log-kept",
        what: "a log replaced by a snapshot remains in memory, and its conflicting entries remain in the journal",
        incident: "Ongaro 2014, 5.3: the follower discards its log; hashicorp/raft #545 cleared stale entries in 2023",
        worlds: BOTH,
        found_by: rule::PANIC,
    },
    // Votes and terms
    Plant {
        name: "vote-not-persisted",
        what: "the hard state goes to disk without the vote",
        incident: "Ongaro 2014, 3.8: a server that forgets its vote may vote twice in a term",
        worlds: BOTH,
        found_by: rule::PROMISE_BEFORE_SYNC,
    },
    Plant {
        name: "term-and-vote-in-two-writes",
        what: "a new term and its vote are persisted in separate writes, the term first",
        incident: "hashicorp/raft keeps term, voted term and candidate under keys of their own, written one by one",
        worlds: BOTH,
        found_by: rule::PROMISE_BEFORE_SYNC,
    },
    Plant {
        name: "vote-before-sync",
        what: "a vote is sent before it is durable",
        incident: "Ongaro 2014, 3.8; the order that etcd's raft asks of each Ready",
        worlds: BOTH,
        found_by: rule::PROMISE_BEFORE_SYNC,
    },
    Plant {
        name: "append-response-before-sync",
        what: "entries are acknowledged to the leader before they are synced",
        incident: "NATS 2.12.1 under Jepsen, 2025, nats-server #7564: acknowledged writes were synced minutes later",
        worlds: BOTH,
        found_by: rule::PROMISE_BEFORE_SYNC,
    },
    Plant {
        name: "message-before-vote-synced",
        what: "a candidate asks for votes before its own is synced: after a crash it can vote for another in that term",
        incident: "raft-rs, asynchronous Ready, 2020: a non-leader's messages must wait for the disk",
        worlds: BOTH,
        found_by: rule::PROMISE_BEFORE_SYNC,
    },
    Plant {
        name: "vote-without-up-to-date-check",
        what: "a replica votes for the first candidate that asks, however short its log",
        incident: "Ongaro 2014, 3.6.1; Kafka's unclean leader election, off by default since KIP-106",
        worlds: BOTH,
        found_by: rule::VOTE_FOR_OUTDATED,
    },
    Plant {
        name: "timer-reset-by-refused-vote",
        what: "a rejected vote request resets the election timer: a candidate that cannot win blocks one that can",
        incident: "Gjengset, Students' Guide to Raft, 2016: livelocks",
        worlds: BOTH,
        found_by: rule::LIVENESS,
    },
    Plant {
        name: "no-pre-vote",
        what: "a node that was disconnected raises its term and deposes a leader that all other nodes can reach",
        incident: "Ongaro 2014, 9.6; Cloudflare's outage of November 2020",
        worlds: BOTH,
        found_by: rule::VOTE_UNANNOUNCED,
    },
    Plant {
        name: "no-check-quorum",
        what: "a leader that receives no messages does not step down, and the followers that it still reaches elect no \
         other",
        incident: "Howard and Abraham, 2020, on Cloudflare's outage: Raft without it is not live under partial partitions",
        worlds: BOTH,
        found_by: rule::LEADS_ALONE,
    },
    // The log and its commit
    Plant {
        name: "prior-term-committed-by-counting",
        what: "a leader commits entries of earlier terms because a majority holds them",
        incident: "Ongaro and Ousterhout 2014, 5.4.2, figure 8",
        worlds: BOTH,
        found_by: rule::COMMIT_UNSAFE,
    },
    Plant {
        name: "uncommitted-records-visible",
        what: "a leader applies, acknowledges and serves entries that are only on its own disk",
        incident: "MongoDB under Jepsen, 2015: dirty reads of writes that were rolled back",
        worlds: BOTH,
        found_by: rule::COMMIT_UNSAFE,
    },
    Plant {
        name: "overwritten-suffix-kept-in-cache",
        what: "entries that a new leader overwrites stay in the cache that Raft reads from",
        incident: "the rule of the entry caches in TiKV and CockroachDB: an append truncates the entries that it replaces",
        worlds: BOTH,
        found_by: rule::APPLIED_GAP,
    },
    Plant {
        name: "truncation-into-the-committed",
        what: "an append truncates everything after its entries, so a delayed append removes acknowledged entries",
        incident: "Gjengset, Students' Guide to Raft, 2016: truncating without a conflict discards acknowledged entries",
        worlds: BOTH,
        found_by: rule::PANIC,
    },
    Plant {
        name: "commit-beyond-last-index",
        what: "heartbeats carry the leader's commit index regardless of the follower's log, and the follower accepts it",
        incident: "etcd, tocommit out of range: #3519 of 2015, #15699 of 2023 and others",
        worlds: BOTH,
        found_by: rule::PANIC,
    },
    Plant {
        name: "commit-beyond-the-matched",
        what: "a follower commits its log up to the leader's commit index, whether or not the entries match",
        incident: "Gjengset, Students' Guide to Raft, 2016: the minimum is with the last new entry, not with the last one",
        worlds: BOTH,
        found_by: rule::COMMITTED_CHANGED,
    },
    Plant {
        name: "commit-index-regressing",
        what: "after a restart the commit index is below the applied index",
        incident: "etcd and raft-rs, applied out of range at start, where a snapshot ran ahead of the hard state",
        worlds: BOTH,
        found_by: rule::PANIC,
    },
    Plant {
        name: "applied-index-ahead-of-data",
        what: "a base's index is ahead of its state: after a restart an entry is never applied",
        incident: "etcd 3.5.0 to 3.5.2, 2022, #13766 and its post mortem: the consistent index was saved ahead of the data",
        worlds: BOTH,
        found_by: rule::PANIC,
    },
    Plant {
        name: "applied-index-behind-data",
        what: "a base's index lags its state: after a restart an entry is applied twice",
        incident: "etcd, 2020, #11651: with authentication on, entries were applied again after a restart",
        worlds: BOTH,
        found_by: rule::PANIC,
    },
    Plant {
        name: "group-asleep-with-unmatched-voter",
        what: "a leader makes its group quiescent while a voter lacks entries, and that voter becomes quiescent too",
        incident: "CockroachDB's quiescence and TiKV's hibernating regions, which must not leave a lagging replica behind",
        worlds: BOTH,
        found_by: rule::SLEEP_UNMATCHED,
    },
    Plant {
        name: "append-merged-behind-a-rejection",
        what: "entries are added to an empty append that a rejection has overtaken: it names a preceding entry that does not exist",
        incident: "raft-rs 0.7 with `batch_append`; found by Balsa's own simulator",
        worlds: BOTH,
        found_by: rule::LOG_MATCHING,
    },
    Plant {
        name: "snapshot-passes-over-its-last-entry",
        what: "a snapshot that ends exactly at the entry that a request waits for leaves the request pending until the \
         next entry",
        incident: "no known incident: a range that has to include its end",
        worlds: CORE,
        found_by: rule::PANIC,
    },
    // Membership
    Plant {
        name: "change-before-term-commit",
        what: "a leader proposes a change of membership before it has committed anything in its term",
        incident: "Ongaro, raft-dev, July 2015: the bug in single-server changes",
        worlds: CORE,
        found_by: rule::CHANGE_BEFORE_COMMIT,
    },
    Plant {
        name: "campaign-with-unapplied-change",
        what: "a replica campaigns while its log is not durable, and so with changes that are committed and not applied",
        incident: "etcd #7280 of 2017 and #12133 of 2020",
        worlds: BOTH,
        found_by: rule::CAMPAIGN_UNREADY,
    },
    Plant {
        name: "removal-left-out-of-base",
        what: "a base keeps the members that were removed: after a restart or a snapshot they are members again",
        incident: "etcd, zombie members: #13196 of 2021, #20967 of 2025",
        worlds: CORE,
        found_by: rule::LIVENESS,
    },
    Plant {
        name: "removed-replica-returning",
        what: "tombstones are ignored: a removed Raft group is hosted again without its earlier votes",
        incident: "the reason for the replica tombstones of CockroachDB and TiKV",
        worlds: WHOLE,
        found_by: rule::DURABILITY_LOST,
    },
    // Reads
    Plant {
        name: "read-index-before-term-commit",
        what: "a new leader serves reads at a commit index that may be older than its predecessor's",
        incident: "Ongaro 2014, 6.4, step 1",
        worlds: BOTH,
        found_by: rule::TAIL_LINEARIZABLE,
    },
    Plant {
        name: "read-index-context-reused",
        what: "read requests reuse contexts: the response to an earlier read is mistaken for that of a later one",
        incident: "raft-rs identifies reads only by their context; seen in Balsa with a deposed leader",
        worlds: BOTH,
        found_by: rule::CONTEXT_REUSED,
    },
    Plant {
        name: "deposed-leader-answers-locally",
        what: "a replica that considers itself the leader serves reads without confirmation from a majority",
        incident: "etcd and Consul under Jepsen, 2014",
        worlds: BOTH,
        found_by: rule::TAIL_LINEARIZABLE,
    },
    Plant {
        name: "read-answered-before-applied",
        what: "a confirmed read is served before the replica has applied up to the read index",
        incident: "Ongaro 2014, 6.4, step 3",
        worlds: BOTH,
        found_by: rule::TAIL_LINEARIZABLE,
    },
    Plant {
        name: "tail-answered-from-own-view",
        what: "a linearizable end offset is served from the node's local state",
        incident: "Consul's default reads under Jepsen, 2014",
        worlds: WHOLE,
        found_by: rule::TAIL_LINEARIZABLE,
    },
    // Answers
    Plant {
        name: "superseded-acknowledged",
        what: "a request that waits for an index is answered when that index is applied, regardless of the entry's term",
        incident: "Gjengset, Students' Guide to Raft, 2016: the term must be compared too",
        worlds: BOTH,
        found_by: rule::PANIC,
    },
    Plant {
        name: "lost-leadership-told-as-refusal",
        what: "a command whose leader lost its leadership is answered as if it had not happened",
        incident: "CockroachDB, 2016: the reason for its AmbiguousResultError",
        worlds: BOTH,
        found_by: rule::AT_MOST_ONCE,
    },
    Plant {
        name: "forwarded-append-acknowledged-by-deposed",
        what: "a forwarded command is acknowledged by a leader that has since lost its leadership",
        incident: "Elasticsearch under Jepsen, 2014: a deposed primary acknowledged writes",
        worlds: WHOLE,
        found_by: rule::ACKNOWLEDGED_STAYS,
    },
    Plant {
        name: "command-forwarded-twice",
        what: "a command is forwarded again after its connection broke",
        incident: "jetcd under Jepsen, 2024: requests that may have happened were sent again",
        worlds: WHOLE,
        found_by: rule::AT_MOST_ONCE,
    },
    // Sessions and other state
    Plant {
        name: "dedup-table-left-out-of-snapshot",
        what: "sessions are not part of the state that is saved and sent",
        incident: "Ongaro 2014, 6.3: sessions belong to the state machine; Redpanda under Jepsen, 2022: idempotent \
         producers duplicated records",
        worlds: BOTH,
        found_by: rule::STATE_DIFFERS,
    },
    Plant {
        name: "dedup-table-only-in-leaders-memory",
        what: "only the leader remembers which batches of a session it has appended",
        incident: "Redpanda under Jepsen, 2022: producer state was lost when the leader changed",
        worlds: BOTH,
        found_by: rule::STATE_DIFFERS,
    },
    Plant {
        name: "unknown-producer-taken-anywhere",
        what: "an unknown producer without a session may start at any sequence number: its earlier records are \
         silently omitted",
        incident: "Apache Kafka, ProducerAppendInfo: without producer state it accepts any sequence number",
        worlds: CORE,
        found_by: rule::ACKNOWLEDGED_STAYS,
    },
    Plant {
        name: "unknown-producers-epoch-goes-on",
        what: "an unknown producer is told to retry under its next epoch, but its current epoch stays valid: in-flight \
         batches are appended twice",
        incident: "the basis of the UNKNOWN_PRODUCER_ID rule: KIP-360, 2019",
        worlds: CORE,
        found_by: rule::AT_MOST_ONCE,
    },
    Plant {
        name: "replaced-member-commits",
        what: "offset commits skip the membership check: a former member overwrites its successor's offsets",
        incident: "Kafka, KIP-1251, 2025: commits were accepted from members whose partitions had been reassigned",
        worlds: WHOLE,
        found_by: rule::GENERATION_ENDS,
    },
    Plant {
        name: "deposed-coordinator-tells-positions",
        what: "a coordinator serves committed offsets from memory without confirming its leadership with a majority",
        incident: "librdkafka #2631, 2019: minutes after the coordinator had moved a consumer still dealt with the old one",
        worlds: WHOLE,
        found_by: rule::POSITIONS_KEPT,
    },
    Plant {
        name: "records-expire-by-a-nodes-clock",
        what: "a record's age is computed from the local clock instead of log time",
        incident: "systemd's journal lost fresh messages when the time jumped: systemd #37272, 2025",
        worlds: WHOLE,
        found_by: rule::RETENTION,
    },
    Plant {
        name: "forgotten-session-taken-for-new",
        what: "a batch is appended although its session is not open: a late retry duplicates its records",
        incident: "Kafka, KIP-360, on UNKNOWN_PRODUCER_ID",
        worlds: BOTH,
        found_by: rule::AT_MOST_ONCE,
    },
    Plant {
        name: "session-expiry-by-local-clock",
        what: "the state machine uses each node's local clock as log time",
        incident: "Ongaro 2014, 6.3: servers must agree on when a session expires",
        worlds: BOTH,
        found_by: rule::STATE_DIFFERS,
    },
    Plant {
        name: "log-time-follows-any-clock",
        what: "a leader uses its clock for timestamps, however far it is from the other clocks and from its own ticks",
        incident: "Kafka, KIP-937: timestamps from the future hold up retention",
        worlds: BOTH,
        found_by: rule::LOG_TIME,
    },
    Plant {
        name: "sequence-gap-admitted",
        what: "a session appends a batch although one before it is missing",
        incident: "Kafka, KIP-98: the reason for OutOfOrderSequence",
        worlds: WHOLE,
        found_by: rule::SESSION_ORDER,
    },
    Plant {
        name: "leader-report-goes-back",
        what: "the catalog lets an older leader's report overwrite a newer leader's",
        incident: "Kafka, KIP-320: stale leader epochs; Kubernetes #59848: watchers that go back in time",
        worlds: WHOLE,
        found_by: rule::LEADERS_RISE,
    },
    Plant {
        name: "watch-skips-a-revision",
        what: "a watcher that lags by several changes does not receive the first",
        incident: "etcd, #15220 of 2023: progress that ran ahead of events, found by its robustness tests",
        worlds: WHOLE,
        found_by: rule::WATCH_COMPLETE,
    },
    Plant {
        name: "log-time-stays-behind",
        what: "log time never catches up after all clocks jump ahead: records appended after a long suspend get old \
         timestamps",
        incident: "an earlier version of Balsa: lagging log time was considered harmless, and reads by time returned old \
         records",
        worlds: WHOLE,
        found_by: rule::LOG_TIME,
    },
    Plant {
        name: "expected-offset-before-session",
        what: "an append's expected offset is checked before its session: the retry of a stored batch is rejected",
        incident: "no known incident: of the orders of these checks only one protects a retry",
        worlds: WHOLE,
        found_by: rule::ACKNOWLEDGED_STAYS,
    },
    Plant {
        name: "named-session-forgotten-in-an-hour",
        what: "a session with a name is kept no longer than one without",
        incident: "Kafka, KAFKA-9144, 2020: the state of producers expired before its time",
        worlds: CORE,
        found_by: rule::SESSION_KEPT,
    },
    Plant {
        name: "limit-lost-where-partitions-are-added",
        what: "a topic that gets partitions and another limit at once keeps the old limit",
        incident: "no known incident: two changes in one command",
        worlds: WHOLE,
        found_by: rule::TOPIC_ALTERED,
    },
    Plant {
        name: "one-fence-too-many",
        what: "a partition accepts one more fence than its snapshots may contain, which makes them unreadable",
        incident: "no known incident: one limit is enforced separately on insertion and on reading",
        worlds: WHOLE,
        found_by: rule::FAILED_UNHARMED,
    },
    Plant {
        name: "watch-resumes-behind-what-is-forgotten",
        what: "a watcher whose revision was compacted receives the remaining changes, and no error",
        incident: "etcd, #19179 of 2025: a watch that began where a compaction had ended missed a deletion",
        worlds: WHOLE,
        found_by: rule::WATCH_COMPLETE,
    },
    Plant {
        name: "room-of-dropped-messages-kept",
        what: "messages queued for an unreachable node are dropped without releasing their space: the outbox fills up \
         over weeks",
        incident: "h2, #334 of 2018: the capacity of streams that were dropped was lost to their connection, which stalled in the end",
        worlds: WHOLE,
        found_by: rule::LIVENESS,
    },
    // The client and its reads
    Plant {
        name: "subscription-goes-back-to-its-last-break",
        what: "a subscription that reconnects begins where it had last reconnected: its reader gets records again",
        incident: "Apache Pulsar's Go client, #605 of 2021: a reader that reconnects is given a message again",
        worlds: WHOLE,
        found_by: rule::SUBSCRIPTION_GOES_ON,
    },
    Plant {
        name: "subscription-skips-to-the-tail",
        what: "a subscription reconnects at the end offset: its reader misses the records in between",
        incident: "librdkafka, #521 of 2016: a consumer whose offset no longer exists silently resumes at the end",
        worlds: WHOLE,
        found_by: rule::SUBSCRIPTION_GOES_ON,
    },
    Plant {
        name: "subscription-goes-on-behind-a-trim",
        what: "a subscription that began at the earliest record silently skips to the new start when the log is \
         trimmed past it",
        incident: "Balsa's own simulator, on a client that asked for the start again whenever it had reconnected",
        worlds: WHOLE,
        found_by: rule::SUBSCRIPTION_GOES_ON,
    },
    Plant {
        name: "last-try-speaks-for-all",
        what: "a client reports only the outcome of its last attempt, although an earlier one may have succeeded",
        incident: "MongoDB's drivers, DRIVERS-2327 of 2022: the error of a retry that wrote nothing hid what the first try may have written",
        worlds: WHOLE,
        found_by: rule::FAILED_NEVER_APPEARS,
    },
    Plant {
        name: "records-before-the-wanted-one-counted",
        what: "a read that starts inside a batch also counts the batch's earlier records, and ends too early",
        incident: "no known incident: reads return entire batches, but count records",
        worlds: WHOLE,
        found_by: rule::TAIL_LINEARIZABLE,
    },
    Plant {
        name: "time-found-behind-its-record",
        what: "a lookup of a record's exact timestamp returns the next record's offset",
        incident: "Kafka on Pulsar, streamnative/kop #334 of 2021: the offset for a time was that of a neighbour",
        worlds: WHOLE,
        found_by: rule::BY_TIME,
    },
    // The node
    Plant {
        name: "sync-of-another-loop-taken-for-own",
        what: "a group commit with writes from several of a node's loops reports the highest write number of all to \
         each loop",
        incident: "no known incident: several writers number their writes to one log",
        worlds: WHOLE,
        found_by: rule::DURABILITY_LOST,
    },
    Plant {
        name: "segments-dropped-before-base-moved",
        what: "files are trimmed to a log start that no durable base records yet: after a crash they are missing",
        incident: "the order that Kafka's log-start-offset checkpoint has to keep (KIP-107)",
        worlds: WHOLE,
        found_by: rule::FAILED_UNHARMED,
    },
    Plant {
        name: "trim-waits-for-appends",
        what: "trimmed data stays on disk until appends advance the base, which never happens on a full disk",
        incident: "an earlier version of Balsa: on a full disk a committed trim freed no space",
        worlds: CORE,
        found_by: rule::LIVENESS,
    },
    Plant {
        name: "hung-disk-leader-goes-on",
        what: "a leader whose sync hangs keeps sending heartbeats, so it is never replaced",
        incident: "Huang et al., Gray Failure, HotOS 2017; CockroachDB's stalled disks that kept their leases",
        worlds: WHOLE,
        found_by: rule::HUNG_DISK_LEADS,
    },
    Plant {
        name: "wiped-founder-votes-again",
        what: "an initial member whose directory was wiped bootstraps again, and votes under its old id with an empty \
         log",
        incident: "Kafka, KIP-853: why each directory has an id of its own; etcd members that re-join over lost data",
        worlds: WHOLE,
        found_by: rule::WIPED_NODE_REFUSED,
    },
    Plant {
        name: "fetched-range-not-checked",
        what: "frames fetched from a peer to repair a segment are accepted unchecked, and one is missing",
        incident: "Alagappan et al., FAST 2018: a repair that trusts a copy spreads its corruption",
        worlds: WHOLE,
        found_by: rule::DENSE,
    },
    // Keys
    Plant {
        name: "keys-read-as-known-here",
        what: "a linearizable read of keys is served from the node's local state",
        incident: "Kingsbury, Jepsen: etcd and Consul, 2014: reads from a node's own state were stale",
        worlds: WHOLE,
        found_by: rule::KEY_REVISIONS,
    },
    Plant {
        name: "watch-forgets-the-rest-of-a-revision",
        what: "a watch delivers only the first of several changes at one revision",
        incident: "python-etcd3 #729 of 2019: changes arrive one at a time, and a client that resumes after the first \
         loses the rest",
        worlds: WHOLE,
        found_by: rule::WATCH_COMPLETE,
    },
    Plant {
        name: "lease-ends-early",
        what: "a lease expires after half of its TTL",
        incident: "no known incident: the simplest way to break a lease",
        worlds: WHOLE,
        found_by: rule::LEASE_KEPT,
    },
    Plant {
        name: "lease-expired-though-renewed",
        what: "a renewal appended between the leader's decision to expire a lease and the expiry is acknowledged, but \
         lost",
        incident: "etcd #12528 of 2020, #15247 of 2023: leases were revoked although their renewals were acknowledged",
        worlds: WHOLE,
        found_by: rule::LEASE_KEPT,
    },
    Plant {
        name: "lease-keeps-keys-that-left-it",
        what: "when a lease ends, it deletes keys that have since been overwritten without the lease",
        incident: "datenlord's etcd-client #52 of 2023: a lease deleted a key that had been put again",
        worlds: WHOLE,
        found_by: rule::KEYS_LINEARIZABLE,
    },
    Plant {
        name: "queue-in-order-of-names",
        what: "a lock's waiters are ordered by key name instead of create revision",
        incident: "the hazard of ZooKeeper's lock recipe when names do not start with their sequence number",
        worlds: WHOLE,
        found_by: rule::LOCK_EXCLUSIVE,
    },
    Plant {
        name: "deadline-exceeded-early",
        what: "etcd's API answers DEADLINE_EXCEEDED just before the client's deadline, so that the client resends a write",
        incident: "Balsa 0.3.0: etcd's Go client applied one put twice",
        worlds: WHOLE,
        found_by: rule::AS_MODELLED,
    },
    // Nodes that come and go
    Plant {
        name: "two-changes-at-once",
        what: "a leader starts a membership change before the previous one is applied",
        incident: "Ongaro 2014, 4.3: with two changes under way two majorities need not have a member in common",
        worlds: BOTH,
        found_by: rule::CHANGE_BEFORE_COMMIT,
    },
    Plant {
        name: "generation-given-twice",
        what: "a replica that replaces another one is given the id of an earlier one, which may have voted",
        incident: "CockroachDB: why a removed replica's tombstone stores the next permitted replica id",
        worlds: WHOLE,
        found_by: rule::DURABILITY_LOST,
    },
    Plant {
        name: "replica-gone-on-silence",
        what: "a node drops a replica that the catalog does not list, before the leader confirms its removal",
        incident: "Balsa: a quickly reverted move left a Raft group with a voter that no longer existed",
        worlds: WHOLE,
        found_by: rule::VOTER_REMOVED,
    },
    Plant {
        name: "learner-taken-for-a-voter",
        what: "the old replica is removed before the new one is a voter: the Raft group is one voter short",
        incident: "etcd's design of learners, 2019: a member counts from when it was promoted, not from when it was added",
        worlds: WHOLE,
        found_by: rule::REPLICAS_KEPT,
    },
    Plant {
        name: "damaged-journal-begins-empty",
        what: "a node with a corrupt journal starts a new one under its old identity, and votes before it is readmitted",
        incident: "Alagappan et al., FAST 2018: nodes that delete a damaged log and rejoin lose what was committed",
        worlds: WHOLE,
        found_by: rule::DURABILITY_LOST,
    },
    Plant {
        name: "removed-member-counted",
        what: "the removal of a member is committed as if that member had agreed to it",
        incident: "Kafka, KIP-853: a voter whose disk was lost must not help to commit its own replacement",
        worlds: BOTH,
        found_by: rule::COMMIT_UNSAFE,
    },
    // What operators ask for
    Plant {
        name: "voter-unknown-to-the-catalog",
        what: "a new replica votes before the catalog records the membership that it joined: reverting the move leaves \
         a voter that no longer exists",
        incident: "Balsa: a partition was lost when a move was quickly reverted",
        worlds: WHOLE,
        found_by: rule::VOTER_UNKNOWN,
    },
    Plant {
        name: "earlier-plan-carried-on",
        what: "the catalog accepts a replica list or membership report that is based on an earlier plan",
        incident: "Balsa: when several nodes joined at once, such lists dropped one of them",
        worlds: WHOLE,
        found_by: rule::PLAN_OVERRULED,
    },
    Plant {
        name: "learner-votes-without-the-log",
        what: "a new replica replaces an old one before it has caught up",
        incident: "Ongaro 2014, 4.2.1: a voter without the log blocks its group until it catches up",
        worlds: WHOLE,
        found_by: rule::VOTER_UNFED,
    },
    Plant {
        name: "trimmed-by-earlier-settings",
        what: "a node deletes records by the retention it knew when its check began, although a longer one has since \
         been acknowledged",
        incident: "Balsa: an entire topic was trimmed 4.6 s after its retention became unlimited",
        worlds: WHOLE,
        found_by: rule::SETTING_HOLDS,
    },
    Plant {
        name: "leader-vouched-for-by-hearsay",
        what: "the status reports the last leader recorded in the catalog, without asking any replica",
        incident: "Balsa: `status --check` said that all was well with a partition that had no leader any more",
        worlds: WHOLE,
        found_by: rule::STATUS_TRUE,
    },
    Plant {
        name: "newcomers-not-told-of",
        what: "the status says that all is well while new replicas are catching up or membership changes are pending",
        incident: "Balsa: a script moved to the next node while the previous one was catching up, and the cluster stopped",
        worlds: WHOLE,
        found_by: rule::STATUS_TRUE,
    },
    Plant {
        name: "files-go-with-their-replica",
        what: "a replica that was moved away is removed with its segments at once",
        incident: "Balsa: no data remained to recover from when a partition's new members were lost",
        worlds: WHOLE,
        found_by: rule::FILES_SET_ASIDE,
    },
    Plant {
        name: "plans-end-with-the-first-leader",
        what: "only the catalog's first leader moves replicas for a drain or a replication change: later leaders do \
         not finish the work",
        incident: "Balsa: a replacement that was interrupted stayed half done",
        worlds: WHOLE,
        found_by: rule::REPLICAS_KEPT,
    },
    Plant {
        name: "older-program-let-in",
        what: "a node connects with a peer that does not support the cluster's feature level",
        incident: "Balsa: an old version restarted during an upgrade, and two replicas had different records at one offset",
        worlds: WHOLE,
        found_by: rule::OLDER_PROGRAM_REFUSED,
    },
    Plant {
        name: "half-replaced-node-let-in",
        what: "a node that peers registered at their own feature level, in order to replace it, is assumed to support \
         that level",
        incident: "Balsa: `node replace` was interrupted during an upgrade, and the old version restarted",
        worlds: WHOLE,
        found_by: rule::WHOLE_OR_NOT_AT_ALL,
    },
    Plant {
        name: "copies-become-one-node",
        what: "a directory that may have been copied before it joined accepts its assigned node id, as do its copies",
        incident: "Balsa 0.2.0; machines that are started from one image",
        worlds: WHOLE,
        found_by: rule::REPLICA_IN_ONE_PLACE,
    },
    Plant {
        name: "tombstones-kept-for-ever",
        what: "each checkpoint of the journal restates the tombstones of all partitions that were ever deleted",
        incident: "Balsa 0.2.0",
        worlds: WHOLE,
        found_by: rule::DELETED_LEAVES_NOTHING,
    },
    Plant {
        name: "short-log-verified-as-equal",
        what: "verification compares the replicas' data, but not where each log starts",
        incident: "Balsa 0.2.0: `balsa verify` called a replica equal that lacked most of the log",
        worlds: WHOLE,
        found_by: rule::VERIFY_TRUE,
    },
    Plant {
        name: "begins-anew-whatever-is-lost",
        what: "a node with an unreadable journal rejoins, although a Raft group has no majority without its old replica",
        incident: "Balsa: a cluster was lost because two volumes were mounted a minute late",
        worlds: WHOLE,
        found_by: rule::MAJORITY_GIVEN_UP,
    },
    Plant {
        name: "newcomer-taken-to-hold-its-partitions",
        what: "replicas assigned to a node that has not started yet count as stored there: if killed while joining, it \
         is never admitted",
        incident: "Balsa: such a node waited for ever",
        worlds: WHOLE,
        found_by: rule::LEADER_IN_TIME,
    },
    // Users and rights
    Plant {
        name: "passed-on-request-speaks-as-the-node",
        what: "a node forwards a request under its own identity, so the receiving node permits everything",
        incident: "Hardy, The Confused Deputy, 1988",
        worlds: WHOLE,
        found_by: rule::RIGHTS_HOLD,
    },
    Plant {
        name: "watch-outlives-its-right",
        what: "a watch is authorized only when it is created",
        incident: "no known incident: a permission that is checked only when a stream opens",
        worlds: WHOLE,
        found_by: rule::RIGHTS_HOLD,
    },
    Plant {
        name: "lagging-node-not-named",
        what: "a permission change assumes that an unresponsive node has applied it",
        incident: "no known incident: a missing response is treated as an acknowledgement",
        worlds: WHOLE,
        found_by: rule::RIGHTS_HOLD,
    },
    Plant {
        name: "revoked-right-back-after-restart",
        what: "a node does not persist that a permission change is committed: it restarts with the old permissions, \
         and keeps them while disconnected",
        incident: "no known incident: Raft lets a restart forget the commit index",
        worlds: WHOLE,
        found_by: rule::RIGHTS_HOLD,
    },
    // Backups and recoveries
    Plant {
        name: "recovery-takes-the-longest-log",
        what: "unsafe recovery chooses the longest log, although a shorter one has a later term",
        incident: "Ongaro 2014, 3.6.1: the later term comes first, the length second",
        worlds: WHOLE,
        found_by: rule::LOSS_NAMED,
    },
    Plant {
        name: "recovery-drops-what-was-not-known-committed",
        what: "unsafe recovery omits entries that the survivor did not know were committed",
        incident: "etcd's --force-new-cluster discards the entries after the commit index",
        worlds: WHOLE,
        found_by: rule::LOSS_NAMED,
    },
    Plant {
        name: "lost-group-goes-before-its-successor-stands",
        what: "the replicas of a lost group are removed before the new group has taken their log over",
        incident: "no known incident: the source of a copy is deleted before the copy is durable",
        worlds: WHOLE,
        found_by: rule::LIVENESS,
    },
    Plant {
        name: "given-up-node-goes-on",
        what: "a node that a recovery declared lost is not notified",
        incident: "no known incident: nodes that were declared lost form a majority of what they consider their cluster",
        worlds: WHOLE,
        found_by: rule::GIVEN_UP_ENDS,
    },
    Plant {
        name: "restored-revisions-given-again",
        what: "a restored key-value store continues with the next revision, which the old cluster already used",
        incident: "Kubernetes, issue 118501: caches missed all changes after etcd was restored",
        worlds: WHOLE,
        found_by: rule::BACKUP_HOLDS,
    },
    Plant {
        name: "every-epoch-ends-at-the-tail",
        what: "every leader epoch is reported to end at the log's end offset, although its records were lost",
        incident: "Kafka, KIP-320: consumers did not notice that the log was truncated under them",
        worlds: WHOLE,
        found_by: rule::LOSS_NAMED,
    },
    Plant {
        name: "position-left-beyond-the-end",
        what: "a committed offset stays beyond the end of a log that has shrunk",
        incident: "no known incident: such a consumer skips the records that are appended next",
        worlds: WHOLE,
        found_by: rule::BACKUP_HOLDS,
    },
    Plant {
        name: "backup-ends-one-entry-early",
        what: "a backup leaves out the last entry of each log",
        incident: "no known incident: only one side treats a range as half-open",
        worlds: WHOLE,
        found_by: rule::BACKUP_HOLDS,
    },
    // States compared
    Plant {
        name: "state-hashed-behind-its-entry",
        what: "a state is hashed at the end of a turn, but the digest is reported for a milestone within that turn",
        incident: "no known incident: replicas apply the same entries in turns of different length",
        worlds: WHOLE,
        found_by: rule::HEALTHY_FENCED,
    },
    Plant {
        name: "condemned-files-adopted",
        what: "a rebuilt replica reuses the segments of a diverged one, and so inherits its state",
        incident: "no known incident: files kept to avoid copying are trusted without checking why they were left",
        worlds: WHOLE,
        found_by: rule::STATE_DIFFERS,
    },
    // Kafka's and etcd's protocols
    Plant {
        name: "producer-id-given-twice",
        what: "a node that fetches a range of producer ids assigns the first one twice",
        incident: "no known incident: the second producer's records would be acknowledged as duplicates, and never stored",
        worlds: WHOLE,
        found_by: rule::ID_GIVEN_ONCE,
    },
    Plant {
        name: "old-offset-in-a-new-topic",
        what: "an offset that a member reached in a deleted topic is committed for the new topic of that name",
        incident: "Kafka before topic ids, KIP-516: a name alone does not say which topic is meant",
        worlds: WHOLE,
        found_by: rule::AS_MODELLED,
    },
    Plant {
        name: "replaced-static-member-goes-on",
        what: "a static member continues under its old id after another has joined with its name",
        incident: "Kafka, KIP-345: the reason for FENCED_INSTANCE_ID",
        worlds: WHOLE,
        found_by: rule::ONE_DIVISION,
    },
    Plant {
        name: "deposed-leader-says-not-appended",
        what: "a batch is reported to a Kafka producer as rejected, although the next leader may commit it",
        incident: "Kafka itself: NOT_LEADER_OR_FOLLOWER may follow a write that persists (Jepsen, Redpanda 21.10.1, 2022)",
        worlds: WHOLE,
        found_by: rule::FAILED_NEVER_APPEARS,
    },
    Plant {
        name: "progress-ahead-of-events",
        what: "a watch receives a progress notification before the events up to that revision",
        incident: "etcd #15220, 2023: Kubernetes resumed from there, and missed them",
        worlds: WHOLE,
        found_by: rule::AS_MODELLED,
    },
    Plant {
        name: "generations-stored-side-by-side",
        what: "a consumer group's next generation does not wait for the previous one, and each first queries the \
         catalog",
        incident: "Balsa 0.2.0: when static members rejoined simultaneously, one was recorded under its old id",
        worlds: WHOLE,
        found_by: rule::GENERATIONS_IN_ORDER,
    },
    Plant {
        name: "holder-trusts-its-uptime",
        what: "a lock holder considers the lock valid although the lease has expired by its wall clock",
        incident: "Balsa 0.2.0: a client whose machine was suspended believed that it still held the lock",
        worlds: WHOLE,
        found_by: rule::SLEEPER_KNOWS,
    },
    // What is idle
    Plant {
        name: "unknown-groups-remembered",
        what: "the coordinator remembers each consumer group that it ever heard of",
        incident: "Balsa 0.2.0: 400,000 heartbeats for unknown groups cost 160 MiB",
        worlds: WHOLE,
        found_by: rule::IDLE_IS_FREE,
    },
    Plant {
        name: "idle-leases-gone-through",
        what: "the key-value store's leader scans all leases on every tick",
        incident: "Balsa 0.2.0: 74,000 leases cost 13 % of a core when idle",
        worlds: WHOLE,
        found_by: rule::IDLE_IS_FREE,
    },
    // New keys
    Plant {
        name: "keys-made-before-the-founders",
        what: "the key-value store's replica count is taken from the catalog's node count before any node is registered",
        incident: "Balsa 0.2.0: puts in a cluster's first half second were acknowledged on one replica",
        worlds: WHOLE,
        found_by: rule::KEYS_REPLICATED,
    },
    Plant {
        name: "tokens-begin-again",
        what: "a recreated key-value store restarts its revisions from the beginning",
        incident: "Balsa 0.2.0: from then on, every fence rejected lock holders",
        worlds: WHOLE,
        found_by: rule::LOCK_EXCLUSIVE,
    },
    // Nodes that come and go
    Plant {
        name: "request-for-a-place-forgotten",
        what: "a node whose files are intact again forgets its request to rejoin, which is granted later",
        incident: "Balsa itself: the node was refused for ever, until an operator replaced it",
        worlds: WHOLE,
        found_by: rule::REPLICAS_KEPT,
    },
    Plant {
        name: "drained-node-keeps-its-replicas",
        what: "replicas move off a leaving node, but not off a drained one",
        incident: "no known incident: a condition omits one of two flags",
        worlds: WHOLE,
        found_by: rule::SETTLES_UNDER_LOAD,
    },
    // Histories
    Plant {
        name: "group-numbers-given-again",
        what: "a restored catalog continues with the next Raft group number, so a new topic gets an old topic's producer ids",
        incident: "Balsa 0.3.0: batches of old and new producers were mistaken for each other's retries, and were never \
         stored",
        worlds: WHOLE,
        found_by: rule::ID_GIVEN_ONCE,
    },
    Plant {
        name: "replaced-node-continues",
        what: "a node whose id belongs to another directory is refused, but not told to exit",
        incident: "Balsa 0.3.0: two replaced nodes elected a leader, and acknowledged appends that nobody else had",
        worlds: WHOLE,
        found_by: rule::GIVEN_UP_ENDS,
    },
    Plant {
        name: "reader-continues-in-another-history",
        what: "the server accepts any bookmark whose offset is within the log",
        incident: "Balsa 0.3.0: a view answered with values that a restore had removed",
        worlds: WHOLE,
        found_by: rule::READER_IN_ONE_HISTORY,
    },
    Plant {
        name: "older-directory-accepted",
        what: "peers do not compare a node's journal with what it has reported as synced",
        incident: "Balsa 0.3.0: after a volume snapshot was restored, two nodes gave different linearizable reads",
        worlds: WHOLE,
        found_by: rule::OLDER_DIRECTORY_NOTICED,
    },
    // Compaction
    Plant {
        name: "backup-keeps-half-a-table",
        what: "a backup that a compaction pass has overtaken keeps its old end",
        incident: "a hazard in the design of compaction: the survivors are stored after that end",
        worlds: WHOLE,
        found_by: rule::BACKUP_HOLDS,
    },
    Plant {
        name: "marks-cleared-with-the-key-map",
        what: "a pass whose key map is full forgets which records are superseded",
        incident: "a hazard in the design of compaction: a value that stays would outlive its tombstone",
        worlds: WHOLE,
        found_by: rule::PASS_COMPLETE,
    },
    Plant {
        name: "keyless-records-compacted",
        what: "a pass removes records without a key",
        incident: "a hazard in the design of compaction: a topic may have them before it becomes compacted",
        worlds: WHOLE,
        found_by: rule::TABLE_KEPT,
    },
    Plant {
        name: "compaction-lag-ignored",
        what: "a pass runs through the tail despite `min.compaction.lag.ms`",
        incident: "a hazard in the design of compaction: a timely consumer must see every update",
        worlds: WHOLE,
        found_by: rule::COMPACTED_EARLY,
    },
    Plant {
        name: "missing-piece-read-as-gap",
        what: "a replica skips a piece that is not in its log",
        incident: "a hazard in the design of compaction: after a snapshot, the state names such pieces",
        worlds: WHOLE,
        found_by: rule::TABLE_KEPT,
    },
    Plant {
        name: "compacted-epoch-ends-at-the-start",
        what: "an epoch whose entries were compacted is said to end at the log's start",
        incident: "a hazard in the design of compaction: Java's consumer would rewind to offset 0",
        worlds: WHOLE,
        found_by: rule::READER_GOES_ON,
    },
    Plant {
        name: "tombstones-expire-at-the-next-pass",
        what: "the second pass removes a tombstone, however soon it follows the first",
        incident: "a hazard in the design of compaction: a reader would keep a deleted value for ever",
        worlds: WHOLE,
        found_by: rule::COMPACTED_EARLY,
    },
    Plant {
        name: "old-reader-led-over-gaps",
        what: "a reader that accepts no gaps gets records after one",
        incident: "a hazard in the design of compaction: released clients assume dense offsets",
        worlds: WHOLE,
        found_by: rule::TABLE_KEPT,
    },
    Plant {
        name: "segments-dropped-with-their-pieces",
        what: "segments are dropped by offset alone, although they contain pieces",
        incident: "a hazard in the design of compaction: an idle partition would lose its table",
        worlds: WHOLE,
        found_by: rule::PASS_COMPLETE,
    },
    Plant {
        name: "pass-outlives-its-settings",
        what: "an open pass continues after its topic's settings have changed",
        incident: "a hazard in the design of compaction: records would go under the policy `delete`",
        worlds: WHOLE,
        found_by: rule::COMPACTED_EARLY,
    },
    Plant {
        name: "replaced-values-left-in-segments",
        what: "after a requested pass, a segment is shortened only if that frees much space",
        incident: "a hazard in the design of compaction: people use tombstones to erase personal data",
        worlds: WHOLE,
        found_by: rule::VALUES_ERASED,
    },
    Plant {
        name: "retention-trims-a-table",
        what: "retention applies to a topic whose policy is `compact` alone",
        incident: "a hazard in the design of compaction: Quix sets `retention.ms` on its changelog topics",
        worlds: WHOLE,
        found_by: rule::RETENTION,
    },
];

/// Those that are hunted in short runs, each of which ends with a disaster.
pub const FOUND_IN_DISASTERS: &[&str] = &[
    "recovery-takes-the-longest-log",
    "recovery-drops-what-was-not-known-committed",
    "lost-group-goes-before-its-successor-stands",
    "given-up-node-goes-on",
    "restored-revisions-given-again",
    "every-epoch-ends-at-the-tail",
    "position-left-beyond-the-end",
    "backup-ends-one-entry-early",
    "group-numbers-given-again",
    "replaced-node-continues",
    "reader-continues-in-another-history",
    "older-directory-accepted",
    "backup-keeps-half-a-table",
];

/// Those that are hunted where operators never rest, and the faults that strike meanwhile: elsewhere what these bugs take
/// hardly ever meets.
pub const FOUND_BY_RESTLESS: &[(&str, &[FaultClass])] = &[
    ("earlier-plan-carried-on", &[FaultClass::Membership]),
    ("learner-votes-without-the-log", &[FaultClass::Membership]),
    ("trimmed-by-earlier-settings", &[FaultClass::Membership]),
    ("files-go-with-their-replica", &[FaultClass::Membership]),
    ("newcomer-taken-to-hold-its-partitions", &[FaultClass::Membership, FaultClass::Kill]),
];

/// Those that are hunted under these faults alone: among all classes theirs strike too seldom.
pub const FOUND_UNDER_FEW_FAULTS: &[(&str, &[FaultClass])] = &[
    ("log-time-follows-any-clock", &[FaultClass::ClockStep, FaultClass::ClockDrift]),
    ("deposed-leader-says-not-appended", &[FaultClass::LeaderFromFollowers]),
    ("progress-ahead-of-events", &[FaultClass::Pause]),
    ("request-for-a-place-forgotten", &[FaultClass::RotBit]),
    ("unknown-command-skipped", &[FaultClass::Upgrade]),
    ("level-raised-before-it-is-written", &[FaultClass::Upgrade]),
    ("deposed-coordinator-tells-positions", &[FaultClass::SplitBrain, FaultClass::Pause]),
    ("last-try-speaks-for-all", &[FaultClass::LeaderFromFollowers, FaultClass::Kill]),
    ("holder-trusts-its-uptime", &[FaultClass::Pause]),
    ("unknown-groups-remembered", &[FaultClass::Pause]),
    ("idle-leases-gone-through", &[FaultClass::Pause]),
    ("lease-expired-though-renewed", &[FaultClass::DiskSlow]),
];
