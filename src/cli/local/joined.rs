//! The directory of a node that joins an existing cluster: `DIR/node.toml` and `DIR/data`.

use balsa_node::config::ConfigFile;
use balsa_server::tls::TlsOptions;
use balsa_terminal::exit::Failure;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};

use super::PORT_DEFAULT;

/// Ports that are tried, in steps of ten.
const PORTS_TRIED: u16 = 100;

/// The configuration in this folder, if a node joined with it.
pub(crate) fn found(dir: &Path) -> Option<PathBuf> {
    Some(dir.join("node.toml")).filter(|file| file.exists())
}

/// Writes the configuration of a node that joins the cluster of these servers. It listens where they can reach it: on
/// the loopback address if that is where they are, else on the address from which this machine reaches them.
pub(crate) fn write(
    dir: &Path,
    servers: Vec<String>,
    tls: Option<TlsOptions>,
    beyond_loopback: bool,
    zone: Option<String>,
) -> Result<PathBuf, Failure> {
    let ip = own_address(&servers)?;
    refuse_open(ip, &servers[0], tls.as_ref(), beyond_loopback)?;
    let (client, peer) = free_addresses(ip)?;
    let file = ConfigFile::joining(servers, client, peer).with_tls(tls);
    let insecure_beyond_loopback = beyond_loopback && !ip.is_loopback();
    super::write_config(dir, &ConfigFile { zone, insecure_beyond_loopback, ..file })
}

/// For clients, and for the other nodes.
fn free_addresses(ip: IpAddr) -> Result<(SocketAddr, SocketAddr), Failure> {
    let is_free = |port: u16| TcpListener::bind(SocketAddr::from((ip, port))).is_ok();
    let mut ports = (0..PORTS_TRIED).map(|step| PORT_DEFAULT + 10 * step);
    let port = ports.find(|port| is_free(*port) && is_free(port + 1));
    let port = port.ok_or_else(|| Failure::failed(format!("no port from {PORT_DEFAULT} on is free on {ip}")))?;
    Ok(((ip, port).into(), (ip, port + 1).into()))
}

/// Refuses to listen beyond this machine without TLS, unless the network is trusted.
fn refuse_open(ip: IpAddr, server: &str, tls: Option<&TlsOptions>, beyond_loopback: bool) -> Result<(), Failure> {
    let is_secured = tls.is_some_and(TlsOptions::is_all_only);
    if !ip.is_loopback() && !beyond_loopback && !is_secured {
        return Err(Failure::usage(format!(
            "{server} is not a loopback address: anybody who reaches this node could read and write; add --tls \
             only --tls-nodes only, or --insecure-beyond-loopback if the network is trusted"
        )));
    }
    Ok(())
}

/// The address of this machine on the way to the first server that has one.
fn own_address(servers: &[String]) -> Result<IpAddr, Failure> {
    let resolved = servers.iter().find_map(|server| server.to_socket_addrs().ok()?.next());
    let server = resolved.ok_or_else(|| Failure::usage(format!("cannot find {}", servers.join(", "))))?;
    if server.ip().is_loopback() {
        return Ok(server.ip());
    }
    // Nothing is sent: the system only says which way it would take.
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { std::net::Ipv6Addr::UNSPECIFIED.into() };
    let way = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect(server)?;
        socket.local_addr()
    });
    way.map(|address| address.ip()).map_err(|error| Failure::failed(format!("there is no route to {server}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::own_ip;
    use balsa_server::tls::TlsMode::{Also, Only};

    #[test]
    fn a_node_listens_beyond_loopback_only_with_tls_alone_on_both_ports_or_in_a_trusted_network() {
        for (modes, is_trusted, may) in [
            (None, false, false),
            (None, true, true),
            (Some((Only, Only)), false, true),
            (Some((Only, Also)), false, false),
            (Some((Also, Only)), false, false),
        ] {
            let tls = modes.map(|(clients, nodes)| TlsOptions { clients, nodes, ..TlsOptions::default() });
            let may_at = |ip: Ipv4Addr| refuse_open(ip.into(), "s", tls.as_ref(), is_trusted).is_ok();
            assert_eq!([Ipv4Addr::new(192, 0, 2, 1), Ipv4Addr::LOCALHOST].map(may_at), [may, true], "{modes:?}");
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_node_takes_the_first_two_free_ports_in_steps_of_ten() {
        let at = |port: u16| SocketAddr::from((own_ip(), port));
        let _taken = [7400, 7411].map(|port| TcpListener::bind(at(port)).unwrap());
        assert_eq!(free_addresses(own_ip().into()).unwrap(), (at(7420), at(7421)));
    }

    #[test]
    fn a_node_listens_on_the_loopback_address_of_the_first_server_that_has_one() {
        let servers = ["without-a-port".to_owned(), format!("{}:9", own_ip())];
        assert_eq!(own_address(&servers).unwrap(), own_ip());
        assert_eq!(own_address(&servers[..1]).unwrap_err().message(), "cannot find without-a-port");
    }
}
