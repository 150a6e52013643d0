//! `trusted-proxies`: the proxies that may name the address of a client.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

/// The networks of proxies on other machines.
#[derive(Debug, Clone, Default)]
pub struct TrustedProxies(Vec<IpNet>);

impl TrustedProxies {
    /// Parses addresses and networks.
    ///
    /// # Errors
    /// One is neither.
    pub fn parse(texts: &[String]) -> Result<TrustedProxies, String> {
        let parse = |text: &String| {
            let address = text.parse::<IpAddr>().map(|ip| ip.to_canonical().into());
            let network = address.ok().or_else(|| text.parse().ok());
            network.ok_or_else(|| {
                format!("'{text}' is not an IP address or a network like 10.0.0.0/8")
            })
        };
        texts
            .iter()
            .map(parse)
            .collect::<Result<_, _>>()
            .map(TrustedProxies)
    }

    /// Whether the client that `proxy` has named counts. A proxy on this machine is trusted. No client becomes one of
    /// this machine, which would lift limits.
    pub fn accepts(&self, proxy: IpAddr, client: SocketAddr) -> bool {
        let proxy = proxy.to_canonical();
        let is_trusted = proxy.is_loopback() || self.0.iter().any(|it| it.contains(&proxy));
        is_trusted && !client.ip().to_canonical().is_loopback()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_networks_of_both_families_are_trusted() {
        let parse = |list: &str| {
            TrustedProxies::parse(&list.split(',').map(String::from).collect::<Vec<_>>())
        };
        let trusted = parse("10.1.0.0/16,192.0.2.1,fd00::/8").unwrap();
        let accepts = |proxy: &str, client: &str| {
            trusted.accepts(proxy.parse().unwrap(), client.parse().unwrap())
        };
        for proxy in [
            "10.1.255.3",
            "::ffff:10.1.0.1",
            "192.0.2.1",
            "fd12::1",
            "::1",
        ] {
            assert!(
                accepts(proxy, "203.0.113.5:1") && !accepts(proxy, "127.0.0.2:1"),
                "{proxy}"
            );
        }
        assert!(!accepts("10.2.0.1", "203.0.113.5:1") && !accepts("192.0.2.2", "203.0.113.5:1"));
        assert!(parse("10.0.0.0/33").is_err() && parse("proxy").is_err());
    }
}
