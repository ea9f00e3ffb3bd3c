//! `balsa certificate rotate`: replaces the CA in three steps, so that nodes trust each other throughout.
//!
//! The files in the directory determine the next step. Each node's status shows whether it completed the previous one.
//!
//! ```text
//! step      ca.pem      ca.key   ca-next.key   precondition on every node
//! trust     old, new    old      new           it trusts only the old CA
//! switch    old, new    new                    it trusts the new one
//! retire    new         new                    its certificate is from the new CA
//! ```

use super::folder::{place, Folder, AUTHORITY, NEXT_AUTHORITY};
use balsa_common::wire::{Authorities, NodeTls};
use balsa_net::tls::{self, fingerprint, Identity, Unfit};
use balsa_terminal::exit::Failure;
use balsa_terminal::Common;
use clap::{Args, ValueEnum};
use rustls::pki_types::CertificateDer;
use serde_json::json;

/// Replace the CA in three steps, without downtime
#[derive(Debug, Args)]
#[command(after_help = "\
Each step is refused until all nodes have completed the previous one. The
command connects like `balsa status`. Nodes reload their files every 5 seconds.

Examples:
  balsa certificate rotate trust    # then copy ca.pem to all nodes and clients
  balsa certificate rotate switch   # then reissue and install all certificates
  balsa certificate rotate retire   # then copy ca.pem to all nodes and clients")]
pub(super) struct RotateArgs {
    /// Which step to take
    #[arg(value_enum)]
    step: Step,
    /// Skip the check; a node that has not completed the previous step is disconnected
    #[arg(long)]
    force: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Step {
    /// Create a new CA and add it to ca.pem
    Trust,
    /// Sign new certificates with the new CA
    Switch,
    /// Remove the old CA from ca.pem
    Retire,
}

impl Step {
    fn name(self) -> &'static str {
        match self {
            Step::Trust => "trust",
            Step::Switch => "switch",
            Step::Retire => "retire",
        }
    }
}

/// What the folder holds.
struct Held {
    trusted: Vec<CertificateDer<'static>>,
    issuer: CertificateDer<'static>,
    next: Option<CertificateDer<'static>>,
}

pub(super) async fn run(common: &Common, folder: &Folder, args: RotateArgs) -> Result<(), Failure> {
    let held = Held::read(folder)?;
    if args.step != held.due() {
        return Err(Failure::precondition(format!(
            "the next step is `balsa certificate rotate {}`",
            held.due().name()
        )));
    }
    if !args.force {
        ask_nodes(common, &held).await?;
    }
    let (to_do, authorities) = (held.take_step(folder)?, folder.file(AUTHORITY, "pem").display().to_string());
    common.print(json!({ "step": args.step.name(), "authorities": authorities }), &to_do)
}

async fn ask_nodes(common: &Common, held: &Held) -> Result<(), Failure> {
    let lacks = |(node, told): (_, Option<NodeTls>)| {
        let told = told.and_then(|told| told.authorities);
        let lack = told.map_or(Some("does not answer, or has no certificates"), |told| held.lack_of(&told))?;
        Some(format!("node {node} {lack}"))
    };
    let lacking: Vec<String> = common.client()?.tls_of_nodes().await?.into_iter().filter_map(lacks).collect();
    if lacking.is_empty() {
        return Ok(());
    }
    Err(Failure::precondition(format!("not all nodes have completed the previous step: {}", lacking.join("; ")))
        .advised("install the files on those nodes, and retry in five seconds"))
}

impl Held {
    fn read(folder: &Folder) -> Result<Held, Failure> {
        let unfit = |Unfit(why)| Failure::failed(format!("{}: {why}", folder.file(AUTHORITY, "pem").display()));
        let pem = folder.read(AUTHORITY, "pem")?;
        let of_key = |key: Vec<u8>| Identity::new(&pem, &key).map(|identity| identity.certificate().clone());
        Ok(Held {
            trusted: tls::certificates(&pem).map_err(unfit)?,
            issuer: of_key(folder.read(AUTHORITY, "key")?).map_err(unfit)?,
            // A key without its certificate was left by a first step that was cut short.
            next: folder.read(NEXT_AUTHORITY, "key").ok().and_then(|key| of_key(key).ok()),
        })
    }

    fn due(&self) -> Step {
        match self.next {
            Some(_) => Step::Switch,
            None if self.trusted.len() > 1 => Step::Retire,
            None => Step::Trust,
        }
    }

