//! Failed authentications by address: after some, an address has to wait before the next one, longer each time.
//!
//! ```text
//!   failures   10   11   12   …   16 and more        with a limit of 10
//!   seconds     1    2    4   …   60
//! ```
//!
//! Right passwords have to wait as well; otherwise the reply would tell at once whether a guess is right. Connections
//! that are authenticated keep working. An address without failures for ten minutes is forgotten. Loopback addresses
//! never wait: a proxy on the node's own machine has the failures of all its clients.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

/// Addresses that are remembered. The one with the oldest failure is forgotten first.
const ADDRESSES_MAX: usize = 10_000;
/// The longest time to wait, in seconds.
const WAIT_MAX: u64 = 60;
/// Time after which an address is forgotten, in seconds.
const FORGET_AFTER: u64 = 600;
/// Bits of an IPv6 address that one customer of a provider has in common.
const IPV6_PREFIX: u32 = 64;

#[derive(Debug, Clone, Copy)]
struct Failed {
    count: u32,
    /// Seconds since an arbitrary start.
    last: u64,
}

/// See the module. All times are seconds since the same arbitrary start.
#[derive(Debug, Default)]
pub struct Failures {
    by_address: BTreeMap<IpAddr, Failed>,
}

/// The address, or the network of an IPv6 address, for limits: a client can choose any address of its network.
pub fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << IPV6_PREFIX)).into(),
        ip => ip,
    }
}

impl Failures {
    /// Seconds that an address has to wait; `None` if it may authenticate. `free`: failures without a consequence; 0:
    /// all.
    pub fn wait(&self, address: IpAddr, free: u32, now: u64) -> Option<u64> {
        let failed = self.by_address.get(&network_of(address))?;
        let more = failed.count.checked_sub(free).filter(|_| free > 0)?;
        let wait = 1_u64.checked_shl(more).unwrap_or(WAIT_MAX).min(WAIT_MAX);
        Some((failed.last + wait).saturating_sub(now)).filter(|&wait| wait > 0)
    }

    /// Notes a failure.
    pub fn note(&mut self, address: IpAddr, now: u64) {
        let address = network_of(address);
        if address.is_loopback() {
            return;
        }
        if self.by_address.len() >= ADDRESSES_MAX && !self.by_address.contains_key(&address) {
            let oldest = self.by_address.iter().min_by_key(|(_, failed)| failed.last);
            let oldest = oldest.map(|(&address, _)| address);
            oldest.map(|address| self.by_address.remove(&address));
        }
        let new = Failed {
            count: 0,
            last: now,
        };
        let failed = self.by_address.entry(address).or_insert(new);
        if now - failed.last > FORGET_AFTER {
            *failed = new;
        }
        failed.count = failed.count.saturating_add(1);
        failed.last = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_waits_longer_after_each_failure() {
        let mut failures = Failures::default();
        let address: IpAddr = "10.0.0.1".parse().unwrap();
        let waits: Vec<_> = (0..12)
            .map(|_| {
                failures.note(address, 100);
                failures.wait(address, 3, 100)
            })
            .collect();
        let expected = [0, 0, 1, 2, 4, 8, 16, 32, 60, 60, 60, 60]
            .map(|wait| Some(wait).filter(|&wait| wait > 0));
        assert_eq!(waits, expected);
        assert_eq!(failures.wait(address, 3, 159), Some(1));
        assert_eq!(failures.wait(address, 3, 160), None);
        failures.note(address, 100 + FORGET_AFTER + 1);
        assert_eq!(failures.wait(address, 3, 100 + FORGET_AFTER + 1), None);
    }

    #[test]
    fn equal_addresses_are_one() {
        let mut failures = Failures::default();
        failures.note("2001:db8::1".parse().unwrap(), 1);
        failures.note("::ffff:10.0.0.1".parse().unwrap(), 1);
        for (address, is_known) in [
            ("2001:db8::2", true),
            ("2001:db8:0:1::1", false),
            ("10.0.0.1", true),
            ("10.0.0.2", false),
        ] {
            let wait = failures.wait(address.parse().unwrap(), 1, 1);
            assert_eq!(wait.is_some(), is_known, "{address}");
        }
    }

    #[test]
    fn the_number_of_addresses_is_limited() {
        let mut failures = Failures::default();
        for number in 0..ADDRESSES_MAX as u32 + 10 {
            failures.note(IpAddr::from(number.to_be_bytes()), number.into());
        }
        assert_eq!(failures.by_address.len(), ADDRESSES_MAX);
        let oldest = IpAddr::from(9_u32.to_be_bytes());
        assert!(!failures.by_address.contains_key(&oldest));
    }
}
