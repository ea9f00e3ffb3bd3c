//! The directory of a cluster created by `restore` or `recover apply`: a `node.toml` and `data` for each node.
//!
//! The configurations are written last, so no node can start from an incomplete directory.

mod deployment;

use super::local::{config_file, folder, make_certificates, node_dir, PORT_DEFAULT};
use super::start::read_config;
use balsa_backup::copying::{copy_failed, with_bar};
use balsa_backup::recovery::{self, CreatedCluster, NewNode, SurvivingData};
use balsa_common::clock::Clock;
use balsa_common::directories;
use balsa_common::ids::NodeId;
use balsa_common::limits::NODES_MAX;
use balsa_node::config::{ConfigFile, NodeConfig};
use balsa_node::log_copy::Copier;
use balsa_server::tls::TlsMode;
use balsa_state::catalog::Catalog;
use balsa_state::loss::{Absent, Ending};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{counted, Out};
use balsa_terminal::{values, Common};
use clap::Args;
use serde_json::{json, Value};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use toml::Table;

/// The settings that name a file, relative to the configuration's folder.
const FILES: [&str; 6] =
    ["initial_administrator_password_file", "zone_file", "tls_certificate", "tls_key", "tls_ca", "tls_clients_ca"];

#[derive(Debug, Args)]
pub(super) struct NewClusterArgs {
    /// A new or empty directory for the new cluster
    #[arg(long, value_name = "DIR", value_parser = folder())]
    dir: PathBuf,
    /// One configuration file per new node [default: local nodes, for `balsa up`]
    ///
    /// You can use the files of old nodes that are gone; `restore` then needs --old-nodes-gone. DIR receives copies with the new node ids.
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with_all = ["nodes", "port"])]
    config: Vec<PathBuf>,
    /// Number of local nodes [default: as in the old cluster]
    #[arg(long, value_name = "N", value_parser = values::between::<u32>(1, NODES_MAX as i64))]
    nodes: Option<u32>,
    /// The first node's client port [default: 7400]
    #[arg(long, value_name = "PORT", value_parser = values::between::<u16>(1, 64_000))]
    port: Option<u16>,
}

/// A new node, and its configuration as it came.
struct Planned {
    node: NewNode,
    settings: Table,
}

impl NewClusterArgs {
    fn entries(&self) -> impl Iterator<Item = fs::DirEntry> {
        fs::read_dir(&self.dir).into_iter().flatten().flatten().filter(|entry| entry.file_name() != "lost+found")
    }

    /// Before anything is read.
    pub(super) fn check_dir(&self) -> Result<(), Failure> {
        if self.dir.to_str().is_some_and(|dir| dir.starts_with("s3://")) {
            return Err(Failure::usage("--dir must be a local directory: nodes cannot run from a bucket"));
        }
        match self.entries().next().map(|entry| entry.file_name()) {
            Some(name) => Err(Failure::precondition(format!(
                "{} is not empty: it contains {name:?}; choose another --dir",
                self.dir.display()
            ))),
            None => Ok(()),
        }
    }

    /// The new nodes notice an old one that answers at such an address, but not one that only their clients can reach.
    pub(super) fn refuse_old_addresses(&self, old: &Catalog) -> Result<(), Failure> {
        let old = old.nodes().flat_map(|node| old.listeners_of(node.id).values().chain([&node.client_address]));
        let old = BTreeSet::from_iter(old.map(|address| &**address));
        for file in &self.config {
            let config = read_config(file, None)?;
            let mut own = config.listeners.iter().map(|listener| &listener.advertised).chain([&config.me.client]);
            if let Some(address) = own.find(|address| old.contains(address.as_str())) {
                let why = format!(
                    "{} advertises {address}, as an old node did, so clients could write to the old cluster",
                    file.display()
                );
                return Err(Failure::precondition(why)
                    .advised("for a drill, omit --config or use other addresses")
                    .advised("if the old nodes will never run again, add --old-nodes-gone"));
            }
        }
        Ok(())
    }

    /// Writes the cluster. If that fails, the folder is left empty.
    pub(super) async fn found(
        &self,
        copier: &Copier,
        surviving_data: &SurvivingData,
    ) -> Result<(CreatedCluster, Vec<NewNode>), Failure> {
        // Only then is it known where a path such as `new/../old` leads.
        let made = directories::create_durable(&self.dir).and_then(|()| fs::read_dir(&self.dir));
        made.map_err(|error| Failure::failed(format!("cannot use {}: {error}", self.dir.display())))?;
        self.check_dir()?;
        let written = self.write(copier, surviving_data).await;
        if written.is_err() {
            for entry in self.entries() {
                // What stays starts nothing.
                let _ = fs::remove_dir_all(entry.path()).or_else(|_| fs::remove_file(entry.path()));
            }
        }
        written
    }

