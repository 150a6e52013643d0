//! Addresses of nodes: a host, which is an IP address or a name, a port for clients, and the port for other nodes if it
//! is another one: `node-1:8001` or, as Redis Cluster writes it, `node-1:8001@9001`.
//!
//! A name is kept as it was written, in lower case, and resolved whenever a node connects to it. So a node can keep its
//! address while the IP address behind it changes.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

/// Longest host name, as in DNS.
const NAME_BYTES_MAX: usize = 253;

/// A host and its ports.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    host: String,
    port: u16,
    peer_port: Option<u16>,
}

impl Address {
    /// An address, if `host` is an IP address or a valid name.
    pub fn new(host: &str, port: u16) -> Option<Address> {
        let ip = host.parse::<IpAddr>().map(|ip| ip.to_string());
        let name = || Some(host.to_ascii_lowercase()).filter(|host| is_name(host));
        let host = ip.ok().or_else(name)?;
        Some(Address {
            host,
            port,
            peer_port: None,
        })
    }

    /// The host, without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port for clients.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The port for other nodes.
    pub fn peer_port(&self) -> u16 {
        self.peer_port.unwrap_or(self.port)
    }

    /// The same host with another port.
    pub fn with_port(self, port: u16) -> Address {
        Address { port, ..self }
    }

    /// The same address with this port for other nodes, unless it names one.
    pub fn or_peer_port(self, peer_port: Option<u16>) -> Address {
        Address {
            peer_port: self.peer_port.or(peer_port),
            ..self
        }
    }

    /// The same ports of another host.
    pub fn with_ip(self, ip: IpAddr) -> Address {
        Address {
            host: ip.to_canonical().to_string(),
            ..self
        }
    }

    /// The same ports of a host, if that is an IP address or a valid name.
    pub fn with_host(&self, host: &str) -> Option<Address> {
        Some(Address::new(host, self.port)?.or_peer_port(self.peer_port))
    }

    /// `host:port`, to which clients connect.
    pub fn for_clients(&self) -> String {
        host_and_port(&self.host, self.port)
    }

    /// `host:port`, to which other nodes connect.
    pub fn for_peers(&self) -> String {
        host_and_port(&self.host, self.peer_port())
    }

    /// The IP address, unless the host is a name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Whether the host stands for all addresses of a machine: `0.0.0.0` or `::`.
    pub fn is_unspecified(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_unspecified())
    }

    /// Whether another node can connect to it.
    pub fn is_valid(&self) -> bool {
        self.port > 0 && !self.is_unspecified()
    }
}

/// Whether a text in lower case is a host name. One that ends with a number would be a malformed IP address.
fn is_name(text: &str) -> bool {
    let is_letter = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_letter);
    let labels = text.strip_suffix('.').unwrap_or(text);
    let last = labels.rsplit('.').next().unwrap_or_default();
    let is_number = last.bytes().all(|byte| byte.is_ascii_digit());
    text.len() <= NAME_BYTES_MAX && labels.split('.').all(is_label) && !is_number
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&host_and_port(&self.host, self.port))?;
        match self.peer_port {
            Some(port) => write!(f, "@{port}"),
            None => Ok(()),
        }
    }
}

fn host_and_port(host: &str, port: u16) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

/// Parses digits; a sign is none.
fn parse_port(text: &str) -> Option<u16> {
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| is_number)
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Address, String> {
        let parse = || {
            let (text, peer_port) = match text.split_once('@') {
                Some((text, port)) => (text, Some(parse_port(port).filter(|&port| port > 0)?)),
                None => (text, None),
            };
            let (host, port) = text.rsplit_once(':')?;
            let ip = host.strip_prefix('[').map(|rest| rest.strip_suffix(']'));
            let host = ip.unwrap_or(Some(host).filter(|host| !host.contains(':')))?;
            let address = Address::new(host, parse_port(port)?)?;
            Some(address.or_peer_port(peer_port))
        };
        parse().ok_or_else(|| {
            let text = text.escape_debug();
            format!("'{text}' is not an address; write it as node-1:8001, 10.0.0.1:8001 or [fd00::1]:8001")
        })
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Address {
        Address {
            host: address.ip().to_canonical().to_string(),
            port: address.port(),
            peer_port: None,
        }
    }
}

/// The address to connect to for a process that listens on `address` of this machine.
pub fn to_connect(address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => (Ipv4Addr::LOCALHOST, address.port()).into(),
        IpAddr::V6(ip) if ip.is_unspecified() => {
            (std::net::Ipv6Addr::LOCALHOST, address.port()).into()
        }
        _ => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed_to_their_normal_form() {
        for (text, normal) in [
            ("10.0.0.1:8001", "10.0.0.1:8001"),
            ("[fd00:0::1]:8001", "[fd00::1]:8001"),
            ("Node-1.example.:1", "node-1.example.:1"),
            ("marline_node-1:8001", "marline_node-1:8001"),
            ("0.0.0.0:0", "0.0.0.0:0"),
            ("[fd00::1]:8001@9001", "[fd00::1]:8001@9001"),
        ] {
            let address: Address = text.parse().unwrap();
            assert_eq!(address.to_string(), normal);
            assert_eq!(normal.parse(), Ok(address));
        }
        for text in [
            "8001",
            ":8001",
            "a:",
            "a:+1",
            "a:65536",
            "a b:1",
            "10.0.0:1",
            "fd00::1:8001",
            "[a]b:1",
            "[fe80::1%eth0]:1",
            "a..b:1",
            "a,b:1",
            "a:1@",
            "a:1@0",
            "a@1:1",
        ] {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
    }

    #[test]
    fn other_nodes_connect_to_the_peer_port() {
        let parse = |text: &str| text.parse::<Address>().unwrap();
        assert_eq!(parse("a:1").for_peers(), "a:1");
        assert_eq!(parse("[::1]:1@2").for_peers(), "[::1]:2");
        assert_eq!(parse("a:1").or_peer_port(Some(3)), parse("a:1@3"));
        assert_eq!(parse("a:1@2").or_peer_port(Some(3)), parse("a:1@2"));
    }
}
