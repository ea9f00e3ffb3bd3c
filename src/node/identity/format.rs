//! The text of the file `IDENTITY`. It ends with its own checksum.
//!
//! ```text
//! balsa identity 1                                   the directory's level, see `level`
//! node 2
//! incarnation 5d1c...                                16 bytes in hex
//! life 2                                             how many incarnations it has had, if there was more than one
//! former 8be2...                                     the incarnation before, until the cluster knows this one
//! next 31f0...                                       the incarnation for which it has asked, once its journal could not be read
//! joined 712 8589934594                              unless it is an initial member: revision, replica of the catalog
//! other 10.0.0.1:7400                                of those who vote on the catalog, if they are a majority without it
//! tls only                                           it requires TLS from peers, from the moment it listens
//! cluster 77a0...                                    from here on only once the genesis is synced
//! founder 1 8be2... 10.0.0.1:7400 10.0.0.1:7401      node, incarnation, address for clients, address for peers
//! founder 2 5d1c... 10.0.0.2:7400 10.0.0.2:7401
//! journal created                                    only once there is one
//! crc32c 1b2c3d4e                                    of all bytes before this line
//! ```
//!
//! A node that has no id yet is node 0.

use super::{Genesis, InitialMember, Joined};
use balsa_common::ids::{ClusterId, Incarnation, NodeId, ReplicaId, Revision};
use balsa_common::level::Level;
use balsa_common::limits;
use bytes::Bytes;
use std::fmt::Write;
use std::iter;

/// The maximum size of an identity file, in bytes: all initial members and other nodes with their addresses, plus a
/// margin.
pub(super) const IDENTITY_BYTES_MAX: u64 = (limits::NODES_MAX * (3 * limits::ADDRESS_BYTES_MAX + 72) + 1024) as u64;

/// What the identity file says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct NodeIdentity {
    pub level: Level,
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// Counted from one.
    pub life: u32,
    pub former: Option<Incarnation>,
    pub next: Option<Incarnation>,
    pub joined: Option<Joined>,
    /// Where nodes serve clients that can decide without this one. Empty if none can: what it promised is then nowhere
    /// else.
    pub others: Vec<String>,
    pub is_tls_only: bool,
    pub genesis: Option<Genesis>,
    pub journal_created: bool,
}

pub(super) enum DecodeError {
    Version(String),
    Damaged(&'static str),
}

impl NodeIdentity {
    pub fn fresh(node: NodeId, incarnation: Incarnation) -> NodeIdentity {
        let level = Level::FIRST; // until it has a cluster
        let (former, next, joined, others, is_tls_only, genesis, journal_created) = Default::default();
        NodeIdentity {
            level,
            node,
            incarnation,
            life: 1,
            former,
            next,
            joined,
            others,
            is_tls_only,
            genesis,
            journal_created,
        }
    }

    pub(crate) fn can_rejoin(&self) -> bool {
        !self.others.is_empty()
    }

    pub fn encode(&self) -> Bytes {
        let mut text = format!("balsa identity {}\nnode {}\nincarnation {}\n", self.level, self.node, self.incarnation);
        if self.life > 1 {
            let _ = writeln!(text, "life {}", self.life);
        }
        if let Some(former) = &self.former {
            let _ = writeln!(text, "former {former}");
        }
        if let Some(next) = &self.next {
            let _ = writeln!(text, "next {next}");
        }
        if let Some(Joined { revision, replica }) = &self.joined {
            let _ = writeln!(text, "joined {revision} {}", replica.0);
        }
        for other in &self.others {
            let _ = writeln!(text, "other {other}");
        }
        if self.is_tls_only {
            text.push_str("tls only\n");
        }
        if let Some(genesis) = &self.genesis {
            let _ = writeln!(text, "cluster {}", genesis.cluster_id);
            for (node, founder) in &genesis.founders {
                let InitialMember { incarnation, client_address, peer_address } = founder;
                let _ = writeln!(text, "founder {node} {incarnation} {client_address} {peer_address}");
            }
        }
        if self.journal_created {
            text.push_str("journal created\n");
        }
        let checksum = crc32c::crc32c(text.as_bytes());
        let _ = writeln!(text, "crc32c {checksum:08x}");
        text.into()
    }