    async fn write(
        &self,
        copier: &Copier,
        surviving_data: &SurvivingData,
    ) -> Result<(CreatedCluster, Vec<NewNode>), Failure> {
        let planned = self.plan(surviving_data)?;
        let nodes: Vec<NewNode> = planned.iter().map(|planned| planned.node.clone()).collect();
        let founding = recovery::found(copier, surviving_data, &nodes, (Clock::default().now(), rand::random()));
        let files = surviving_data.logs.values().flat_map(|log| &log.files);
        let total_bytes = async {
            let bytes: Option<u64> = files.map(|(path, _)| Some(fs::metadata(path).ok()?.len())).sum();
            bytes.filter(|_| surviving_data.large_states.is_empty()) // their new size is not known yet
        };
        let founded = with_bar(copier, "copied", total_bytes, founding).await.map_err(copy_failed)?;
        if self.config.is_empty() && nodes[0].is_tls_only {
            deployment::write_credentials(&self.dir, surviving_data.catalog.access(), &nodes)?;
        }
        for (file, node) in self.config.iter().zip(&nodes) {
            deployment::write_config(&self.dir, file, node, &nodes)?;
        }
        for Planned { node, settings } in planned {
            let file = config_file(&self.dir, node.id.0);
            let written =
                balsa_storage::disk::replace_file(&*copier.disk, &file, in_its_folder(settings, &node, &nodes).into());
            written.await.map_err(|error| Failure::failed(format!("cannot write {}: {error}", file.display())))?;
        }
        Ok((founded, nodes))
    }

    fn plan(&self, surviving_data: &SurvivingData) -> Result<Vec<Planned>, Failure> {
        let (first, has_rights) = (surviving_data.catalog.first_successor().0, surviving_data.catalog.access().is_on());
        let configs = match self.config.is_empty() {
            true => self.local(surviving_data.catalog.nodes().count() as u32, has_rights)?,
            false => self.config.iter().map(|file| given(file, has_rights)).collect::<Result<_, _>>()?,
        };
        let addresses: BTreeSet<&String> = configs.iter().flat_map(|(it, _)| [&it.me.client, &it.me.peer]).collect();
        if addresses.len() < 2 * configs.len() || configs.len() > NODES_MAX {
            return Err(Failure::usage(format!(
                "specify at most {NODES_MAX} configuration files, with different addresses in each"
            )));
        }
        let planned = (first..).zip(configs).map(|(id, (config, settings))| {
            let (dir, is_tls_only) = (node_dir(&self.dir, id).join("data"), is_tls_only(&config));
            let (client_address, peer_address) = (config.me.client, config.me.peer);
            Planned { node: NewNode { id: NodeId(id), dir, client_address, peer_address, is_tls_only }, settings }
        });
        Ok(planned.collect())
    }

    /// Nodes on the loopback address. Rights need TLS, so these get certificates then.
    fn local(&self, old_nodes: u32, has_rights: bool) -> Result<Vec<(NodeConfig, Table)>, Failure> {
        let (count, port) = (self.nodes.unwrap_or(old_nodes), self.port.unwrap_or(PORT_DEFAULT));
        let tls = has_rights.then(|| make_certificates(&self.dir)).transpose()?;
        let config = |id| {
            let file = ConfigFile { create_topics: false, ..ConfigFile::on_loopback(id, count, port) };
            let text = file.with_tls(tls.clone()).to_toml().map_err(|error| Failure::failed(error.to_string()))?;
            let config = NodeConfig::from_toml(&text, Path::new("node.toml"));
            Ok((config.map_err(|error| Failure::usage(error.to_string()))?, text.parse().unwrap_or_default()))
        };
        (1..=count).map(config).collect()
    }

