//! The names and descriptions of the rules that a run must satisfy. `cargo sim list rules` prints them.
//!
//! This file checks nothing. `rules` checks the per-step rules, `history` checks what clients observed, and the worlds
//! and their runner check the rest.

use std::fmt;

/// A rule, as a broken one is reported.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Rule {
    pub name: &'static str,
    pub what: &'static str,
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name)
    }
}

macro_rules! rules {
    ($(#[$doc:meta])* $group:ident { $($rule:ident = $name:literal => $what:literal,)* }) => {
        $(#[doc = $what] pub const $rule: Rule = Rule { name: $name, what: $what };)*

        $(#[$doc])*
        pub const $group: &[Rule] = &[$($rule,)*];
    };
}

rules! {
    /// Checked at every step of every replica.
    EVERY_STEP {
        ELECTION_SAFETY = "election-safety" => "a term has one leader at most",
        PROMISE_REGRESSED = "promise-regressed" =>
            "term, vote and commit never go back, not even across restarts; a replica votes for one candidate in a \
             term",
        DURABILITY_LOST = "durability-lost" =>
            "a restart finds everything that was reported durable, and nothing that was never written",
        PROMISE_BEFORE_SYNC = "promise-before-sync" =>
            "no append response, vote or message of a term is sent before the state it promises is durable; a \
             response to a leader of an earlier term may refer to entries that the next leader has replaced",
        VOTE_FOR_OUTDATED = "vote-for-outdated" =>
            "a vote goes only to a candidate whose log is as up to date as the voter's",
        VOTE_UNANNOUNCED = "vote-unannounced" =>
            "a replica requests votes only after winning a pre-vote, or during a leadership transfer",
        CAMPAIGN_UNREADY = "campaign-unready" =>
            "a replica campaigns only with a durable log, and after applying all changes of membership that it knows \
             to be committed",
        LOG_MATCHING = "log-matching" => "an index and a term identify one entry and the entire log before it",
        LEADER_INCOMPLETE = "leader-incomplete" => "a leader holds everything that was committed before its term",
        COMMIT_UNSAFE = "commit-unsafe" =>
            "a committed entry is durable on a majority, or was when they acknowledged it, with an entry of the \
             leader's own term at or after it",
        CHANGE_BEFORE_COMMIT = "change-before-commit" =>

            "a leader changes the membership only after an entry of its own term is committed, and after it has applied \
             the change before",
        COMMITTED_CHANGED = "committed-changed" =>
            "what was committed never changes, and nothing that was applied is overwritten",
        APPLIED_GAP = "applied-gap" =>
            "a replica applies entries one after the other, and only those that are durable on its own disk",
        STATE_DIFFERS = "state-differs" =>
            "replicas have the same hash chain, results and state at the same index, and it is what the whole log gives when \
             applied from the beginning",
        SNAPSHOT_WHOLE = "snapshot-whole" =>
            "a snapshot file and the log after it give the digest of the whole log, after any crash or transfer; a \
             damaged file is replaced; whole world only",
        HEALTHY_FENCED = "healthy-fenced" =>
            "no replica is marked as diverged or finds a digest mismatch in its group, unless its own state was \
             forged; whole world only",
        LOG_TIME = "log-time" =>
            "log time does not move further ahead of true time under a leader whose clock a majority \
             contradicts, nor outrun the leader's ticks when its clock jumps; it does not lag once all clocks \
             have been correct for a while; whole world only",
        RETENTION = "retention" =>
            "unless it is trimmed explicitly, a record is deleted only after its topic's retention period, \
             measured in log time and, if no clock was wrong, in true time; whole world only",
        SETTING_HOLDS = "setting-holds" =>
            "once a longer retention is acknowledged, no record is deleted under the previous one; whole world \
             only",
        CONTEXT_REUSED = "context-reused" => "a replica never uses one context for two reads, even across restarts",
        VOTER_REMOVED = "voter-removed" =>
            "no committed configuration has a voter whose replica was removed, unless its topic was deleted; whole world \
             only",
        LAST_COPY = "last-copy" =>
            "a replica is removed only if another has all of its committed entries, or its topic was deleted; \
             whole world only",
        VOTER_UNKNOWN = "voter-unknown" =>
            "no replica becomes a voter before the cluster metadata lists it as a member, which determines what \
             happens to its files; whole world only",
        VOTER_UNFED = "voter-unfed" =>
            "no replica becomes a voter while it lacks entries committed long ago, since appends would wait for \
             it; checked under --restless",
        PLAN_OVERRULED = "plan-overruled" =>
            "a stale replica list or membership report never overrides a later assignment; whole world only",
        MAJORITY_GIVEN_UP = "majority-given-up" =>
            "no node rejoins empty or is retired while a group needs it for a majority, unless an operator \
             forces that; whole world only",
        GENERATIONS_IN_ORDER = "generations-in-order" =>
            "no generation of a consumer group overwrites a later one: a member that left or was replaced is in \
             no generation committed afterwards; whole world only",
        SLEEP_UNMATCHED = "sleep-unmatched" =>
            "a group becomes quiescent only when every member has all entries on its disk",
    }
}

rules! {
    /// Checked on the history when a run is over.
    ON_HISTORY {
        WELL_FORMED = "well-formed" =>
            "the recorded history is well formed: no payload number is used twice; only a simulator bug violates \
             this",
        ACKNOWLEDGED_STAYS = "acknowledged-stays" => "an acknowledged record is at its offset, in every read, for ever",
        VISIBLE_STAYS = "visible-stays" => "a record is never lost once a read returned it or a client received an end offset above it",
        ONE_PAYLOAD = "one-payload" => "an offset has one payload",
        AT_MOST_ONCE = "at-most-once" => "a record is in the log at most once, however often its append was tried",
        DENSE = "dense" => "offsets have no gaps",
        WHOLE_BATCHES = "whole-batches" => "a batch is stored completely and in order, or not at all",
        REAL_TIME = "real-time" =>
            "what was acknowledged or seen before an append was sent has a lower offset; so nothing is seen before it \
             was sent",
        TAIL_LINEARIZABLE = "tail-linearizable" =>
            "a linearizable end offset reflects every earlier acknowledgement, read and end offset",
        FAILED_NEVER_APPEARS = "failed-never-appears" =>
            "an append that definitely failed never appears; nor does one that the log rejected in any attempt \
             for a stale expected offset or fencing token",
        NOTHING_INVENTED = "nothing-invented" => "every record in the log was sent by a client",
        EXPECTED_OFFSET = "expected-offset" => "an append with an expected offset is stored at that offset or not at all",
        SESSION_ORDER = "session-order" => "a session's batches are stored in order, without gaps",
        TERMS_RISE = "terms-rise" => "terms never fall from one offset to a higher one",
        REPLICAS_AGREE = "replicas-agree" => "once all faults are healed and the cluster is idle, all replicas have the same end offset",
        WATCH_FORWARD = "watch-forward" => "a watch never goes back",
        WATCH_COMPLETE = "watch-complete" => "a watch skips no revision",
        WATCH_AGREES = "watch-agrees" => "all watchers of an object receive the same changes",
        LEADERS_RISE = "leaders-rise" =>
            "the terms of a group's leaders in the catalog only rise with the revision, and a term has one leader",
        FENCE_HOLDS = "fence-holds" =>
            "nothing is appended under a lower token than one that the log has seen for that fence, or that a client \
             was told is raised",
        TIME_RISES = "time-rises" =>
            "the log's time never falls from one offset to a higher one, and a record has one time",
        BY_TIME = "by-time" => "the offset for a time is that of the first record at or after it",
        SUBSCRIPTION_GOES_ON = "subscription-goes-on" =>
            "across reconnections, a subscription delivers a partition from the requested start, without gaps or \
             duplicates; it may end with an error",
        AS_MANY_AS_ASKED = "as-many-as-asked" =>
            "a read with a count ends with the batch that holds the last record wanted; an answer has no more bytes \
             than wanted, or one batch",
        SESSION_KEPT = "session-kept" =>
            "a session does not expire early, and a named session that is reopened in time resumes where it \
             stopped",
        KEYS_LINEARIZABLE = "keys-linearizable" =>
            "the operations on each key are linearizable",
        KEY_REVISIONS = "key-revisions" =>
            "a key request sent after a response never gets a lower revision, and a change gets a higher one",
        LEASE_KEPT = "lease-kept" =>
            "a lease lasts its full TTL from each acknowledged renewal, even if the leader fails",
        LOCK_EXCLUSIVE = "lock-exclusive" =>
            "no other client acquires a lock while its holder considers it valid, and tokens increase from \
             holder to holder",
        POSITIONS_KEPT = "positions-kept" => "a consumer group resumes at its last committed offset",
        GENERATION_ENDS = "generation-ends" =>
            "once a member of a consumer group's next generation has resumed, no member of an earlier one \
             commits offsets",
        TOPIC_ALTERED = "topic-altered" => "a topic's settings reflect the latest change",
    }
}

rules! {
    /// Judged by the worlds and by what runs them.
    ON_THE_RUN {
        LIVENESS = "liveness" =>
            "appends resume in bounded time and all replicas converge once all faults are healed, or whenever a \
             majority is mutually connected; expired records are deleted; an upgraded cluster reaches its new \
             feature level; in the core world, trimmed records are deleted",
        LEADER_IN_TIME = "leader-in-time" =>
            "a group whose nodes are all healthy elects a leader in bounded time, despite faults elsewhere; \
             checked under --restless",
        STATUS_TRUE = "status-true" =>
            "the status does not say `all is well` when, for a long time, a voter is missing, down or lagging, \
             membership is changing, or a group has no leader; checked under --restless, and once all faults are \
             healed",
        REPLICAS_KEPT = "replicas-kept" =>
            "once all faults are healed and no replica is moving, each partition has its configured number of \
             voters, on existing nodes; whole world only",
        KEYS_REPLICATED = "keys-replicated" =>
            "a key-value store that is first used during bootstrap has at least three voters; whole world only",
        SETTLES_UNDER_LOAD = "settles-under-load" =>
            "a replica catches up, a drained node empties and a consumer group stabilizes, each in bounded time, \
             while appends continue and another node fails repeatedly; whole world only",
        SNAPSHOT_ARRIVES = "snapshot-arrives" =>
            "a replica that needs a snapshot file catches up in bounded time, even if the sender fails or writes newer \
             ones; whole world only",
        REFUSED_FULL = "refused-full" =>
            "when all disks are full, appends fail with RESOURCE_EXHAUSTED and that reason, end offsets are \
             still served, and appends resume once there is space",
        REFUSED_ALONE = "refused-alone" =>
            "an isolated node rejects appends and end offset requests with UNAVAILABLE, without effect, within \
             two election timeouts",
        SLEEPER_KNOWS = "sleeper-knows" =>
            "a lock holder that was suspended beyond its lease does not consider the lock valid when it wakes, \
             and is notified within seconds; whole world only",
        IDLE_IS_FREE = "idle-is-free" =>
            "idle leases and unknown consumer groups add no work to a cluster at rest, and such groups no memory; whole world only",
        LEADS_ALONE = "leads-alone" => "a leader that reaches no majority steps down; core world only",
        HUNG_DISK_LEADS = "hung-disk-leads" =>
            "a node whose disk has completed no write for a long time leads no group that has other voters; whole world only",
        WIPED_NODE_REFUSED = "wiped-node-refused" =>
            "a node that restarts with an empty directory hosts no group until the cluster has retired the old \
             directory; whole world only",
        OLDER_PROGRAM_REFUSED = "older-program-refused" =>
            "a node that does not support the cluster's feature level receives no messages from its peers; whole \
             world only",
        REPLICA_IN_ONE_PLACE = "replica-in-one-place" =>
            "no two directories are opened as the same replica, even if one is a copy of the other; whole world \
             only",
        DELETED_LEAVES_NOTHING = "deleted-leaves-nothing" =>
            "a working node that is occasionally restarted eventually removes all data of a deleted partition; \
             whole world only",
        MIRROR_EXACT = "mirror-exact" =>
            "a mirrored partition has exactly its source's records up to its promotion, and only local ones after it; \
             they keep their append times and fences, and no session is ahead of them; \
             whole world only",
        ARCHIVE_COMPLETE = "archive-complete" =>
            "every replica of an archived partition returns each committed record from the log start on, by offset \
             and by time, and no aborted one; whole world only",
        ARCHIVE_TIDY = "archive-tidy" =>
            "at rest, the bucket has exactly the listed objects, and none of a deleted topic; whole world only",
        VERIFY_TRUE = "verify-true" =>
            "no replica passes verification while its disk lacks a record, and no intact replica fails it; whole \
             world only",
        WHOLE_OR_NOT_AT_ALL = "whole-or-not-at-all" =>
            "an interrupted operator request takes effect completely or not at all; a half-finished replacement \
             keeps the old directory out, and can be finished; whole world only",
        FILES_SET_ASIDE = "files-set-aside" =>
            "the segments of a replica that was moved away stay on its node, unless the topic is deleted, the partition \
             comes back, or the disk runs low; whole world only",
        RIGHTS_HOLD = "rights-hold" =>
            "once a permission change is acknowledged, every node enforces it, except the nodes named in the \
             response; whole world only",
        AS_MODELLED = "as-modelled" =>
            "a client with exclusive use of its keys, topics, groups or users gets the responses that a simple \
             model predicts; whole world only",
        ID_GIVEN_ONCE = "id-given-once" => "no two producers are ever given the same id; whole world only",
        PRODUCER_GOES_ON = "producer-goes-on" =>
            "a Kafka producer that retries its batches in order gets no error about a sequence gap or a \
             forgotten batch; whole world only",
        READER_GOES_ON = "reader-goes-on" =>
            "Kafka's offsets and errors make no consumer skip or repeat records that nobody trimmed; whole world only",
        ONE_DIVISION = "one-division" =>
            "the members of a generation use one strategy that all support, and get their partitions from one \
             assignment; a replaced static member is rejected; whole world only",
        ONE_OWNER = "one-owner" =>
            "a partition has at most one owner in a consumer group; until a subscriber is removed, its epoch and all \
             partitions that it reads are committed as its own; whole world only",
        MEMBER_KEPT = "member-kept" =>
            "lost responses and delayed heartbeats neither fence a subscriber nor hide an assignment from it; whole \
             world only",
        OWNER_COMMITS = "owner-commits" =>
            "a former owner of a partition cannot overwrite the next one's offset; a continuous owner can commit with \
             an older epoch; whole world only",
        GROUP_SETTLES = "group-settles" =>
            "once faults end, dead subscribers expire and the others get all partitions; whole world only",
        ONE_HOLDER = "one-holder" =>
            "a queue delivers no locked or finished record, expires no lock early, takes acknowledgements only from \
             the holder, and reports only what is committed; whole world only",
        JOB_KEPT = "job-kept" =>
            "a queue delivers committed records unchanged, and keeps each until it is accepted, has a dead letter, or \
             is removed from the log; whole world only",
        QUEUE_DRAINS = "queue-drains" =>
            "once faults end, a worker that accepts every record empties the queue; whole world only",
        ZONES_SPREAD = "zones-spread" =>
            "with three zones, new Raft groups are spread, existing ones become so, and no move worsens the spread; \
             whole world only",
        ZONE_SURVIVED = "zone-survived" =>
            "a spread Raft group acknowledges writes within 3 s of losing a zone, even while it moves; whole world only",
        RACK_READS = "rack-reads" =>
            "a consumer with a rack is sent only to replicas in its zone, and gets every record even if that zone is \
             cut off from the others; whole world only",
        QUOTA_HOLDS = "quota-holds" =>
            "a client that ignores throttle times gets about its quota; whole world only",
        NOBODY_STARVES = "nobody-starves" =>
            "consumers that need more memory than there is all get their records soon, even beside some that have \
             stopped reading; whole world only",
        KEEPS_SERVING = "keeps-serving" =>
            "while a disk is slow or a link is bad, all clients are served, leaders settle, and the status names \
             the cause; whole world only",
        KEY_LINEARIZABLE = "key-linearizable" =>
            "a lookup or a refusal tells what its key was at one moment of the call, and a conditional append is where \
             its condition held; whole world only",
        RETRY_IDENTIFIED = "retry-identified" =>
            "a conditional append without a session is refused, and never stored; whole world only",
        TABLE_KEPT = "table-kept" =>
            "a reader from the start of a compacted topic sees appended records in ascending order, and ends with the \
             table of the raw history, on every replica and after every restore; whole world only",
        COMPACTED_EARLY = "compacted-early" =>
            "a pass removes records only under the policy `compact` and after the minimum lag; a tombstone outlasts \
             its key's older records by `delete.retention.ms`; whole world only",
        PASS_COMPLETE = "pass-complete" =>
            "a finished pass leaves at most one record per key, and a requested pass finishes once all faults are \
             healed; whole world only",
        TABLE_BOUNDED = "table-bounded" =>
            "whatever an operator repeats, a log needs at most three copies of its table, and after a last pass each \
             replica stores about one; whole world only",
        VALUES_ERASED = "values-erased" =>
            "after a requested pass, replaced values leave the segments of every replica in bounded time; whole world \
             only",
        TRANSFER_WHOLE = "transfer-whole" =>
            "a transaction's records and offsets are all committed once, or none is; an acknowledged commit stays, \
             and nothing commits unasked, also after a restore; whole world only",
        READ_COMMITTED = "read-committed" =>
            "a reader of committed records gets all of them, gets no aborted one, and stops at the first open \
             transaction; whole world only",
        TRANSACTIONS_END = "transactions-end" =>
            "the last stable offset reaches the tail once all faults are healed, and after a disaster; whole world only",
        BACKUP_HOLDS = "backup-holds" =>
            "a listed backup is complete; once restored, it has everything committed before it began, nothing \
             outside the old history, and no committed offset beyond its records; a corrupt file is reported by \
             name; whole world only",
        LOSS_NAMED = "loss-named" =>
            "a restore or an unsafe recovery keeps all surviving data, loses records only at or above the offset \
             in the plan, and leaves no committed offset or epoch beyond the records; whole world only",
        GOES_ON_ABOVE = "goes-on-above" =>
            "after a restore or an unsafe recovery, revisions and producer ids continue far above those already \
             issued; whole world only",
        GIVEN_UP_ENDS = "given-up-ends" =>
            "a node that was replaced, or declared lost by an unsafe recovery, exits whenever it is started, and \
             acknowledges nothing; whole world only",
        RECEIPT_IN_HISTORY = "receipt-in-history" =>
            "a record that a restored cluster acknowledges is in its log, even if its producer is older; whole world only",
        READER_IN_ONE_HISTORY = "reader-in-one-history" =>
            "a reader or a bookmark is refused exactly if the log lacks a record that was read; whole world only",
        OLDER_DIRECTORY_NOTICED = "older-directory-noticed" =>
            "a node that starts on an earlier snapshot of its disk exits when it reaches a peer; whole world only",
        RECOVERY_NEEDLESS = "recovery-needless" => "unsafe recovery is never applied to a partition that has a majority; whole world only",
        FORGED_MADE_ANEW = "forged-made-anew" =>
            "a replica whose state was forged is marked as diverged, records the mismatch, and is replaced; \
             whole world only",
        UNBOUNDED = "unbounded" =>
            "replicas and journals stay within their configured limits; core world only",
        READ_WRONG = "read-wrong" =>
            "a replica's entries and records can be read, and are those that were agreed on; core world only",
        REFUSED_UNHARMED = "refused-unharmed" =>
            "a node starts unless its files have more corruption than it tolerates, and never reports corruption \
             in intact files",
        FAILED_UNHARMED = "failed-unharmed" => "a node does not exit unless a fault was injected into it",
        PANIC = "panic" => "nothing panics",
        PROCESS_ENDED = "process-ended" =>
            "the simulator's own process never aborts; only `cargo sim planted` detects this",
        STUCK = "stuck" => "a run finishes in bounded time, not counting waits for a processor",
        MEMORY = "memory" =>
            "a run uses at most 128 MiB, including all simulated disks; only this rule detects an unbounded queue",
        DETERMINISM = "determinism" => "a seed that is run twice gives the same hash",
    }
}
