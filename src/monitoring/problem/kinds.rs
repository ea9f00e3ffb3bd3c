//! The table of problem kinds: name, severity, visibility, text and advice.
//!
//! Programs depend on the names. Texts and advice may change.
//!
//! `docs/reference/problems.md` is generated from this table. The comment of a kind tells users what it means, and which
//! section of the manual helps.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// The cluster is healthy.
    Note,
    Warning,
    /// Requests fail, or records are lost.
    Critical,
}

/// What all problems of one kind have in common.
pub struct Definition {
    pub name: &'static str,
    pub severity: Severity,
    /// The problem reveals nothing about topics, so every user may see it.
    pub is_public: bool,
    /// Other nodes cannot detect the problem, so they take it from this node's status.
    pub is_local: bool,
    /// A template, in which `{field}` stands for a field of the problem.
    pub text: &'static str,
    /// Empty if the text already says what to do.
    pub advice: &'static str,
    /// For a kind that follows from unreachable nodes: the template to use if they may be running.
    pub doubtful_text: Option<&'static str>,
    /// A status does not stop at the first few partitions, because each may need its own remedy.
    pub lists_all_partitions: bool,
}

const WARNING: Definition = Definition {
    name: "",
    severity: Severity::Warning,
    is_public: false,
    is_local: false,
    text: "",
    advice: "",
    doubtful_text: None,
    lists_all_partitions: false,
};
const CRITICAL: Definition = Definition { severity: Severity::Critical, ..WARNING };
const NOTE: Definition = Definition { severity: Severity::Note, ..WARNING };

impl Definition {
    const fn public(self) -> Definition {
        Definition { is_public: true, ..self }
    }

    const fn local(self) -> Definition {
        Definition { is_local: true, ..self }
    }
}

/// Replaces the advice of a doubtful problem.
pub(super) const ASK_ANOTHER_NODE: &str =
    "Run `balsa status --servers ADDRESS` for another node before you restart or replace any.";
const MOVING: &str = "Do not stop a node until the new replicas have caught up.";
const MOVE_BLOCKED: &str =
    "Start or replace that node, free disk space on it, or choose other nodes with `balsa partition move`.";
const OVERLOAD: &str = "Run `balsa clients`. See `balsa manual troubleshooting/overload`.";
const DEGRADED: &str =
    "Before a restart, run `balsa node can-stop`. See `balsa manual troubleshooting/a-slow-node-or-a-bad-link`.";
const LOST: &str =
    "No running node has a copy to repair from. Start the nodes that are down; `balsa verify` compares replicas.";

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal, $base:expr => { $($field:ident: $value:expr,)* })*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ProblemKind {
            $($(#[$doc])* $kind,)*
        }

        impl ProblemKind {
            pub const ALL: &[ProblemKind] = &[$(ProblemKind::$kind,)*];

            #[must_use]
            pub fn definition(self) -> Definition {
                match self {
                    $(ProblemKind::$kind => Definition { name: $name, $($field: $value,)* ..$base },)*
                }
            }
        }
    };
}