    /// Says where each partition ends, and what to do next.
    pub(super) fn tell(
        &self,
        common: &Common,
        old: &SurvivingData,
        (founded, nodes): &(CreatedCluster, Vec<NewNode>),
    ) -> Result<(), Failure> {
        let mut out = common.out();
        tell_endings(&mut out, old, &founded.endings)?;
        let config = |node: &NewNode| config_file(&self.dir, node.id.0);
        if out.is_json() {
            let node =
                |node: &NewNode| json!({"id": node.id.0, "address": node.client_address, "config": config(node)});
            let nodes: Vec<Value> = nodes.iter().map(node).collect();
            out.json(&json!({"what": "cluster", "cluster": founded.cluster.to_string(), "nodes": nodes}))?;
        }
        out.flush()?;
        let dir = self.dir.display();
        eprintln!("cluster {} was created in {dir}, with {}", founded.cluster, counted(nodes.len() as u64, "node"));
        if old.catalog.access().is_in_use() {
            eprintln!(
                "it signs tokens with a new key: passwords and certificates work as before, but Balsa's tokens do not"
            );
        }
        if old.catalog.access().is_in_use() && !old.catalog.access().is_on() {
            eprintln!("access control is off, as it was in the old cluster, whatever initial_administrator says");
        }
        if self.config.is_empty() {
            eprintln!("start it with: balsa up --dir {dir}");
            if nodes[0].is_tls_only {
                eprintln!(
                    "access control is on, with a new CA: passwords work as before, with --tls-ca {}",
                    self.dir.join("ca.pem").display()
                );
                deployment::tell_credentials(&self.dir);
            }
            return Ok(());
        }
        if deployment::tell_steps(&self.dir, &self.config, nodes) {
            return Ok(());
        }
        eprintln!("move each directory to its machine and start the node there; never start two copies of a node:");
        nodes
            .iter()
            .for_each(|node| eprintln!("  {}  balsa start --config {}", node.client_address, config(node).display()));
        eprintln!(
            "first check the paths in each file with `balsa config check`: those of certificates are this machine's"
        );
        Ok(())
    }
}

/// The first line of a data-loss report, and a line for each absent thing.
pub(super) fn tell_head(out: &mut Out, head: &str, absent: &[Absent]) -> Result<(), Failure> {
    let (mut json, mut text) = (json!({"what": "account", "text": head}), head.to_owned());
    if !absent.is_empty() {
        json["absent"] = absent.iter().map(|one| json!({"kind": one.kind.name(), "name": one.name})).collect();
    }
    text.extend(absent.iter().map(|one| format!("\n  {one}")));
    out.print(json, &text)?;
    Ok(())
}

/// The same, and a line for each partition.
pub(super) fn tell_endings(out: &mut Out, old: &SurvivingData, endings: &[Ending]) -> Result<(), Failure> {
    tell_head(out, &old.head, &old.absent)?;
    for ending in endings {
        out.print(ending_json(ending), &format!("  {ending}"))?;
    }
    if old.gives_up && old.catalog.archive().is_some() {
        out.flush()?;
        eprintln!("{}", super::archive::AFTER_RECOVERY);
    }
    Ok(())
}

pub(super) fn ending_json(ending: &Ending) -> Value {
    let Ending { topic, partition, tail, agreed, time, lacking, set_back, damage, stable, is_cut, absent_queues } =
        ending;
    let set_back: Vec<Value> = set_back.iter().map(|one| json!({"group": &*one.group, "was": one.was.0})).collect();
    let mut json = json!({
        "what": "partition", "topic": &**topic, "partition": partition, "tail": tail.0, "agreed": agreed.0,
        "time_ms": time.map(|time| time.0),
        "lacking": (!lacking.is_empty()).then_some([lacking.start.0, lacking.end.0]), "set_back": set_back,
        "damage": damage,
    });
    if let Some(stable) = stable {
        json["stable"] = stable.0.into();
    }
    if *is_cut {
        json["is_cut"] = true.into();
    }
    if !absent_queues.is_empty() {
        json["absent_queues"] = absent_queues.iter().map(|group| &**group).collect();
    }
    json
}

fn is_tls_only(config: &NodeConfig) -> bool {
    config.tls.as_ref().is_some_and(|tls| tls.nodes == TlsMode::Only)
}

/// A configuration that the user named. Its copy lies elsewhere, so the files in it get their whole paths.
fn given(file: &Path, has_rights: bool) -> Result<(NodeConfig, Table), Failure> {
    let config = read_config(file, None)?;
    if has_rights && !is_tls_only(&config) {
        return Err(Failure::usage(format!("access control is on, so {} needs tls_nodes = \"only\"", file.display())));
    }
    let mut settings: Table = fs::read_to_string(file).unwrap_or_default().parse().unwrap_or_default();
    for (_, value) in settings.iter_mut().filter(|(key, _)| FILES.contains(&key.as_str())) {
        let path = file.parent().unwrap_or(Path::new("")).join(value.as_str().unwrap_or_default());
        *value = std::path::absolute(&path).unwrap_or(path).display().to_string().into();
    }
    Ok((config, settings))
}

