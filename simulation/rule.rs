//! The rules that a run is held against: what each is called, and what it says. `cargo sim list rules` prints them.
//!
//! Names and sentences alone. Those of every step are checked in `rules`, those on what clients saw in `history`; the
//! rest is judged by the worlds and by what runs them.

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
            "no append response, vote or message of a term leaves before what it promises is durable; an answer to a \
             leader of an earlier term may speak of entries that the next leader has replaced",
        VOTE_FOR_OUTDATED = "vote-for-outdated" =>
            "a vote goes only to a candidate whose log is as up to date as the voter's",
        VOTE_UNANNOUNCED = "vote-unannounced" =>
            "a replica asks for votes only after a majority said that it would give them, or because the leader told \
             it to",
        CAMPAIGN_UNREADY = "campaign-unready" =>
            "a replica campaigns only with a durable log, and after applying all changes of membership that it knows \
             to be committed",
        LOG_MATCHING = "log-matching" => "an index and a term name one entry, with one log before it",
        LEADER_INCOMPLETE = "leader-incomplete" => "a leader holds everything that was committed before its term",
        COMMIT_UNSAFE = "commit-unsafe" =>
            "what is committed is durable on a majority, or was when they acknowledged it, with an entry of the \
             leader's own term at or behind it",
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
        HEALTHY_FENCED = "healthy-fenced" =>
            "no replica is condemned or finds its group in dispute, unless its own state was forged; whole world only",
        LOG_TIME = "log-time" =>
            "the log's time runs no further ahead of the true time under a leader whose clock a majority contradicts, \
             nor beyond the leader's ticks when its clock jumps; once all clocks were right for a while it is not \
             behind; whole world only",
        RETENTION = "retention" =>
            "a record that nobody trims goes only once it is as old as its topic keeps records, by the log's time and, if \
             no clock was wrong, by the true time since it was written; whole world only",
        SETTING_HOLDS = "setting-holds" =>
            "no record goes by an earlier retention of its topic once a longer one was acknowledged; whole world only",
        CONTEXT_REUSED = "context-reused" => "no replica asks for two reads under the same context, in all its lives",
        VOTER_REMOVED = "voter-removed" =>
            "no committed configuration has a voter whose replica was removed, unless its topic was deleted; whole world \
             only",
        LAST_COPY = "last-copy" =>
            "a replica goes only if another one has all that was committed and it had, or its topic was deleted; \
             whole world only",
        VOTER_UNKNOWN = "voter-unknown" =>
            "nobody votes before the catalog has it on record as a member, for that decides what becomes of its files; \
             whole world only",
        VOTER_UNFED = "voter-unfed" =>
            "nobody votes who lacks what was committed long ago: appends would wait for it; judged where operators never \
             rest",
        PLAN_OVERRULED = "plan-overruled" =>
            "no list of replicas, nor a report of members, changes what was wanted after it was made; whole world only",
        MAJORITY_GIVEN_UP = "majority-given-up" =>
            "no node begins anew or is given up while a group has no majority without it, unless an operator forces \
             that; whole world only",
        GENERATIONS_IN_ORDER = "generations-in-order" =>
            "no generation of a consumer group overwrites a later one: a member that has gone or was replaced is in none that \
             is agreed on afterwards; whole world only",
        SLEEP_UNMATCHED = "sleep-unmatched" =>
            "a group becomes quiescent only when every member has all entries on its disk",
    }
}