kinds! {
    /// The responding node cannot reach a majority of the nodes that vote on the cluster metadata. It cannot tell
    /// whether they are down or it is cut off itself. Its information is old, and the other problems that it reports
    /// may affect only itself. See docs/troubleshooting.md#a-lost-node.
    NodeInMinority = "node_in_minority", CRITICAL.public() => {
        text: "node {node} reaches no majority, and may be the one that is cut off; its figures are at least {age} old",
        advice: ASK_ANOTHER_NODE,
    }
    /// A node is down, or the responding node cannot reach it. Start it, and stop no other node meanwhile. See
    /// docs/troubleshooting.md#a-lost-node.
    NodeUnreachable = "node_unreachable", WARNING.public() => {
        text: "node {node} is unreachable from node {peer}",
        doubtful_text: Some("node {node} is unreachable from node {peer}"),
        advice: "Check its log and start it; it catches up automatically. If its disk is lost, run `balsa node \
                 replace`.",
    }
    /// A node's disk has less than `reserve_bytes` free, or a write has found no space. See
    /// docs/troubleshooting.md#a-full-disk.
    DiskFull = "disk_full", CRITICAL.public() => {
        text: "the disk of node {node} is full (free space is below the reserve); free some space or delete topics",
        advice: "`balsa topic trim` and `balsa topic delete` work on a full disk. Appends resume automatically.",
    }
    /// A sync of a node's journal has not returned, or a read or write of a segment file has been running for 3 s. See
    /// docs/troubleshooting.md#a-slow-or-hanging-disk.
    DiskHangs = "disk_hangs", WARNING.public() => {
        text: "the disk of node {node} hangs; other nodes lead where they can",
        advice: DEGRADED,
    }
    /// A node's disk takes 400 ms or more to sync, but the node is not so much slower than the others that its leaders
    /// move. See docs/troubleshooting.md#a-slow-node-or-a-bad-link.
    DiskSlow = "disk_slow", NOTE.public() => {
        text: "disk syncs take {count} ms on node {node}; its leaders move only if a majority stays much faster",
    }
    /// A node syncs or responds several times more slowly than the others, so the cluster moves its leaders to other
    /// nodes. It still votes. See docs/troubleshooting.md#a-slow-node-or-a-bad-link.
    NodeSlow = "node_slow", WARNING => {
        text: "node {node} is slow: {detail}; it is demoted, so other nodes lead where they can",
        advice: DEGRADED,
    }
    /// A node that was slow is healthy again, but does not have its leaders back yet. See
    /// docs/troubleshooting.md#a-slow-node-or-a-bad-link.
    NodeRecovering = "node_recovering", NOTE.public() => {
        text: "node {node} was slow; its leaders return if it stays healthy",
    }
    /// An operator has run `balsa node demote`, so the node leads a partition only if no other node can. See
    /// docs/troubleshooting.md#a-slow-node-or-a-bad-link.
    NodeDemoted = "node_demoted", NOTE.public() => {
        text: "node {node} is demoted, and leads only where no other node can; end that with `balsa node demote \
               {node} --undo`",
    }
    /// Two running nodes cannot reach each other directly. A third node reaches both, and relays their messages. See
    /// docs/troubleshooting.md#a-slow-node-or-a-bad-link.
    LinkCut = "link_cut", WARNING.public() => {
        text: "the link between nodes {node} and {peer} is cut; both are running, and other nodes lead where they can",
        advice: DEGRADED,
    }
    /// Two running nodes cannot reach each other, and no third node reaches both. See
    /// docs/troubleshooting.md#a-slow-node-or-a-bad-link.
    NodesSeparated = "nodes_separated", CRITICAL.public() => {
        text: "the link between nodes {node} and {peer} is cut, and no node reaches both; requests through one fail \
               where the other leads",
        advice: DEGRADED,
    }
    /// The network between two nodes loses or delays packets. See docs/troubleshooting.md#a-slow-node-or-a-bad-link.
    LinkSlow = "link_slow", WARNING.public() => {
        text: "the link between nodes {node} and {peer} loses or delays packets; other nodes lead where they can",
        advice: DEGRADED,
    }
    /// A bad link between two nodes works again, but their leaders have not returned yet. See
    /// docs/troubleshooting.md#a-slow-node-or-a-bad-link.
    LinkRecovering = "link_recovering", NOTE.public() => {
        text: "the link between nodes {node} and {peer} was bad; their leaders return if it stays healthy",
    }
    /// A node accepts clients from other machines, and permissions are not fully turned on. See docs/security.md.
    PermissionsOff = "permissions_off", NOTE.local() => {
        text: "permissions are off, but nodes listen beyond loopback: every client that they serve has full access; \
               see `balsa manual security`",
    }
    /// Some nodes have a named listener, and the listed nodes lack it. See docs/production.md#named-listeners.
    ListenerMissing = "listener_missing", WARNING => {
        text: "the listener {detail} is missing on these nodes, so its Kafka clients cannot use what they lead: {nodes}",
        advice: "Add the [listeners.NAME] section to their configuration, and restart them.",
    }
    /// The nodes cannot connect to an address that one node advertises to clients, although the same listener works on
    /// another node. Open the firewall, or correct the address.
    ClientPortClosed = "client_port_closed", WARNING.public() => {
        text: "no node can connect to a client address of node {node}; it leads only where no other node can",
        advice: "Check its firewall, and the address that it advertises.",
    }
    /// A node of another cluster answers at an address that a node of this cluster advertises. Usually this cluster was
    /// restored from a backup, and the old one still runs. See docs/recovery.md#restoring-a-cluster.
    AddressTaken = "address_taken", CRITICAL => {
        text: "another cluster answers at {detail}, which a node advertises, so clients are not sent there",
        advice: "Stop the old nodes, or advertise other addresses. For a drill, restore without --config.",
    }
    /// Two nodes advertise the same address for a named listener. See docs/production.md#named-listeners.
    ListenerShared = "listener_shared", NOTE.local() => {
        text: "node {node} and another advertise the same address for the listener {detail}, so its Kafka clients cannot \
               find the leaders; they need another `advertise`, or `one_address`",
    }
    /// A node's certificate expires in less than 14 days. Replace its certificate files. See
    /// docs/tls.md#changing-certificates.
    CertificateExpiring = "certificate_expiring", NOTE.local() => {
        text: "the certificate of node {node} expires in {age}; see `balsa manual tls/changing-certificates`",
    }
    /// The cluster was stopped for an upgrade, and waits until the named nodes have started with this release or are
    /// declared lost. See docs/upgrade.md#after-a-full-stop.
    UpgradeIncomplete = "upgrade_incomplete", CRITICAL.public() => {
        text: "the cluster's data is from an older release, and is served once these nodes have started with this one: {nodes}",
        advice: "Start them with this release. If a node is gone for good, run `balsa node replace N`. \
                 See `balsa manual upgrade`.",
    }
    /// The cluster metadata has no leader. Partitions that have a leader still serve. See
    /// docs/troubleshooting.md#a-lost-node.
    MetadataLeaderless = "metadata_leaderless", CRITICAL.public() => {
        text: "the cluster metadata has no leader: topics cannot be created or changed",
        advice: "If this lasts more than a few seconds, start the nodes that are down. Appends and reads do not \
                 depend on it.",
        doubtful_text: Some("the cluster metadata has no leader that this node reaches"),
    }
    /// Some partitions have no leader. A new partition is reported only if its first election takes over 10 s. See
    /// docs/troubleshooting.md#a-lost-node.
    PartitionsLeaderless = "partitions_leaderless", CRITICAL => {
        text: "{count} of {total} partitions have no leader",
        advice: "An election takes a second or two. If this lasts, they have no majority: start the nodes that are \
                 down.",
        doubtful_text: Some("{count} of {total} partitions have no leader that this node reaches"),
    }
    /// Some partitions have a replica on a node that is down. Start that node. See docs/troubleshooting.md#a-lost-node.
    UnderReplicated = "under_replicated", WARNING => {
        text: "{count} of {total} partitions have a replica that is down",
        advice: "Another failure may make them unavailable. Do not stop another node.",
        doubtful_text: Some("{count} of {total} partitions have a replica that this node cannot reach"),
    }
    /// At least half of a partition's voting replicas are on nodes that are down or were declared lost, so it cannot
    /// elect a leader. See docs/recovery.md#a-partition-without-a-majority.
    NoMajority = "no_majority", CRITICAL => {
        text: "{log} has no majority without its replicas on nodes {nodes}: start these nodes with their data \
               directories; if the data is lost, `balsa partition recover {log}` recovers from the remaining \
               replicas",
        doubtful_text: Some("{log} has no majority without nodes {nodes}, which this node cannot reach"),
    }
    /// New replicas are copying the logs of partitions that move to other nodes. See docs/nodes.md#moves.
    PartitionsMoving = "partitions_moving", WARNING => {
        text: "{count} of {total} partitions are being reassigned",
        advice: MOVING,
    }
    /// Partitions are moving, and an operator has limited the rate at which their new replicas copy the logs. See
    /// docs/nodes.md#moves.
    CopiesThrottled = "copies_throttled", NOTE => {
        text: "each node copies at most {bytes} bytes per second to new replicas; `balsa partition throttle` changes that",
    }
    /// New replicas are copying the cluster metadata. See docs/nodes.md#moves.
    MetadataMoving = "metadata_moving", WARNING => {
        text: "the replicas of the cluster metadata are being reassigned",
        advice: MOVING,
    }
    /// A move waits for a node that cannot be reached. See docs/nodes.md#moves.
    MoveTargetUnreachable = "move_target_unreachable", WARNING => {
        text: "the reassignment of {log} waits for node {node}, which is unreachable",
        advice: MOVE_BLOCKED,
        doubtful_text: Some("the reassignment of {log} needs node {node}, which this node cannot reach"),
    }
    /// A move waits for a node that was declared lost. See docs/nodes.md#moves.
    MoveTargetLost = "move_target_lost", WARNING => {
        text: "the reassignment of {log} waits for node {node}, which was declared lost",
        advice: MOVE_BLOCKED,
    }
    /// A move waits for a node whose disk is full. See docs/nodes.md#moves.
    MoveTargetFull = "move_target_full", WARNING => {
        text: "the reassignment of {log} waits for node {node}, whose disk is full",
        advice: MOVE_BLOCKED,
    }
    /// A partition has fewer replicas than its replication factor, or has one on a node that is being drained or
    /// removed. No other running node can take a replica of it. See docs/nodes.md#the-replication-factor.
    NoNodeForReplica = "no_node_for_replica", WARNING => {
        text: "{log} needs another replica, but no other node is available: start or add a node, or lower the \
               replication factor with `balsa topic alter {topic} --replication N`",
    }
    /// A partition has fewer replicas than its replication factor, or has one on a node that is being drained or
    /// removed. The nodes that could take a replica lack the disk space for it. Free space, add a node, or lower the
    /// replication factor. See docs/nodes.md#the-replication-factor.
    NoSpaceForReplica = "no_space_for_replica", WARNING => {
        text: "{log} needs another replica, but no other node has {bytes} bytes of disk space for it",
        advice: "Free disk space on another node, or add a node.",
    }
    /// The loss of one zone would leave partitions or the cluster metadata without a majority. Topics with a single
    /// replica do not count. See docs/nodes.md#checking-the-spread.
    DependsOnZone = "depends_on_zone", WARNING => {
        text: "{detail} would not survive the loss of zone {zone}",
        advice: "The cluster spreads replicas by itself. If this lasts, add nodes in other zones, or use 3 or 5 \
                 replicas. See `balsa manual nodes/checking-the-spread`.",
    }
    /// The cluster uses zones, but the nodes that can take replicas are in fewer than three, so it may not survive the
    /// loss of one. See docs/nodes.md#checking-the-spread.
    TooFewZones = "too_few_zones", WARNING => {
        text: "surviving the loss of a zone takes three zones, but replicas can be placed only in {detail}",
        advice: "Add nodes in another zone. A cluster that is meant to run in one zone should set none.",
    }
    /// Only some nodes have a zone, so the cluster may not survive the loss of one. See
    /// docs/nodes.md#checking-the-spread.
    NodesWithoutZone = "nodes_without_zone", WARNING => {
        text: "the cluster uses zones, but these nodes have none: {nodes}",
        advice: "Set `zone` in their configuration files, and restart them one at a time.",
    }
    /// A node's certificate has expired, or the node cannot load its changed certificate files and still uses the old
    /// ones. Replace the files before you restart the node. See docs/tls.md#changing-certificates.
    CertificateUnusable = "certificate_unusable", WARNING => {
        text: "node {node} needs new certificate files before it is restarted: {detail}",
    }
    /// A node cannot fetch the signing keys of an identity provider, and keeps using the last ones. Check the provider,
    /// and the node's route to it. See docs/identity-providers.md#signing-keys.
    IssuerUnavailable = "issuer_unavailable", WARNING.local() => {
        text: "node {node} cannot update the keys of issuer {detail}",
        advice: "Check the identity provider. Local users and tokens with known keys keep working.",
    }
    /// A node's replicas are still copying log entries that they have missed. See docs/troubleshooting.md#a-lost-node.
    CatchingUp = "catching_up", WARNING.local() => {
        text: "node {node} is catching up on {count} of the Raft groups that node {peer} leads",
        advice: "Do not stop another node until it has caught up.",
    }
    /// A file with records is damaged, and no running node can repair it. The reported range covers the whole file,
    /// most of which may be intact. See docs/troubleshooting.md#damage.
    RecordsLost = "records_lost", CRITICAL.local() => {
        text: "node {node} has lost records of {log} between offsets {start} and {end}: {detail}",
        advice: LOST,
        lists_all_partitions: true,
    }
    /// A file of the cluster metadata is damaged, and no running node can repair it. See
    /// docs/troubleshooting.md#damage.
    MetadataEntriesLost = "metadata_entries_lost", CRITICAL.local() => {
        text: "node {node} has lost log entries of the cluster metadata: {detail}",
        advice: LOST,
    }
    /// A node cannot open its damaged replica of a partition that has at least three replicas, so the cluster can
    /// rebuild it from the others. The node's replicas of other partitions still serve. See
    /// docs/troubleshooting.md#damage.
    ReplicaDamaged = "replica_damaged", WARNING.local() => {
        text: "node {node} cannot open its replica of {log} ({detail}); it is rebuilt if the other replicas are a \
               majority",
    }
    /// A node cannot open its damaged replica of a partition that has only one or two replicas, so no majority remains
    /// to rebuild it. The node's replicas of other partitions still serve. See docs/troubleshooting.md#damage.
    ReplicaNeedsRecovery = "replica_needs_recovery", WARNING.local() => {
        text: "node {node} cannot open its replica of {log} ({detail}); put its files back and restart the node, or \
               run `balsa partition recover {log}`",
    }
    /// A node has started from an older copy of its data directory. See
    /// docs/troubleshooting.md#an-older-copy-of-a-directory.
    NodeRolledBack = "node_rolled_back", CRITICAL.public().local() => {
        text: "node {node} is missing data that it acknowledged: its data directory is an older copy or a \
               duplicate; it is rebuilt from the other nodes, and its log shows whether that is blocked",
    }
    /// A node has started from an older copy of its data directory, and too few other nodes remain to rebuild it. See
    /// docs/troubleshooting.md#an-older-copy-of-a-directory.
    MajorityRolledBack = "majority_rolled_back", CRITICAL.public().local() => {
        text: "node {node} is missing data that it acknowledged: its data directory is an older copy or a \
               duplicate; the other nodes are not a majority, so put the newest directories back, or stop all nodes \
               and run `balsa recover`",
    }
    /// Replicas have committed different entries after a node started from an older copy of its data directory. This
    /// needs a recovery. See docs/troubleshooting.md#an-undetected-older-copy.
    LogForked = "log_forked", CRITICAL.local() => {
        text: "{log} has forked: node {node} has committed entries that its leader, node {peer}, lacks",
        advice: "Keep the data directories of all nodes, and see \
                 `balsa manual troubleshooting/an-undetected-older-copy`.",
    }
    /// A replica has computed a state from the log that differs from the majority's. See
    /// docs/troubleshooting.md#states-that-differ.
    ReplicaDiverged = "replica_diverged", WARNING.local() => {
        text: "node {node} took its replica of {log} offline: its state diverged from the majority's at log index \
               {index}",
        advice: "The replica is rebuilt. Do not stop another node until then, and test that machine's memory.",
        lists_all_partitions: true,
    }
    /// Two replicas have computed different states from the log, and it is unknown which is right. Both still serve.
    /// See docs/troubleshooting.md#states-that-differ.
    StateMismatch = "state_mismatch", CRITICAL.local() => {
        text: "the state of {log} differs between nodes {node} and {peer}, and no third replica can break the tie",
        advice: "Start the nodes that are down. If that does not resolve it, stop the node that you do not trust.",
        lists_all_partitions: true,
    }
    /// The replicas have computed different states from the log, and none of these has a majority. See
    /// docs/troubleshooting.md#states-that-differ.
    NoAgreedState = "no_agreed_state", CRITICAL.local() => {
        text: "{log} is offline on node {node}: no majority of replicas agrees on the state at log index {index} \
               ({detail})",
        advice: "Restart the nodes that host it, one at a time. Each rebuilds its state from the log.",
        lists_all_partitions: true,
    }
    /// A node has kept the files of a diverged replica for analysis. See docs/troubleshooting.md#states-that-differ.
    FilesQuarantined = "files_quarantined", NOTE.local() => {
        text: "node {node} has quarantined a replica of {log} whose state diverged at log index {index}; please \
               report this, then empty `evidence/` in its data directory",
        lists_all_partitions: true,
    }
    /// The consumer groups that are in use take over 90% of the space for groups and their offsets. Delete groups, or
    /// commit shorter metadata. See docs/reference/limits.md#groups-of-consumers.
    ConsumerGroupsNearlyFull = "consumer_groups_nearly_full", WARNING.local() => {
        text: "consumer group storage is nearly full, and new groups will be rejected; free space with `balsa \
               consumers delete`",
    }
    /// The keys in the key-value store take over 90% of their quota. See docs/keys.md#quota.
    KeysNearlyFull = "keys_nearly_full", WARNING.local() => {
        text: "the keys use over 90% of their quota, at which puts fail; delete keys, or raise it with `balsa kv \
               quota`",
    }
    /// A compaction pass cannot continue. See docs/troubleshooting.md#compaction-is-stuck.
    CompactionStuck = "compaction_stuck", WARNING.local() => {
        text: "compaction of {log} is stuck on node {node}: {detail}",
        advice: "The partition grows until the pass continues. See `balsa manual troubleshooting/compaction-is-stuck`.",
    }
    /// A record that was appended before the topic got its key index is not in the partition to which its key belongs.
    /// Name the producers' partitioner, or copy the topic. See docs/records-by-key.md#adding-an-index.
    IndexUnusable = "index_unusable", WARNING => {
        text: "the key index of {log} answers no lookups: {detail}",
        advice: "Name the producers' partitioner with `balsa topic alter --index`, or remove the index with --no-index.",
        lists_all_partitions: true,
    }
    /// A node is rebuilding a key index, or cannot write the files of the index. See docs/records-by-key.md.
    IndexBehind = "index_behind", WARNING.local() => {
        text: "the key index of {log} does not keep up on node {node}: {detail}",
        advice: "Lookups fail on that node meanwhile. Wait for a rebuild to end, or check its disk and the archive.",
    }
    /// A node may soon have too little disk space for a compaction pass. See
    /// docs/troubleshooting.md#compaction-is-stuck.
    CompactionShortOfSpace = "compaction_short_of_space", WARNING.local() => {
        text: "compaction of {log} may soon lack disk space: {detail}",
        advice: "Free disk space now. See `balsa manual troubleshooting/compaction-is-stuck`.",
    }
    /// Work queues contain failed jobs, which wait until you requeue or discard them. See docs/queues.md#failed-jobs.
    JobsFailed = "jobs_failed", WARNING => {
        text: "these share groups have failed jobs: {detail}; `balsa consumers requeue GROUP` runs them again",
        advice: "Requeue or discard them before retention deletes their records. \
                 See `balsa manual queues/failed-jobs`.",
    }
    /// A work queue is so full of failed jobs that it delivers no more. Requeue or discard them. See
    /// docs/queues.md#failed-jobs.
    QueueStopped = "queue_stopped", CRITICAL.local() => {
        text: "share group {detail} gets no more jobs from {log}, because its queue is full of failed ones",
        advice: "Run `balsa consumers requeue GROUP`. See `balsa manual queues/failed-jobs`.",
    }
    /// Records were deleted before a consumer group had read them. Reset or delete the group, and keep records longer.
    /// See docs/consumer-groups.md#added-partitions-and-deleted-records.
    OffsetsTrimmed = "offsets_trimmed", NOTE => {
        text: "records were deleted before these consumer groups read them: {detail}; `balsa consumers reset` says where \
               a group resumes",
    }
    /// Failed jobs cannot be written to their dead-letter topic. See docs/queues.md#dead-letters.
    DeadLettersStuck = "dead_letters_stuck", WARNING.local() => {
        text: "node {node} cannot write the dead letters of {log}: {detail}",
        advice: "The failed records wait, and many of them stop the queue. See `balsa manual queues/dead-letters`.",
    }
    /// A queue writes its dead letters with the permissions of the user who set them up. Permissions are on, but these
    /// were set up without a login, so they are not written. See docs/queues.md#permissions.
    DeadLettersWithoutAuthor = "dead_letters_without_author", WARNING => {
        text: "the dead letters of these share groups are held, because they were set up without a login: {detail}",
        advice: "Set them again with `balsa consumers alter GROUP --dead-letters TOPIC`. \
                 See `balsa manual queues/permissions`.",
    }
    /// Release 0.4.0 has stored a Protobuf schema in which producers and Java consumers may number the nested messages
    /// differently. See docs/schema-formats.md#message-indexes.
    SchemaIndexesDiffer = "schema_indexes_differ", NOTE => {
        text: "Java consumers may read a nested Protobuf message as another one, in these schemas from 0.4.0: {detail}",
        advice: "Run `balsa schema delete SUBJECT VERSION`, and register the schema again. \
                 See `balsa manual schema-formats/message-indexes`.",
    }
    /// The locks and acknowledgements of a work queue take more space in a partition than its retention by size allows,
    /// and over three times as much as its records. See docs/queues.md#retention.
    QueueBookkeepingLarge = "queue_bookkeeping_large", WARNING.local() => {
        text: "locks and acknowledgements take {bytes} bytes in {log}, beyond its size limit and far more than its records",
        advice: "Trim the finished records, or set a retention by age. See `balsa manual queues/retention`.",
    }
    /// A transaction has been open for at least 5 s, and holds back the readers of committed records. See
    /// docs/troubleshooting.md#a-transaction-holds-back-readers.
    TransactionOpen = "transaction_open", NOTE.local() => {
        text: "a transaction of {detail}, open for {age}, holds back readers of {log} at offset {start}; see `balsa \
               transaction list`",
    }
    /// A transaction has been open for at least 15 minutes, and holds back the readers of committed records. See
    /// docs/troubleshooting.md#a-transaction-holds-back-readers.
    TransactionStuck = "transaction_stuck", WARNING.local() => {
        text: "a transaction of {detail}, open for {age}, holds back readers of {log} at offset {start}; restart its \
               producer, or discard its records with `balsa transaction abort`",
    }
    /// Some topics are copies that a mirror, `balsa restore --topic` or `balsa archive rebuild` fills. Clients cannot
    /// append to them until they are promoted. See docs/mirror.md.
    TopicsMirrored = "topics_mirrored", NOTE => {
        text: "these topics are mirrored, and read-only: {detail}; see `balsa mirror status`",
    }
    /// The source of a mirror has something that this cluster would lack after a promotion, such as committed offsets
    /// or ACLs.
    MirrorIncomplete = "mirror_incomplete", WARNING => {
        text: "a promotion would be incomplete: {detail}",
        advice: "Run `balsa mirror status`, and see `balsa manual mirror/the-report`.",
    }
    /// The copy of a mirrored partition is at least a minute behind its source. See
    /// docs/troubleshooting.md#a-mirror-lags.
    MirrorLagging = "mirror_lagging", WARNING.local() => {
        text: "the mirror of {log} lags by {age}; see `balsa mirror status`",
        advice: "Check that `balsa mirror run` is running and reaches the source.",
    }
    /// A mirror cannot continue to copy a partition. Until it can, no committed offsets are copied either.
    MirrorStopped = "mirror_stopped", WARNING.local() => {
        text: "the mirror of {log} has stopped: {detail}",
        advice: "See `balsa manual mirror/when-a-mirror-stops`.",
    }
    /// A node cannot upload or delete a partition's objects in the archive. Records that are not uploaded accumulate on
    /// the local disks. The node also reports this if the partition's folder has objects that a clone of the cluster
    /// wrote, and then deletes nothing there; see docs/archive.md#clusters-cloned-from-disk-snapshots.
    ArchiveFailing = "archive_failing", WARNING.local() => {
        text: "node {node} cannot upload or delete objects of {log}, of which {bytes} bytes are pending: {detail}",
        advice: "Fix the cause before the disks are full. See `balsa manual archive/when-the-store-fails`.",
    }
    /// An upload of a partition to the archive has been due for at least a minute, although no failure is reported. See
    /// docs/archive.md#when-the-store-fails.
    ArchiveLagging = "archive_lagging", WARNING.local() => {
        text: "the uploads of {log} have lagged for {age}, and {bytes} bytes wait on the local disks",
        advice: "This is normal after a large topic opts in. Check that PENDING falls in `balsa archive status`.",
    }
    /// A node cannot reach the archive's store, so it cannot serve records that are only in the archive.
    ArchiveUnreachable = "archive_unreachable", WARNING.local() => {
        text: "node {node} cannot read archived records: {detail}",
        advice: "Their readers wait. See `balsa manual archive/when-the-store-fails`.",
    }
    /// An archived object is missing or has changed.
    ArchiveDamaged = "archive_damaged", WARNING.local() => {
        text: "the archive of {log} is unreadable from offset {start}: {detail}",
        advice: "Run `balsa verify --archive`. See `balsa manual archive/damage`.",
    }
    /// A node has failed to delete the objects of a deleted topic, so they still take space in the archive. See
    /// docs/archive.md#when-the-store-fails.
    ArchiveCleanupFailing = "archive_cleanup_failing", NOTE.local() => {
        text: "node {node} cannot delete the archived objects of a deleted topic: {detail}",
    }
    /// The archive has objects from before a recovery that the partition no longer lists. See
    /// docs/archive.md#unsafe-recovery-of-an-archived-topic.
    ArchiveUnreleased = "archive_unreleased", NOTE.local() => {
        text: "objects of {log} from before a recovery are not listed ({count}), and may contain lost records; see \
               `balsa archive release --help`",
    }
    /// The cluster was restored without an archive, but has topics that are set to be archived. See
    /// docs/archive.md#restoring-a-cluster-that-had-an-archive.
    ArchiveAbsent = "archive_absent", NOTE => {
        text: "this restored cluster has no archive, so local retention does not apply; see `balsa archive enable --help`",
    }
    /// A resource that a node's clients share has run out, so they wait long, fail or are disconnected. See
    /// docs/troubleshooting.md#overload.
    ResourceExhausted = "resource_exhausted", WARNING.local() => {
        text: "node {node} has run out of {detail}",
        advice: OVERLOAD,
    }
    /// A resource that a node's clients share is running short, so they may get smaller responses or wait briefly. See
    /// docs/troubleshooting.md#overload.
    ResourceScarce = "resource_scarce", NOTE.local() => {
        text: "node {node} is short of {detail}",
        advice: OVERLOAD,
    }
    /// Appends arrive faster than a node's write-ahead log or its followers can take them. See
    /// docs/troubleshooting.md#overload.
    JournalBusy = "journal_busy", NOTE.local() => {
        text: "{detail} of appends wait on node {node} for its journal or its followers, above all for {log}",
        advice: OVERLOAD,
    }
    /// A partition has reached its limit of idempotent Kafka producers, or of the producer sessions of Balsa's own API,
    /// and refuses new ones. See docs/troubleshooting.md#overload.
    TooManyProducers = "too_many_producers", CRITICAL.local() => {
        text: "{log} has {count} recent producers, and refuses new ones; their owners, as seen by node {node}: {detail}",
        advice: "Make that application reuse its producer. An idle one is kept for an hour, to recognize its retries.",
    }
    /// Leases take over half of the quota of the key-value store. See docs/troubleshooting.md#overload.
    TooManyLeases = "too_many_leases", WARNING.local() => {
        text: "{count} leases take over half of the keys' quota; their owners, as seen by node {node}: {detail}",
        advice: "Make that application reuse or revoke its leases, or raise the quota with `balsa kv quota`.",
    }
    /// A node of a newer release has reported a kind that the responding node does not know. Read the message.
    Other = "other", WARNING.local() => {
        text: "{detail}",
    }
}