/// The configuration of a node that runs from the new cluster's directory.
fn in_its_folder(mut settings: Table, node: &NewNode, all: &[NewNode]) -> String {
    settings.insert("data_dir".into(), "data".into());
    renumbered(settings, node, all)
}

/// The configuration of an initial member, with its new id.
fn renumbered(mut settings: Table, node: &NewNode, all: &[NewNode]) -> String {
    let section = |node: &NewNode| {
        let fields = [
            ("id", i64::from(node.id.0).into()),
            ("client", node.client_address.as_str().into()),
            ("peer", node.peer_address.as_str().into()),
        ];
        toml::Value::Table(fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
    };
    settings.retain(|key, _| !["join", "advertise", "level_max"].contains(&key));
    settings.insert("node_id".into(), i64::from(node.id.0).into());
    settings.insert("nodes".into(), toml::Value::Array(all.iter().map(section).collect()));
    settings.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_founder_keeps_its_settings_but_for_those_of_its_former_life() {
        let node = |id: u32| NewNode {
            id: NodeId(id),
            dir: PathBuf::new(),
            client_address: format!("client{id}"),
            peer_address: format!("peer{id}"),
            is_tls_only: false,
        };
        let old =
            "node_id = 2\ndata_dir = '/old'\njoin = ['a']\nlevel_max = 3\ntick_ms = 5\nadvertise = { client = 'b' }";
        let new = "node_id = 8\ndata_dir = 'data'\ntick_ms = 5\n\
            nodes = [{ id = 7, client = 'client7', peer = 'peer7' }, { id = 8, client = 'client8', peer = 'peer8' }]";
        let written = in_its_folder(old.parse().unwrap(), &node(8), &[node(7), node(8)]);
        assert_eq!(written.parse::<Table>().unwrap(), new.parse::<Table>().unwrap());
    }

    #[test]
    fn an_ending_tells_programs_all_that_is_lost() {
        use balsa_common::ids::{Offset, TimestampMs, TopicId};
        let set_back = vec![balsa_state::consumers::SetBack {
            group: "g".into(),
            topic: TopicId([0; 16]),
            partition: 1,
            was: Offset(12),
        }];
        let (tail, agreed, time, lacking) = (Offset(9), Offset(7), Some(TimestampMs(70)), Offset(2)..Offset(4));
        let expected = json!({
            "what": "partition", "topic": "t", "partition": 1, "tail": 9, "agreed": 7, "time_ms": 70, "lacking": [2, 4],
            "set_back": [{"group": "g", "was": 12}], "damage": "rot", "stable": 5, "is_cut": true,
            "absent_queues": ["w"],
        });
        let (damage, stable, is_cut) = (Some("rot".into()), Some(Offset(5)), true);
        assert_eq!(
            ending_json(&Ending {
                topic: "t".into(),
                partition: 1,
                tail,
                agreed,
                time,
                lacking,
                set_back,
                damage,
                stable,
                is_cut,
                absent_queues: vec!["w".into()],
            }),
            expected
        );
    }

    #[test]
    fn nodes_on_this_machine_are_as_many_as_before_and_have_tls_only_for_rights() {
        let dir = std::env::temp_dir().join(format!("balsa-new-cluster-{}", std::process::id()));
        let args = NewClusterArgs { dir: dir.clone(), config: Vec::new(), nodes: None, port: None };
        for has_rights in [false, true] {
            let nodes = args.local(2, has_rights).unwrap();
            let seen = Vec::from_iter(nodes.iter().map(|(config, _)| (&*config.me.client, is_tls_only(config))));
            assert_eq!(seen, [("127.0.0.1:7400", has_rights), ("127.0.0.1:7410", has_rights)]);
            assert_eq!((dir.join("ca.pem").exists(), nodes[0].1.get("create_topics")), (has_rights, None));
        }

        // The copy of a configuration that is named lies elsewhere, and must find the same files.
        let (file, mut settings) = (dir.join("node.toml"), args.local(1, true).unwrap().remove(0).1);
        let files = ["tls_certificate", "tls_key", "tls_ca", "tls_clients_ca"];
        settings.extend(files.map(|key| (key.to_owned(), key.into())));
        fs::write(&file, settings.to_string()).unwrap();
        let copied = given(&file, true).unwrap().1;
        assert_eq!(files.map(|key| PathBuf::from(copied[key].as_str().unwrap())), files.map(|key| dir.join(key)));
        settings.insert("tls_nodes".into(), "also".into());
        fs::write(&file, settings.to_string()).unwrap();
        assert_eq!([true, false].map(|has_rights| given(&file, has_rights).is_ok()), [false, true]);
        fs::remove_dir_all(dir).unwrap();
    }
}