rules! {
    /// Checked on the history when a run is over.
    ON_HISTORY {
        WELL_FORMED = "well-formed" =>
            "the recorded history makes sense: no payload number is used for two things; only a fault of the \
             simulator breaks it",
        ACKNOWLEDGED_STAYS = "acknowledged-stays" => "an acknowledged record is at its offset, in every read, for ever",
        VISIBLE_STAYS = "visible-stays" => "what a read returned, or lay below a tail that a client was given, stays",
        ONE_PAYLOAD = "one-payload" => "an offset has one payload",
        AT_MOST_ONCE = "at-most-once" => "a record is in the log at most once, however often its append was tried",
        DENSE = "dense" => "offsets have no gaps",
        WHOLE_BATCHES = "whole-batches" => "a batch is there as a whole and in its order, or not at all",
        REAL_TIME = "real-time" =>
            "what was acknowledged or seen before an append was sent has a lower offset; so nothing is seen before it \
             was sent",
        TAIL_LINEARIZABLE = "tail-linearizable" =>
            "a linearizable tail is not behind an earlier acknowledgement, read or tail",
        FAILED_NEVER_APPEARS = "failed-never-appears" =>
            "what definitely failed never appears; nor does what the log itself rejected in one attempt, for an \
             offset it had passed or a token it had seen, whatever became of the other attempts",
        NOTHING_INVENTED = "nothing-invented" => "nothing appears that nobody sent",
        EXPECTED_OFFSET = "expected-offset" => "an append that named the offset it expects is there, or nowhere",
        SESSION_ORDER = "session-order" => "a session's batches lie in its order, without a gap",
        TERMS_RISE = "terms-rise" => "terms never fall from one offset to a higher one",
        REPLICAS_AGREE = "replicas-agree" => "when all is healed and at rest, all replicas end at the same offset",
        WATCH_FORWARD = "watch-forward" => "a watch never goes back",
        WATCH_COMPLETE = "watch-complete" => "a watch skips no revision",
        WATCH_AGREES = "watch-agrees" => "all watchers of a thing are given the same changes",
        LEADERS_RISE = "leaders-rise" =>
            "the terms of a group's leaders in the catalog only rise with the revision, and a term has one leader",
        FENCE_HOLDS = "fence-holds" =>
            "nothing is appended under a lower token than one that the log has seen for that fence, or that a client \
             was told is raised",
        TIME_RISES = "time-rises" =>
            "the log's time never falls from one offset to a higher one, and a record has one time",
        BY_TIME = "by-time" => "the offset for a time is that of the first record at or after it",
        SUBSCRIPTION_GOES_ON = "subscription-goes-on" =>
            "what a subscription gives of a partition, over all its connections, begins where it was asked to, \
             without a gap or a repetition; it may end with an error",
        AS_MANY_AS_ASKED = "as-many-as-asked" =>
            "a read with a count ends with the batch that holds the last record wanted; an answer has no more bytes \
             than wanted, or one batch",
        SESSION_KEPT = "session-kept" =>
            "a session is kept for its time, and a named one that is opened again within it goes on where it stood",
        KEYS_LINEARIZABLE = "keys-linearizable" =>
            "all that clients are told of a key fits one order, in which nothing takes effect before it was asked for or \
             after it was answered",
        KEY_REVISIONS = "key-revisions" =>
            "what is asked of the keys after an answer is told no lower revision, and a change a higher one",
        LEASE_KEPT = "lease-kept" =>
            "a lease has its whole time from each renewal that was acknowledged, whatever becomes of its leader",
        LOCK_EXCLUSIVE = "lock-exclusive" =>
            "while a lock's holder is sure of it nobody else is given it, and tokens rise from holder to holder",
        POSITIONS_KEPT = "positions-kept" => "a group of consumers goes on where it last committed",
        GENERATION_ENDS = "generation-ends" =>
            "once a member of a group's next generation has gone on, none of an earlier one commits positions",
        TOPIC_ALTERED = "topic-altered" => "a topic is as it was last altered",
    }
}

