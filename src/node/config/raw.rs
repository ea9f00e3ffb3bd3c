//! The configuration file as it is written, before any check.
//!
//! The comments on the fields become `docs/reference/settings.md`. Each ends with "Required." or "Default: ...", unless
//! `tests/pure/reference/settings.rs` reads its default from a parsed configuration.

use balsa_common::telemetry::LogFormat;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use toml::Spanned;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Raw {
    /// This node's id, from 1 to 4294967295. An initial member needs it, unless it finds its entry in `[[nodes]]` by
    /// `balsa start --host`. A node that joins may omit it, and then gets an id from the cluster. Default: none.
    pub node_id: Option<Spanned<u32>>,
    /// The directory in which the node stores its data. `~` and `$NAME` are refused, because no shell expands them.
    /// Required.
    pub data_dir: Spanned<PathBuf>,
    /// Allows a `data_dir` in memory or in a container's writable layer, where the data is lost at a reboot or with the
    /// container. `balsa start --allow-volatile-data-dir` and `BALSA_ALLOW_VOLATILE_DATA_DIR=true` allow it too.
    #[serde(default)]
    pub allow_volatile_data_dir: bool,
    /// The addresses on which the node accepts connections. Required.
    pub listen: RawListen,
    /// A further client port, for clients that reach the nodes under other addresses, like Kafka's
    /// `advertised.listeners`. Give all nodes the same names. See docs/production.md#named-listeners.
    /// Default: none.
    #[serde(default)]
    pub listeners: BTreeMap<String, RawListener>,
    /// With `join`, the addresses at which others reach this node. An initial member has them in `[[nodes]]` instead.
    /// Default: as `[listen]`.
    pub advertise: Option<RawAdvertise>,
    /// A list of client addresses of an existing cluster, which this node joins. A file has either `join` or
    /// `[[nodes]]`. An initial member may switch to `join` if the list has its own address. Default: none.
    pub join: Option<Spanned<Vec<String>>>,
    /// One entry for each initial member, which is a node that the cluster is created with. Keep the same ids here when
    /// nodes join or leave later. All addresses must differ, and none may be `0.0.0.0`. Default: none.
    #[serde(default)]
    pub nodes: Vec<RawNode>,
    /// The node's availability zone or rack. The cluster spreads each partition's replicas over the zones.
    /// `balsa start --zone` and `BALSA_ZONE` override it. Default: none.
    pub zone: Option<Spanned<String>>,
    /// Instead of `zone`, a file that contains the zone's name. The node reads it at each start. Default: none.
    pub zone_file: Option<PathBuf>,
    /// The least severe messages that the node logs: `critical`, `error`, `warning`, `info` or `debug`. Debug builds
    /// also have `trace`.
    pub log_level: Option<Spanned<String>>,
    /// The format of the node's log: `text`, or `json` for one object per line. See docs/monitoring.md#logs.
    pub log_format: Option<LogFormat>,
    /// The length of a tick, which is Raft's unit of time, from 5 to 1000 milliseconds. A leader sends a heartbeat
    /// every three ticks.
    pub tick_ms: Option<Spanned<u64>>,
    /// The election timeout, from 6 to 1000 ticks. A follower that hears nothing from its leader starts an election
    /// after a random time between this and twice this. Other timeouts between nodes grow with it.
    pub election_ticks: Option<Spanned<u32>>,
    /// The number of threads for requests and Raft, from 1 to 64. `balsa start --threads` overrides it. See
    /// docs/production.md#threads. Default: one per core, up to 8; 1 on two cores.
    pub threads: Option<Spanned<i64>>,
    /// With less free space than this, the disk counts as full. See docs/troubleshooting.md#a-full-disk.
    pub reserve_bytes: Option<u64>,
    /// The size of the segment files in which a partition is stored, from 4 MiB to 1 GiB. A segment that begins with a
    /// snapshot grows to at least twice the snapshot's size.
    pub segment_bytes: Option<Spanned<u64>>,
    /// Keeps the cluster at or below this feature level, so that an upgrade can be rolled back. It must be at least 6.
    /// See docs/upgrade.md. Default: no limit.
    pub level_max: Option<Spanned<u32>>,
    /// Whether Kafka clients create a topic on first use. This is only the initial value of a cluster setting.
    /// `balsa up` turns it on.
    pub create_topics: Option<bool>,
    /// The number of partitions, up to 10000, of a topic that a Kafka client creates without giving one. This is only
    /// the initial value of a cluster setting.
    pub topic_partitions: Option<Spanned<u32>>,
    /// Kafka clients see only this node, which forwards their requests to the others. See docs/kafka.md#addresses.
    #[serde(default)]
    pub one_address: bool,
    /// A list of web origins, such as `https://console.example.org`, whose pages may send requests to the node. See
    /// docs/security.md#pages-in-browsers. Default: none.
    pub origins: Option<Spanned<Vec<String>>>,
    /// A list of further host names under which the node serves HTTP without TLS. `BALSA_HOST_NAMES` adds more,
    /// separated by commas. See docs/security.md#pages-in-browsers. Default: none.
    #[serde(default)]
    pub host_names: Vec<String>,
    /// The web console offers no actions, and no web page can open a WebSocket. Programs can still append over HTTP.
    #[serde(default)]
    pub read_only_page: bool,
    /// For identity providers that require a token before they return their keys: a table from the provider's origin to
    /// the file with that token. See docs/identity-providers.md#kubernetes. Default: none.
    #[serde(default)]
    pub issuer_token_files: BTreeMap<String, PathBuf>,
    /// Whether clients, including health probes, use TLS: `off`, `also` (TLS or plaintext) or `only`. See docs/tls.md.
    pub tls: Option<Spanned<String>>,
    /// Whether nodes use TLS between each other: `off`, `also` or `only`. With `also`, an attacker can force plaintext.
    pub tls_nodes: Option<Spanned<String>>,
    /// With `tls_clients_ca`, whether a client's certificate is `required` or `optional`. Default: `required`.
    pub tls_clients_certificate: Option<Spanned<String>>,
    /// With `tls_clients_ca`, a list of rules that map a client's certificate to a user. See
    /// docs/security.md#authentication. Default: the common name is the user.
    pub tls_clients_names: Option<Spanned<Vec<String>>>,
    /// A PEM file with the node's certificate and its intermediates, in any order. TLS needs it. Default: none.
    pub tls_certificate: Option<Spanned<PathBuf>>,
    /// A PEM file with the certificate's private key. It may be the same file. TLS needs it. Default: none.
    pub tls_key: Option<Spanned<PathBuf>>,
    /// A PEM file with the CAs of the nodes' certificates. You can omit it if `tls_certificate` includes them.
    /// Default: none.
    pub tls_ca: Option<Spanned<PathBuf>>,
    /// A PEM file with the CAs of the clients' certificates. Default: none.
    pub tls_clients_ca: Option<Spanned<PathBuf>>,
    /// The name of the first user. A cluster that never had a user adds this one with the role `root`, and turns
    /// permissions on, before it serves clients. Only initial members apply it. It needs TLS for clients,
    /// `tls_nodes = "only"`, and either a password file or `tls_clients_ca`. Default: none.
    pub initial_administrator: Option<Spanned<String>>,
    /// A file with the first password of `initial_administrator`. Default: none.
    pub initial_administrator_password_file: Option<Spanned<PathBuf>>,
    /// Allows plaintext, and clients without a login, on addresses other than loopback. Anyone who can reach such a
    /// port may then be able to read and write, so use it only on a trusted network.
    #[serde(default)]
    pub insecure_beyond_loopback: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawListen {
    /// The IP address and port for clients of all protocols. Required.
    pub client: Spanned<String>,
    /// The IP address and port for the other nodes. Required.
    pub peer: Spanned<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawListener {
    /// The listener's IP address and port. Required.
    pub listen: Spanned<String>,
    /// The `host:port` that the listener's clients are given for this node. Default: as `listen`, with the node's own
    /// host for `0.0.0.0`.
    pub advertise: Option<Spanned<String>>,
    /// Whether the listener's clients use TLS: `off`, `also` or `only`. Default: as the node's `tls`.
    pub tls: Option<Spanned<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawAdvertise {
    /// The `host:port` at which clients reach this node. Required.
    pub client: Spanned<String>,
    /// The `host:port` at which the other nodes reach this node. Required.
    pub peer: Spanned<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawNode {
    /// The member's node id. Required.
    pub id: Spanned<u32>,
    /// The `host:port` at which clients reach the member. Required.
    pub client: Spanned<String>,
    /// The `host:port` at which the other nodes reach the member. Required.
    pub peer: Spanned<String>,
}