    /// What a node has yet to do before the step that is due.
    fn lack_of(&self, node: &Authorities) -> Option<&'static str> {
        let (issuer, next) = (fingerprint(&self.issuer), self.next.as_ref().map(fingerprint).unwrap_or_default());
        let refuses_clients = node.of_clients.contains(&issuer) && !node.of_clients.contains(&next);
        match self.due() {
            Step::Trust if node.of_nodes != [issuer.clone()] => Some("trusts CAs other than the one in ca.pem"),
            Step::Switch if !node.of_nodes.contains(&next) => Some("does not trust the new CA"),
            Step::Switch if refuses_clients => Some("lacks the new CA in its tls_clients_ca"),
            Step::Retire if node.issuer != issuer => Some("has no certificate from the new CA"),
            _ => None,
        }
    }

    /// Returns what the operator is to do next.
    fn take_step(&self, folder: &Folder) -> Result<String, Failure> {
        let (file, next_key) = (folder.file(AUTHORITY, "pem"), folder.file(NEXT_AUTHORITY, "key"));
        let (issuer, shown) = (tls::written("CERTIFICATE", &self.issuer), file.display());
        Ok(match self.due() {
            Step::Trust => {
                let new = folder.new_authority(None)?;
                place(&next_key, &new.key, true)?;
                folder.place_authorities(&(issuer + &new.certificate))?;
                format!(
                    "added a new CA to {shown}: copy the file to all nodes and clients, then run `balsa certificate \
                 rotate switch`"
                )
            }
            Step::Switch => {
                std::fs::rename(&next_key, folder.file(AUTHORITY, "key"))
                    .and_then(|()| next_key.parent().map_or(Ok(()), balsa_common::directories::sync))
                    .map_err(|error| Failure::failed(format!("cannot rename {}: {error}", next_key.display())))?;
                "the new CA now signs certificates: reissue and install all node and client certificates, then \
                 run `balsa certificate rotate retire`"
                    .to_owned()
            }
            Step::Retire => {
                folder.place_authorities(&issuer)?;
                format!("{shown} now contains only the new CA: copy it to all nodes and clients")
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_for_the_nodes_trust_the_same_authorities_after_each_step() {
        let dir = crate::tests::TempDir::new("rotate");
        let folder = Folder::new(&dir.0);
        folder.make_authority(None).unwrap();
        std::fs::create_dir_all(folder.node_dir("a")).unwrap();
        for _ in 0..3 {
            Held::read(&folder).unwrap().take_step(&folder).unwrap();
            let copy = std::fs::read(folder.node_dir("a").join("ca.pem")).unwrap();
            assert_eq!(copy, folder.read(AUTHORITY, "pem").unwrap());
        }
    }

    #[test]
    fn a_node_that_takes_clients_of_the_old_authority_must_take_those_of_the_new_one_before_the_switch() {
        let [old, new, foreign] = [1, 2, 3].map(|byte| CertificateDer::from(vec![byte]));
        let held = Held { trusted: vec![old.clone(), new.clone()], issuer: old.clone(), next: Some(new.clone()) };
        let lack = |of_clients: &[&CertificateDer<'_>]| {
            let of_clients = of_clients.iter().map(|one| fingerprint(one)).collect();
            held.lack_of(&Authorities { of_nodes: vec![fingerprint(&new)], of_clients, ..Authorities::default() })
        };
        assert_eq!(lack(&[&old]), Some("lacks the new CA in its tls_clients_ca"));
        assert_eq!([lack(&[&old, &new]), lack(&[&foreign]), lack(&[])], [None; 3]);
    }

    #[test]
    fn each_step_waits_for_what_the_one_before_it_asked_of_a_node() {
        let [old, new] = [1, 2].map(|byte| CertificateDer::from(vec![byte]));
        let both = || vec![old.clone(), new.clone()];
        let trust = Held { trusted: vec![old.clone()], issuer: old.clone(), next: None };
        let switch = Held { trusted: both(), issuer: old.clone(), next: Some(new.clone()) };
        let retire = Held { trusted: both(), issuer: new.clone(), next: None };
        for (issuer, trusted, may) in [
            (&old, vec![old.clone()], [true, false, false]),
            (&old, both(), [false, true, false]),
            (&new, both(), [false, true, true]),
        ] {
            let of_nodes = trusted.iter().map(fingerprint).collect();
            let node = Authorities { issuer: fingerprint(issuer), of_nodes, ..Authorities::default() };
            assert_eq!([&trust, &switch, &retire].map(|held| held.lack_of(&node).is_none()), may);
        }
    }
}