rules! {
    /// Judged by the worlds and by what runs them.
    ON_THE_RUN {
        LIVENESS = "liveness" =>
            "appends resume within a bound and all replicas converge when all is healed, or whenever a majority is \
             mutually connected; records that are too old go; an upgraded cluster reaches its new level; in the core world, what was trimmed is \
             gone",
        LEADER_IN_TIME = "leader-in-time" =>
            "a group whose nodes are all well has a leader within a bound, whatever goes wrong elsewhere; judged where \
             operators never rest",
        STATUS_TRUE = "status-true" =>
            "nobody is told that all is well while a voter is gone, down or far behind, members change, or a group has no \
             leader, and that for long; judged where operators never rest, and once all is healed",
        REPLICAS_KEPT = "replicas-kept" =>
            "when all is healed and nothing moves, each partition has as many voters as its topic wants, on nodes that \
             are there; whole world only",
        KEYS_REPLICATED = "keys-replicated" =>
            "keys that are asked for while the cluster is founded have three voters or more; whole world only",
        SETTLES_UNDER_LOAD = "settles-under-load" =>
            "a replica catches up, a drained node empties and a consumer group settles, each within a bound, while appends \
             go on and another node is struck again and again; whole world only",
        REFUSED_FULL = "refused-full" =>
            "with all disks full, appends are rejected with RESOURCE_EXHAUSTED and that reason while tails are \
             answered, and appends resume once there is room",
        REFUSED_ALONE = "refused-alone" =>
            "a node that is cut off answers appends and tails with UNAVAILABLE, with nothing done, within two \
             election timeouts",
        SLEEPER_KNOWS = "sleeper-knows" =>
            "a lock's holder whose machine slept beyond its lease is not sure of the lock when it wakes, and is told so within \
             seconds; whole world only",
        IDLE_IS_FREE = "idle-is-free" =>
            "idle leases and unknown consumer groups add no work to a cluster at rest, and such groups no memory; whole world only",
        LEADS_ALONE = "leads-alone" => "a leader that reaches no majority steps down; core world only",
        HUNG_DISK_LEADS = "hung-disk-leads" =>
            "a node whose disk has answered no write for long leads no group; whole world only",
        WIPED_NODE_REFUSED = "wiped-node-refused" =>
            "a node that comes back with an empty directory hosts no group before the cluster has given the old one up; \
             whole world only",
        OLDER_PROGRAM_REFUSED = "older-program-refused" =>
            "a node whose program knows less than the cluster's level gets no message from the others; whole world only",
        REPLICA_IN_ONE_PLACE = "replica-in-one-place" =>
            "no two directories are opened as the same replica, though one be a copy of the other; whole world only",
        DELETED_LEAVES_NOTHING = "deleted-leaves-nothing" =>
            "a node that goes on working, and is restarted at times, comes to hold nothing of a deleted partition; whole \
             world only",
        VERIFY_TRUE = "verify-true" =>
            "no replica passes a verification while its disk lacks a record, and no whole one is blamed; whole world only",
        WHOLE_OR_NOT_AT_ALL = "whole-or-not-at-all" =>
            "an operator's request that is broken off happens whole or not at all; a replacement that stays half done keeps \
             the old directory out, and can be finished; whole world only",
        FILES_SET_ASIDE = "files-set-aside" =>
            "the segments of a replica that was moved away stay on its node, unless the topic is deleted, the partition \
             comes back, or the disk runs low; whole world only",
        RIGHTS_HOLD = "rights-hold" =>
            "once a change of rights has answered, nobody is served by a right that it revoked, or refused one that it \
             granted, but on the nodes that it named; whole world only",
        AS_MODELLED = "as-modelled" =>
            "a client that has its keys, topics, groups or users to itself gets the answers of a plain model; whole world only",
        ID_GIVEN_ONCE = "id-given-once" => "no two producers are ever given the same id; whole world only",
        PRODUCER_GOES_ON = "producer-goes-on" =>
            "a Kafka producer that sends its batches again in order hears of no gap and no forgotten batch; whole world only",
        READER_GOES_ON = "reader-goes-on" =>
            "Kafka's offsets and errors make no consumer skip or repeat records that nobody trimmed; whole world only",
        ONE_DIVISION = "one-division" =>
            "the members of a generation have one strategy that all know, and their shares from one division; a static \
             member that was replaced is refused; whole world only",
        BACKUP_HOLDS = "backup-holds" =>
            "a backup that is listed is whole; restored, it has all that was agreed on before it began, nothing else than \
             the old history, and no position beyond its records; a damaged file is named; whole world only",
        LOSS_NAMED = "loss-named" =>
            "after a restore or a recovery all that was left is there, what is gone lies at or above the offset that the \
             plan named, and positions and epochs end where the records do; whole world only",
        GOES_ON_ABOVE = "goes-on-above" =>
            "after a restore or a recovery, revisions and producers' ids go on far above those that were given out; whole \
             world only",
        GIVEN_UP_ENDS = "given-up-ends" =>
            "a node that a recovery has given up, or that was replaced, ends whenever it is started, and acknowledges nothing; whole world only",
        RECEIPT_IN_HISTORY = "receipt-in-history" =>
            "a record that a restored cluster acknowledges is in its log, even if its producer is older; whole world only",
        READER_IN_ONE_HISTORY = "reader-in-one-history" =>
            "a reader or a bookmark is refused exactly if the log lacks a record that was read; whole world only",
        OLDER_DIRECTORY_NOTICED = "older-directory-noticed" =>
            "a node that starts on an earlier snapshot of its disk exits when it reaches a peer; whole world only",
        RECOVERY_NEEDLESS = "recovery-needless" => "no partition is recovered that has a majority; whole world only",
        FORGED_MADE_ANEW = "forged-made-anew" =>
            "a replica whose state was forged is condemned, leaves a verdict, and another takes its place; whole world only",
        UNBOUNDED = "unbounded" =>
            "what replicas and journals hold stays within what their options promise; core world only",
        READ_WRONG = "read-wrong" =>
            "a replica's entries and records can be read, and are those that were agreed on; core world only",
        REFUSED_UNHARMED = "refused-unharmed" =>
            "a node starts if its files were not damaged beyond what it can stand, and finds damage only where there is \
             some",
        FAILED_UNHARMED = "failed-unharmed" => "a node that nothing was done to does not end by itself",
        PANIC = "panic" => "nothing panics",
        PROCESS_ENDED = "process-ended" =>
            "nothing ends the simulator's own process; noticed by `cargo sim planted` alone",
        STUCK = "stuck" => "a run ends, in real time too",
        MEMORY = "memory" =>
            "a run holds no more than 128 MiB at once, all simulated disks included; a queue without a bound shows \
             here alone",
        DETERMINISM = "determinism" => "a seed that is run twice gives the same hash",
    }
}