    pub fn decode(content: &[u8], known: Level) -> Result<NodeIdentity, DecodeError> {
        use DecodeError::Damaged;
        let text = std::str::from_utf8(content).map_err(|_| Damaged("it is not text"))?;
        let (body, checksum) = text.rsplit_once("crc32c ").ok_or(Damaged("its checksum is missing"))?;
        if checksum != format!("{:08x}\n", crc32c::crc32c(body.as_bytes())) {
            return Err(Damaged("its checksum does not match"));
        }
        let mut lines = body.lines();
        let version = lines.next().and_then(|line| line.strip_prefix("balsa identity "));
        let version = version.ok_or(Damaged("its first line is invalid"))?;
        let level = version.parse().map(Level).ok().filter(|level| (Level::FIRST..=known).contains(level));
        let level = level.ok_or_else(|| DecodeError::Version(version.to_owned()))?;
        NodeIdentity::decode_lines(level, lines).ok_or(Damaged("a line is malformed"))
    }

    fn decode_lines<'a>(level: Level, lines: impl Iterator<Item = &'a str>) -> Option<NodeIdentity> {
        let mut lines = lines.peekable();
        let node = NodeId(field(&mut lines, "node ")?.parse().ok()?);
        let incarnation = Incarnation(sixteen(field(&mut lines, "incarnation ")?)?);
        let mut identity = NodeIdentity { level, ..NodeIdentity::fresh(node, incarnation) };
        if let Some(life) = field(&mut lines, "life ") {
            identity.life = life.parse().ok().filter(|life| *life > 1)?;
        }
        if let Some(former) = field(&mut lines, "former ") {
            identity.former = Some(Incarnation(sixteen(former)?));
        }
        if let Some(next) = field(&mut lines, "next ") {
            identity.next = Some(Incarnation(sixteen(next)?));
        }
        if let Some(joined) = field(&mut lines, "joined ") {
            identity.joined = Some(decode_joined(joined)?);
        }
        identity.others = iter::from_fn(|| field(&mut lines, "other ")).map(str::to_owned).collect();
        identity.is_tls_only = lines.next_if_eq(&"tls only").is_some();
        if let Some(cluster) = field(&mut lines, "cluster ") {
            let founders =
                iter::from_fn(|| field(&mut lines, "founder ")).map(decode_founder).collect::<Option<_>>()?;
            identity.genesis = Some(Genesis { cluster_id: ClusterId(sixteen(cluster)?), founders });
        }
        identity.journal_created = lines.next_if_eq(&"journal created").is_some();
        lines.next().is_none().then_some(identity)
    }
}

fn decode_joined(line: &str) -> Option<Joined> {
    let (revision, replica) = line.split_once(' ')?;
    Some(Joined { revision: Revision(revision.parse().ok()?), replica: ReplicaId(replica.parse().ok()?) })
}

/// The rest of the next line, if it begins with `what`.
fn field<'a>(lines: &mut iter::Peekable<impl Iterator<Item = &'a str>>, what: &str) -> Option<&'a str> {
    lines.next_if(|line| line.starts_with(what))?.strip_prefix(what)
}

fn decode_founder(line: &str) -> Option<(NodeId, InitialMember)> {
    let mut words = line.split(' ');
    let node = NodeId(words.next()?.parse().ok()?);
    let incarnation = Incarnation(sixteen(words.next()?)?);
    let (client_address, peer_address) = (words.next()?.to_owned(), words.next()?.to_owned());
    words.next().is_none().then_some((node, InitialMember { incarnation, client_address, peer_address }))
}

