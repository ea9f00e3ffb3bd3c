//! Compares the manual with the limits in the source. Each limit that a user can meet has a row with its value.

use balsa::schema;
use balsa::server::service::schemas as registry;
use std::collections::BTreeSet;
use std::fs;

/// The bounds as the node has them: their file needs nothing else of the crate.
#[allow(dead_code)]
#[path = "../../src/common/limits.rs"]
mod source;

/// Names and values.
macro_rules! bounds {
    ($module:ident: $($name:ident)*) => { [$((stringify!($name), $module::$name as u64)),*] };
}

/// Bounds that no user meets.
const INTERNAL: &str = "
    ENTRY_COALESCED_BYTES_MAX ENTRY_COMMANDS_MAX COMMAND_BYTES_MAX KEYS_COMMAND_BYTES_MAX PARTITION_COMMAND_BYTES_MAX ENTRY_BYTES_MAX RAFT_MESSAGE_BYTES_MAX RAFT_INFLIGHT_MESSAGES_MAX
    RAFT_INFLIGHT_BYTES SNAPSHOT_BYTES_MAX BASE_INLINE_BYTES_MAX PEER_MESSAGE_BYTES_MAX PEER_BATCH_BYTES_MAX LINK_WINDOW_BATCHES
    LINK_WINDOW_BYTES HTTP2_FRAME_BYTES_MAX VERSION_BYTES_MAX BASE_MOVE_BYTES IN_PLACE_WRITES_MAX SEGMENT_INDEX_STRIDE_BYTES
    KEYS_BYTES_MAX CONSUMERS_BYTES_MAX KEYS_INLINE_VISITS_MAX SNAPSHOT_CHUNK_BYTES SNAPSHOT_FILE_BYTES_MIN
    SCRUB_SECOND_BYTES SCRUB_ROUND_MS CATCH_UP_SECOND_BYTES LARGE_SNAPSHOT_BYTES COMPACTED_PIECE_BYTES_MIN ABORT_PAGE_LEN
    OUTCOMES_IN_STATE_MAX WATCHED_KEYS_MAX WRITTEN_KEYS_MAX";

