//! `balsa certificate renew`: reissues the certificates of a directory, with the names that they have.

use super::folder::{Folder, Pair, AUTHORITY};
use balsa_net::tls::{self, Subject};
use balsa_terminal::exit::Failure;
use std::fs;
use std::net::IpAddr;
use std::path::Path;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::Certificate;

enum Holder {
    /// The first name is that of its files.
    Node(Vec<String>),
    Client(String),
}

pub(super) fn run(folder: &Folder) -> Result<Vec<Pair>, Failure> {
    folder.read(AUTHORITY, "key")?;
    // All are read first, so that a damaged file changes nothing.
    let holders = folder.issued().into_iter().map(|file| {
        holder_of(&file).ok_or_else(|| {
            Failure::usage(format!("{} is not a certificate of `balsa certificate`: move it away", file.display()))
        })
    });
    let holders = holders.collect::<Result<Vec<Holder>, Failure>>()?;
    if holders.is_empty() {
        return Err(Failure::not_found("there is no certificate beside the CA; specify their directory with --dir"));
    }
    let renew = |holder: &Holder| match holder {
        Holder::Node(names) => folder.make_node(names),
        Holder::Client(name) => folder.make_client(name),
    };
    holders.iter().map(renew).collect()
}

pub(crate) fn names_of_node(certificate: &Path) -> Option<Vec<String>> {
    let Holder::Node(names) = holder_of(certificate)? else { return None };
    Some(names)
}

/// `None` also if the file has another name than a renewal would give it.
fn holder_of(file: &Path) -> Option<Holder> {
    let der = tls::certificates(&fs::read(file).ok()?).ok()?.into_iter().next()?;
    let (subject, stem) = (Subject::of(&der), file.file_stem()?.to_str()?);
    if !subject.is_of_node() {
        return subject.values("CN").any(|name| name == stem).then(|| Holder::Client(stem.to_owned()));
    }
    let certificate = Certificate::from_der(&der).ok()?;
    let (_, SubjectAltName(names)) = certificate.tbs_certificate().get_extension().ok()??;
    let names = names.iter().map(|name| match name {
        GeneralName::DnsName(name) => Some(name.to_string()),
        GeneralName::IpAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes.as_bytes()).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(bytes.as_bytes()).map(IpAddr::from)).ok().map(|ip| ip.to_string())
        }
        _ => None,
    });
    let names: Vec<String> = names.collect::<Option<_>>()?;
    (names.first()?.replace(':', "-") == stem).then_some(Holder::Node(names))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::TempDir;

    #[test]
    fn each_certificate_is_replaced_where_it_is_and_keeps_its_names() {
        let dir = TempDir::new("renew");
        let (folder, names) = (Folder::new(&dir.0), ["fd00::1", "a.example.org", "10.0.0.1"].map(String::from));
        folder.make_authority(None).unwrap();
        assert!(dir.refusal(run(&folder)).starts_with("3: "));
        fs::create_dir_all(folder.node_dir("fd00--1")).unwrap();
        let pairs = [folder.make_client("ann").unwrap(), folder.make_node(&names).unwrap()];
        let contents = || pairs.each_ref().map(|[certificate, _]| fs::read(certificate).unwrap());
        let before = contents();
        assert_eq!(run(&folder).unwrap(), pairs);
        assert!(contents().iter().all(|new| !before.contains(new)));
        assert!(matches!(holder_of(&pairs[1][0]), Some(Holder::Node(kept)) if kept == names));
        assert!(matches!(holder_of(&pairs[0][0]), Some(Holder::Client(kept)) if kept == "ann"));

        let before = contents();
        ["other.pem", "other.key"].iter().for_each(|file| fs::write(dir.0.join(file), "").unwrap());
        assert!(dir.refusal(run(&folder)).contains("other.pem") && contents() == before);
    }
}
