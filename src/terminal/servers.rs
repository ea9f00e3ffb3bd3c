//! Parses the server addresses in `--servers` and `BALSA_SERVERS`.
//!
//! A scheme is dropped, and a missing port gets the default. An invalid or ambiguous address is rejected with the
//! correct form. The client validates the rest.

use super::exit::Failure;
use std::ffi::{OsStr, OsString};

/// The first node's default client port.
pub const PORT_DEFAULT: u16 = 7400;
/// The variable that names the servers where no option does.
pub const ENV: &str = "BALSA_SERVERS";

/// The names of `--servers` in Kafka's tools and etcdctl.
pub(super) const ALIASES: [&str; 2] = ["bootstrap-server", "endpoints"];

/// Where clients look unless told otherwise: the first node of `balsa up`, then its other two.
const DEFAULT: [&str; 3] = ["127.0.0.1:7400", "127.0.0.1:7410", "127.0.0.1:7420"];

/// The arguments of a command line, with lists put together again that a shell took apart at their spaces: `--servers
/// a:1, b:2`.
pub fn joined(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut joined: Vec<OsString> = Vec::new();
    let mut is_list = false;
    for argument in arguments {
        let text = argument.to_string_lossy().into_owned();
        // An address holds a colon; the name of a topic that follows the list does not.
        let goes_on = |list: &OsStr| text == "," || (ends_with_comma(list) && text.contains(':'));
        if let Some(list) = joined.last_mut().filter(|list| is_list && goes_on(list)) {
            list.push(argument);
            continue;
        }
        let is_assigned = text.split_once('=').is_some_and(|(option, _)| is_option(option));
        let follows_option = joined.last().is_some_and(|last| is_option(&last.to_string_lossy()));
        // The arguments after `--` are data, or belong to another program.
        is_list = (is_assigned || follows_option) && !joined.iter().any(|earlier| earlier == "--");
        joined.push(argument);
    }
    joined
}

/// Whether an argument is `--servers` or one of its aliases.
pub fn is_option(argument: &str) -> bool {
    argument.strip_prefix("--").is_some_and(|name| name == "servers" || ALIASES.contains(&name))
}

fn ends_with_comma(list: &OsStr) -> bool {
    list.as_encoded_bytes().ends_with(b",")
}

/// The addresses in these lists, host:port each; those of `balsa up` if there are none. A scheme must agree with whether
/// they are asked by TLS.
///
/// # Errors
/// A usage error that shows the form to write.
pub fn addresses(lists: &[String], by_tls: bool) -> Result<Vec<String>, Failure> {
    let named: Vec<&str> =
        lists.iter().flat_map(|list| list.split([',', ' '])).filter(|name| !name.is_empty()).collect();
    if named.is_empty() {
        return Ok(DEFAULT.map(String::from).to_vec());
    }
    let bad = |name: &str, cause: String| Failure::usage(format!("{name:?} is not a valid server address: {cause}"));
    named.into_iter().map(|name| address(name, by_tls).map_err(|cause| bad(name, cause))).collect()
}

fn address(name: &str, by_tls: bool) -> Result<String, String> {
    let rest = match name.split_once("://") {
        None => name,
        Some(("tcp", rest)) => rest,
        Some(("http" | "grpc", rest)) if !by_tls => rest,
        Some(("https" | "grpcs", rest)) if by_tls => rest,
        Some(("https" | "grpcs", _)) => return Err("TLS needs a CA to verify servers: add --tls-ca FILE".to_string()),
        Some(("http" | "grpc", rest)) => {
            return Err(format!(
                "this scheme is without TLS, which --tls-ca or BALSA_TLS_CA asks for; write {}",
                host_and_port(rest)
            ))
        }
        Some((scheme, rest)) => return Err(format!("{scheme} is not supported; write {}", host_and_port(rest))),
    };
    let address = rest.strip_suffix('/').unwrap_or(rest);
    if address.contains(['/', '?', '#', '@']) {
        return Err(format!("only host and port are allowed; write {}", host_and_port(address)));
    }
    let colons = address.matches(':').count();
    if colons > 1 && !address.starts_with('[') {
        return Err("an IPv6 address needs brackets, as in [::1]:7400".to_string());
    }
    if !address.is_empty() && address.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(format!("it has no host; write 127.0.0.1:{address}"));
    }
    let has_port = if address.starts_with('[') { !address.ends_with(']') } else { colons == 1 };
    Ok(if has_port || address.is_empty() { address.to_string() } else { format!("{address}:{PORT_DEFAULT}") })
}