#[test]
fn the_page_has_the_value_of_every_bound_that_a_user_can_meet() {
    let told = bounds![source:
        CONNECTION_STREAMS_MAX HANDSHAKES_MAX CLIENT_STALL_MS_MAX COORDINATION_HELD_BYTES_MAX HTTP1_CONNECTION_MS_MAX HTTP1_REQUEST_BYTES_MAX BATCH_BYTES_MAX UNPACKED_BYTES_MAX BATCH_RECORDS_MAX RECORD_HEADERS_MAX RECORD_KEY_BYTES_MAX REQUEST_BYTES_MAX KAFKA_REQUEST_BYTES_MAX KAFKA_PRODUCE_BYTES_MAX REQUEST_BATCHES_MAX
        BATCH_BYTES_DEFAULT SMALL_BYTES_MAX RECORDS_MESSAGE_BYTES_MAX LARGE_REQUESTS_HELD_BYTES_MAX LARGE_APPENDS_INFLIGHT_BYTES LARGE_READS_HELD_BYTES_MAX
        QUOTA_BUCKETS_MAX HTTP_RECORDS_MAX IDEMPOTENCY_KEYS_MAX IDEMPOTENCY_KEY_KEPT_MS HTTP_STREAMS_MAX EVENT_PARTITIONS_MAX PICKED_RECORDS_MAX
        STREAM_APPENDS_INFLIGHT_MAX REQUEST_ELEMENTS_MAX PLAIN_READ_WAIT_MS_MAX READ_RESPONSE_BYTES_MAX ERROR_TEXT_BYTES_MAX
        NODES_MAX CATALOG_VOTERS_MAX TOPICS_MAX PARTITIONS_MAX TOPIC_PARTITIONS_MAX REPLICAS_MAX TOPIC_NAME_BYTES_MAX
        ADDRESS_BYTES_MAX LISTENERS_MAX LISTENERS_BYTES_MAX CATALOG_EVENTS_MAX METRICS_NAMED_MAX KEPT_SETTINGS_BYTES_MAX
        COMPACTED_PIECES_MAX COMPACTION_KEYS_MAX COMPACTION_SMALL_BYTES COMPACTION_SECOND_BYTES
        TRANSACTION_TIMEOUT_MS_MAX TRANSACTIONAL_IDS_BYTES_MAX TRANSACTIONAL_ID_KEPT_MS OPEN_TRANSACTIONS_MAX ABORTS_MAX ABORT_PAGES_MAX
        ACCOUNT_BYTES_MAX ACCOUNTS_BYTES_MAX GIVEN_UP_MAX SUCCESSIONS_MAX
        ACCESS_BYTES_MAX USER_NAME_BYTES_MAX QUOTA_NAME_BYTES_MAX CLIENT_QUOTAS_BYTES_MAX RIGHT_NAME_BYTES_MAX PASSWORD_BYTES_MAX JWT_BYTES_MAX ISSUERS_MAX ISSUER_GROUPS_BYTES_MAX TOKEN_MS TOKEN_MS_MAX LOGOUTS_MAX USER_LOGOUTS_MAX REFUSALS_MAX STRANGER_MS_MAX
        OUTCOME_PAGES_MAX OUTCOME_PAGE_LEN RETRY_PERIOD_MS_MIN
        SESSIONS_MAX UNNAMED_SESSIONS_RESERVED SESSION_WINDOW_BATCHES SESSION_EXPIRY_MS NAMED_SESSION_EXPIRY_MS EXPIRED_SESSIONS_MAX FENCES_MAX NAME_BYTES_MAX
        PRODUCERS_MAX PRODUCER_EXPIRY_MS PRODUCER_KEPT_MS PRODUCERS_REMEMBERED_MAX
        CONSUMERS_KEPT_MS CONSUMERS_UNUSED_MS CONSUMER_NAME_BYTES_MAX OFFSET_METADATA_CHARS_MAX
        KEYS_QUOTA_BYTES_DEFAULT KEYS_QUOTA_BYTES_MIN KEYS_QUOTA_BYTES_MAX KEYS_OVERHEAD_BYTES KEYS_DELETED_MAX KEYS_READ_BYTES_MAX
        CONSUMERS_LARGE_BYTES_MAX TRANSACTION_STATE_BYTES_MAX ZONE_BYTES_MAX GROUP_SETTINGS_BYTES_MAX TOPIC_PATTERN_BYTES_MAX
        KEYS_REQUEST_BYTES_MAX KEYS_OPERATIONS_MAX KEYS_ANSWER_BYTES_MAX
        QUEUES_MAX QUEUE_RECORDS_MAX QUEUES_SHARED_RECORDS QUEUE_RESERVED_RECORDS QUEUE_REASON_BYTES_MAX QUEUE_REASONS_MAX
        KEYS_HELD_BYTES_MAX KEYS_STALL_MS_MAX FETCH_SESSIONS_BYTES_MAX
        APPENDS_HELD_BYTES_MAX READS_HELD_BYTES_MAX RAFT_UNCOMMITTED_BYTES_MAX RAFT_PIPELINE_BYTES PROPOSALS_WAITING_MAX
        READS_WAITING_MAX FORWARD_HELD_BYTES_MAX PEER_OUTBOX_BYTES_MAX JOURNAL_UNSYNCED_BYTES_MAX JOURNAL_RESTATED_BYTES_MAX
        IN_PLACE_BYTES_MIN TAIL_CACHE_BYTES TAIL_CACHES_BYTES JOURNAL_FIRST_FILE_BYTES JOURNAL_FILE_BYTES SEGMENT_BYTES
        ARCHIVE_OBJECT_BYTES ARCHIVE_CACHE_BYTES MIRROR_NOTES_BYTES_MAX
    ];
    let of_schemas = bounds![schema: SCHEMA_BYTES_MAX REFERENCES_MAX REFERENCED_BYTES_MAX NESTING_MAX DECODED_BYTES_MAX FILTER_BYTES_MAX FILTER_TERMS_MAX];
    let of_registry = bounds![registry: REGISTRY_BYTES_MAX REGISTRY_RESERVE_BYTES];
    let documented = [&told[..], &of_schemas[..], &of_registry[..]].concat();
    let page = read("docs/reference/limits.md");
    let rows: Vec<(&str, Option<u64>)> = page.lines().filter_map(row).collect();
    for &(name, value) in &documented {
        let values: Vec<_> = rows.iter().filter(|(named, _)| *named == name).map(|(_, value)| *value).collect();
        assert_eq!(values, [Some(value)], "the rows of docs/reference/limits.md for {name}");
    }
    assert_eq!(rows.len(), documented.len(), "a row of docs/reference/limits.md names no bound that this test knows");

    let guide = read("docs/limits.md");
    let main_rows: Vec<_> = guide.lines().filter_map(row).collect();
    assert!(!main_rows.is_empty(), "docs/limits.md has a table of the main limits");
    for main in main_rows {
        assert!(rows.contains(&main), "docs/limits.md differs from the reference: {main:?}");
    }

    let source = read("src/common/limits.rs");
    let defined: BTreeSet<&str> =
        source.lines().filter_map(|line| line.strip_prefix("pub const ")?.split(':').next()).collect();
    let known = told.iter().map(|(name, _)| *name).chain(INTERNAL.split_whitespace()).collect();
    let differing: Vec<_> = defined.symmetric_difference(&known).collect();
    assert!(
        differing.is_empty(),
        "a bound belongs into docs/reference/limits.md, or among the internal ones: {differing:?}"
    );
}

fn read(path: &str) -> String {
    fs::read_to_string(format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))).expect("file is readable")
}

/// The constant that a row names in its last column, and the amount in its second.
fn row(line: &str) -> Option<(&str, Option<u64>)> {
    let columns: Vec<&str> = line.strip_prefix("| ")?.strip_suffix("` |")?.split(" | ").collect();
    Some((columns.last()?.strip_prefix('`')?, amount(columns.get(1)?)))
}

/// `100,000`, `1 MiB` or `7 days, ...` as a number of pieces, bytes or milliseconds.
fn amount(text: &str) -> Option<u64> {
    let mut words = text.split_whitespace();
    let number: u64 = words.next()?.replace(',', "").parse().ok()?;
    let unit = match words.next().map(|word| word.trim_end_matches(',')) {
        None | Some("bytes") => 1,
        Some("KiB") => 1 << 10,
        Some("MiB") => 1 << 20,
        Some("GiB") => 1 << 30,
        Some("s") => 1_000,
        Some("hour" | "hours") => 60 * 60 * 1_000,
        Some("days") => 24 * 60 * 60 * 1_000,
        Some(_) => return None,
    };
    Some(number * unit)
}
