//! The fault classes, which can be enabled individually, and the events that trigger some faults. Both worlds share
//! them. `cargo sim list faults triggers` prints them.

use std::collections::BTreeSet;
use std::fmt;

/// An enum whose variants have a name for the command line and a sentence on what they mean.
macro_rules! named {
    ($(#[$doc:meta])* $type:ident { $($variant:ident = $name:literal => $what:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum $type { $(#[doc = $what] $variant,)* }

        impl $type {
            pub const ALL: &'static [$type] = &[$($type::$variant,)*];

            pub fn name(self) -> &'static str {
                match self { $($type::$variant => $name,)* }
            }

            pub fn what(self) -> &'static str {
                match self { $($type::$variant => $what,)* }
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

named! {
    /// A class of faults. A seed switches whole classes off (swarm testing).
    FaultClass {
        // Network.
        Loss = "loss" => "individual messages are lost; the whole world drops packets, so connections break and reconnect",
        Delay = "delay" => "messages are delayed at random",
        Reorder = "reorder" => "messages are reordered; in the whole world each connection preserves their order",
        Double = "double" => "messages arrive twice",
        OneWayCut = "one-way-cut" => "one direction between two nodes is cut",
        PartialPartition = "partial-partition" => "some pairs of nodes are disconnected, but no node is isolated",
        Flap = "flap" => "a link goes up and down quickly",
        SlowLink = "slow-link" => "a link is slow for a while",
        SplitBrain = "split-brain" => "the network is partitioned: 2/1, 3/2, 2/2/1",
        LeaderFromFollowers = "leader-from-followers" => "a leader is cut off from its followers, not from clients",
        NodeFromClients = "node-from-clients" => "a node is cut off from clients, not from its peers",
        // Nodes.
        Kill = "kill" =>
            "a process is killed, and its unsynced writes survive; in the whole world some processes shut down \
             gracefully",
        PowerLoss = "power-loss" => "the power of one node fails: unsynced bytes are lost, kept, torn and reordered",
        AllAtOnce = "all-at-once" => "the power of all nodes fails at once",
        Pause = "pause" => "a node stalls for a while",
        Wipe = "wipe" => "a node comes back with an empty directory; it must be rejected, and replaced",
        Membership = "membership" => "replicas are added, removed and replaced",
        Transfer = "transfer" => "leadership is transferred",
        ClockStep = "clock-step" =>
            "a clock jumps; in the whole world all clocks sometimes jump by hours, as after a suspend, and \
             sessions expire",
        ClockDrift = "clock-drift" => "a clock runs fast or slow",
        // Disks.
        WriteFails = "write-fails" => "a write fails",
        SyncFails = "sync-fails" => "a sync fails",
        RotBit = "rot-bit" => "a bit is flipped in a file of a node that is down",
        RotBlock = "rot-block" => "a block is zeroed in a file of a node that is down",
        RotFile = "rot-file" => "a file of a node that is down is deleted, or reverts to an old version",
        DiskFull = "disk-full" => "a disk is full",
        DiskSlow = "disk-slow" => "a disk is slow for a while, for all operations or only for reads",
        DiskHung = "disk-hung" => "a disk stops responding",
        // Versions. Last, since the core world has none.
        Upgrade = "upgrade" =>
            "a node is upgraded to the next release or rolled back, sometimes too late for a rollback",
    }
}

impl FaultClass {
    pub fn from_name(name: &str) -> Option<FaultClass> {
        FaultClass::ALL.iter().copied().find(|one| one.name() == name)
    }
}

named! {
    /// An event that a crash, or another fault, is aimed at.
    Trigger {
        AfterVote = "after-vote" => "a vote was granted, and its write is in flight or was just synced",
        BetweenWriteAndSync = "between-write-and-sync" => "a group commit was written and is not synced",
        AfterSyncBeforeAnswer = "after-sync-before-answer" => "a group commit was synced, and no response has been sent yet",
        SegmentSeal = "segment-seal" => "a segment is being sealed",
        FileRecycling = "file-recycling" => "a journal file is being recycled",
        Rename = "rename" => "a snapshot, base or identity file is renamed to its final name",
        FirstEntryOfTerm = "first-entry-of-term" => "a leader appends the first entry of its term",
        MidTransfer = "mid-transfer" => "leadership is being transferred",
        ConfigurationAppended = "configuration-appended" => "a change of configuration is appended and not applied",
        SnapshotInstall = "snapshot-install" => "a snapshot is being installed",
        BaseMoved = "base-moved" => "a base was recorded",
        GroupCreated = "group-created" => "a group was created",
        JournalIdle = "journal-idle" => "an idle journal has recorded its sync boundary",
        JointEntered = "joint-entered" =>
            "a leader has entered a joint configuration, and has not yet proposed to leave it",
        JointInherited = "joint-inherited" => "a leader was elected in a joint configuration that another one entered",
        // Last, since the core world has no large states.
        SnapshotFile = "snapshot-file" => "a snapshot file is being written, fetched or deleted",
    }
}

named! {
    /// An event that operators wait for where they never rest, to do what seldom meets it by chance.
    Moment {
        MembersChange = "members-change" => "a leader has appended a change of its group's members",
        LeadershipBegins = "leadership-begins" => "a leader has appended the first entry of its term",
        RecordsExpire = "records-expire" => "a leader has found records that may be too old, and has yet to trim them",
    }
}

named! {
    /// Rare things that the whole world makes meet, step by step, in runs that have the classes of faults for it.
    Meeting {
        LateGrant = "late-grant" =>
            "a node asks to rejoin, but resumes with its files, which are intact again; then its request arrives",
        VoterOutAtElection = "voter-out-at-election" =>
            "a leader exits, and its successor finds a reassignment that removes a voter",
        LeadsBehindSnapshot = "leads-behind-snapshot" =>
            "a replica has installed a snapshot; its clock jumps, and it is made the leader",
        PlanChangedBehindVote = "plan-changed-behind-vote" =>
            "a new replica becomes a voter, and the reassignment is reverted before the cluster metadata records \
             that",
        TwoFilesDamaged = "two-files-damaged" => "two files of one node are damaged at once",
        OldProgramLeaves = "old-program-leaves" => "all nodes but one are upgraded, and that one leaves the cluster",
        BatchAtDeafLeader = "batch-at-deaf-leader" =>
            "a Kafka batch reaches a leader that can send to its followers but cannot receive from them",
        ProgressBehindPause = "progress-behind-pause" =>
            "a node stalls after applying a key change, and a watch on that node requests progress",
    }
}

named! {
    /// A small workload that repeats a race which mixed workloads rarely reach.
    Focus {
        Retries = "retries" => "the client times out while it retries an append whose outcome is unknown",
        Trims = "trims" => "a log is trimmed past its subscriptions while they reconnect",
        Leases = "leases" => "leases are renewed just as they expire",
        Compaction = "compaction" => "a topic's settings change during a compaction pass",
        Orphans = "orphans" => "the sweep for orphaned transactions is delayed, or runs beside a stale coordinator replica",
        Aborts = "aborts" => "aborted records are trimmed while a slow disk reads them",
        Recovery = "recovery" => "transactions run during backups, and then partitions lose their majority",
        ByKey = "by-key" => "conditional, plain and transactional writers share the keys of an indexed topic",
        Subscribers = "subscribers" => "consumers with `group.protocol=consumer` keep rebalancing six partitions",
    }
}

/// Classes that are switched on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FaultSet(pub BTreeSet<FaultClass>);

impl FaultSet {
    pub fn all() -> FaultSet {
        FaultSet(FaultClass::ALL.iter().copied().collect())
    }

    pub fn has(&self, class: FaultClass) -> bool {
        self.0.contains(&class)
    }
}

impl fmt::Display for FaultSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.0.iter().map(|class| class.name()).collect();
        f.write_str(&names.join(","))
    }
}