fn sixteen(hex: &str) -> Option<[u8; 16]> {
    if hex.len() != 32 || !hex.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    Some(u128::from_str_radix(hex, 16).ok()?.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn identity() -> NodeIdentity {
        let founder = |byte: u8| InitialMember {
            incarnation: Incarnation([byte; 16]),
            client_address: format!("host{byte}:7400"),
            peer_address: format!("host{byte}:7401"),
        };
        let founders = BTreeMap::from([(NodeId(1), founder(1)), (NodeId(2), founder(0xa2))]);
        NodeIdentity {
            level: Level(2),
            others: vec!["host1:7400".to_owned(), "host3:7400".to_owned()],
            genesis: Some(Genesis::new(founders)),
            journal_created: true,
            ..NodeIdentity::fresh(NodeId(2), Incarnation([0xa2; 16]))
        }
    }

    #[test]
    fn an_identity_survives_encoding_in_each_of_its_stages() {
        let whole = identity();
        let founded = NodeIdentity { journal_created: false, ..whole.clone() };
        let fresh = NodeIdentity { genesis: None, ..founded.clone() };
        let joined = Some(Joined { revision: Revision(712), replica: ReplicaId::new(NodeId(2), 5) });
        let joined = NodeIdentity { joined, ..whole.clone() };
        let anew =
            NodeIdentity { life: 3, former: Some(Incarnation([7; 16])), journal_created: false, ..joined.clone() };
        let asks = NodeIdentity { next: Some(Incarnation([8; 16])), ..joined.clone() };
        for stage in [whole, founded, fresh, joined, anew, asks] {
            assert!(matches!(NodeIdentity::decode(&stage.encode(), Level(2)), Ok(decoded) if decoded == stage));
        }
    }

    #[test]
    fn no_damage_to_an_identity_goes_unseen() {
        let encoded = identity().encode();
        for len in 0..encoded.len() {
            assert!(NodeIdentity::decode(&encoded[..len], Level(2)).is_err(), "cut to {len} bytes");
        }
        for bit in 0..encoded.len() * 8 {
            let mut flipped = encoded.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(NodeIdentity::decode(&flipped, Level(2)).is_err(), "bit {bit} flipped");
        }
    }

    #[test]
    fn an_identity_of_another_version_is_told_from_a_damaged_one() {
        let text = String::from_utf8(identity().encode().to_vec()).unwrap();
        let (body, _) = text.rsplit_once("crc32c").unwrap();
        for version in ["7", "3", "0", "two"] {
            let body = body.replace("identity 2", &format!("identity {version}"));
            let whole = format!("{body}crc32c {:08x}\n", crc32c::crc32c(body.as_bytes()));
            let decoded = NodeIdentity::decode(whole.as_bytes(), Level(2));
            assert!(matches!(decoded, Err(DecodeError::Version(found)) if found == version));
        }
        assert!(
            matches!(NodeIdentity::decode(text.as_bytes(), Level(1)), Err(DecodeError::Version(found)) if found == "2")
        );
    }

    #[test]
    fn the_cluster_id_commits_to_every_founder_and_all_it_says_of_itself() {
        let genesis = identity().genesis.unwrap();
        let change = |change: fn(&mut InitialMember)| {
            let mut founders = genesis.founders.clone();
            change(founders.get_mut(&NodeId(1)).unwrap());
            Genesis::new(founders).cluster_id
        };
        let fewer = Genesis::new(genesis.founders.clone().into_iter().take(1).collect()).cluster_id;
        let others = [
            change(|founder| founder.incarnation.0[15] ^= 1),
            change(|founder| founder.client_address.push('1')),
            change(|founder| founder.peer_address = "elsewhere:1".to_owned()),
            fewer,
        ];
        assert!(others.iter().all(|other| *other != genesis.cluster_id));
        assert_eq!(Genesis::new(genesis.founders.clone()).cluster_id, genesis.cluster_id);
    }

    #[test]
    fn a_line_that_no_program_writes_is_damage_though_the_checksum_fits() {
        let text = String::from_utf8(identity().encode().to_vec()).unwrap();
        let (body, _) = text.rsplit_once("crc32c").unwrap();
        for (from, to) in [
            ("other host1", "life 1\nother host1"),
            ("other host1", "life 0\nother host1"),
            ("journal created\n", "journal created\nmore\n"),
            ("host1:7401", "host1:7401 more"),
            ("incarnation a2", "incarnation "),
            ("incarnation a2", "incarnation +2"),
        ] {
            let body = body.replacen(from, to, 1);
            let whole = format!("{body}crc32c {:08x}\n", crc32c::crc32c(body.as_bytes()));
            let decoded = NodeIdentity::decode(whole.as_bytes(), Level(2));
            assert!(matches!(decoded, Err(DecodeError::Damaged("a line is malformed"))), "{to}");
        }
    }
}