/// The address in a URL, with a port.
fn host_and_port(rest: &str) -> String {
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let address = authority.rsplit('@').next().unwrap_or_default();
    let has_port = address.rsplit_once(':').is_some_and(|(_, port)| !port.ends_with(']'));
    if has_port {
        address.to_string()
    } else {
        format!("{address}:{PORT_DEFAULT}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(lists: &[&str]) -> Result<Vec<String>, String> {
        let lists: Vec<String> = lists.iter().map(ToString::to_string).collect();
        addresses(&lists, false).map_err(|failure| failure.message().to_string())
    }

    #[test]
    fn servers_are_taken_as_people_have_them() {
        for (given, expected) in [
            (["a:1,b:2"].as_slice(), ["a:1", "b:2"].as_slice()),
            (&["a:1, b:2"], &["a:1", "b:2"]),
            (&["a:1 , b:2,"], &["a:1", "b:2"]),
            (&["a:1", "b:2"], &["a:1", "b:2"]),
            (&["http://a:1,grpc://b:2/"], &["a:1", "b:2"]),
            (&["localhost", "http://10.0.0.1/"], &["localhost:7400", "10.0.0.1:7400"]),
            (&["[::1]:7410,[fe80::1]"], &["[::1]:7410", "[fe80::1]:7400"]),
            (&["tcp://a:1", "http://", "10.0.0.1"], &["a:1", "", "10.0.0.1:7400"]),
            (&[], &["127.0.0.1:7400", "127.0.0.1:7410", "127.0.0.1:7420"]),
            (&[""], &DEFAULT),
        ] {
            assert_eq!(read(given).unwrap(), expected, "{given:?}");
        }
    }

    #[test]
    fn what_is_no_address_is_refused_with_the_form_to_write() {
        for (given, told) in [
            ("https://a:1", "add --tls-ca FILE"),
            ("dns://a:1", "write a:1"),
            ("http://a:1/status?x", "write a:1"),
            ("me@a:1", "write a:1"),
            ("grpcs://a:1", "add --tls-ca FILE"),
            ("dns://me:secret@a/b:1", "dns is not supported; write a:7400"),
            ("[::1]?x", "only host and port are allowed; write [::1]:7400"),
            ("[::1]:1#x", "only host and port are allowed; write [::1]:1"),
            ("::1", "[::1]:7400"),
            ("::1:7400", "[::1]:7400"),
            ("7410", "write 127.0.0.1:7410"),
        ] {
            let refused = read(&[given]).expect_err(given);
            assert!(refused.ends_with(told), "{given}: {refused}");
        }
    }

    #[test]
    fn a_scheme_agrees_with_whether_there_is_tls() {
        let read = |name: &str| addresses(&[name.to_owned()], true).map_err(|failure| failure.message().to_string());
        assert_eq!(read("https://a,grpcs://b:1/").unwrap(), ["a:7400", "b:1"]);
        assert_eq!(read("tcp://a:1").unwrap(), ["a:1"]);
        for name in ["http://a:1", "grpc://a:1/"] {
            assert!(read(name)
                .unwrap_err()
                .ends_with("without TLS, which --tls-ca or BALSA_TLS_CA asks for; write a:1"));
        }
    }

    #[test]
    fn a_list_with_spaces_is_one_argument() {
        let read = |line: &str| {
            let joined = joined(line.split(' ').map(OsString::from));
            joined.iter().map(|argument| argument.to_string_lossy().into_owned()).collect::<Vec<String>>()
        };
        assert_eq!(read("balsa read --servers a:1, b:2, c:3 t"), ["balsa", "read", "--servers", "a:1,b:2,c:3", "t"]);
        assert_eq!(read("balsa --servers=a:1 , b:2 read t"), ["balsa", "--servers=a:1,b:2", "read", "t"]);
        assert_eq!(read("balsa read --servers a:1, t"), ["balsa", "read", "--servers", "a:1,", "t"]);
        assert_eq!(read("balsa kv get --servers a:1 b:2"), ["balsa", "kv", "get", "--servers", "a:1", "b:2"]);
        assert_eq!(read("balsa append t x:1, y:2"), ["balsa", "append", "t", "x:1,", "y:2"]);
    }
}
