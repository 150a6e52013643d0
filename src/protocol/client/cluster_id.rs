//! The id by which a program recognizes its cluster, whatever answers at an address.
//!
//! A cluster has 16 hex digits. A standalone node has 8, which last as long as its data directory. If it grows into a
//! cluster, they become the first half of the cluster's id. The other half is random, so that two copies of a directory
//! grow into different clusters. A standalone node with `--data none` has no data to identify: its id is `00000000`.

use std::error::Error;
use std::fmt;
use std::str::FromStr;

/// Hex digits in each half of an id.
const HALF_DIGITS: usize = 8;

/// The id of a cluster or a standalone node, as `CLUSTER ID` returns it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterId {
    origin: u32,
    /// `None` for a standalone node.
    rest: Option<u32>,
}

impl ClusterId {
    /// The id of the cluster whose map has this number.
    #[doc(hidden)]
    pub fn of_cluster(number: u64) -> ClusterId {
        ClusterId {
            origin: (number >> 32) as u32,
            rest: Some(number as u32),
        }
    }

    /// The id of the standalone node whose data directory has this name. `None`: it has no directory.
    #[doc(hidden)]
    pub fn of_standalone(name: Option<&str>) -> ClusterId {
        let origin = name.and_then(|name| half(name.get(..HALF_DIGITS)?));
        ClusterId {
            origin: origin.unwrap_or(0),
            rest: None,
        }
    }

    /// The number in the map of a cluster that this standalone node founds.
    #[doc(hidden)]
    pub fn founded(self, random: u64) -> u64 {
        u64::from(self.origin) << 32 | random >> 32
    }

    /// Whether this is the id of a standalone node.
    pub fn is_standalone(self) -> bool {
        self.rest.is_none()
    }

    /// Whether `other` is the same id, or that of a cluster into which this standalone node has grown.
    pub fn matches(self, other: ClusterId) -> bool {
        self == other || self.is_standalone() && self.origin == other.origin
    }
}

fn half(digits: &str) -> Option<u32> {
    let is_hex = digits.len() == HALF_DIGITS && digits.bytes().all(|it| it.is_ascii_hexdigit());
    u32::from_str_radix(digits, 16).ok().filter(|_| is_hex)
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.origin)?;
        self.rest.map_or(Ok(()), |rest| write!(f, "{rest:08x}"))
    }
}

impl FromStr for ClusterId {
    type Err = InvalidClusterId;

    fn from_str(text: &str) -> Result<ClusterId, InvalidClusterId> {
        let (origin, rest) = text.split_at_checked(HALF_DIGITS).ok_or(InvalidClusterId)?;
        Ok(ClusterId {
            origin: half(origin).ok_or(InvalidClusterId)?,
            rest: match rest {
                "" => None,
                rest => Some(half(rest).ok_or(InvalidClusterId)?),
            },
        })
    }
}

/// The error of a text that is not a [`ClusterId`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InvalidClusterId;

impl fmt::Display for InvalidClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a cluster id has 16 hex digits, or 8 for a standalone node")
    }
}

impl Error for InvalidClusterId {}

/// Why a client does not use a server. It is the inner error of a [`Cause::Connect`](super::error::Cause::Connect).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WrongCluster {
    /// The server does not belong to the cluster of the client.
    Foreign {
        /// The id of the client's cluster.
        expected: ClusterId,
        /// The id of the server; `None` if it has none, like Redis.
        found: Option<ClusterId>,
    },
    /// The addresses that the client was given lead to different clusters. Has each address that has reported an id.
    Ambiguous(Vec<(String, ClusterId)>),
    /// The server is a former member of a cluster that `marline recover` has replaced. Writes to it would be lost.
    Replaced {
        /// The id of the server.
        former: ClusterId,
        /// The id of the recovered cluster.
        successor: ClusterId,
    },
}

/// Writes `cluster ID` or `standalone node ID`.
fn describe(id: ClusterId) -> String {
    match id.is_standalone() {
        true => format!("standalone node {id}"),
        false => format!("cluster {id}"),
    }
}

impl fmt::Display for WrongCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WrongCluster::Foreign { expected, found } => {
                let found = found.map_or("a server without a cluster id".to_owned(), describe);
                write!(
                    f,
                    "the address leads to {found}, not to {}",
                    describe(*expected)
                )
            }
            WrongCluster::Replaced { former, successor } => {
                write!(
                    f,
                    "a recovery has replaced cluster {former} by cluster {successor}"
                )
            }
            WrongCluster::Ambiguous(ids) => {
                let ids = ids.iter();
                let ids = ids.map(|(address, id)| format!("{address} to {}", describe(*id)));
                let ids = ids.collect::<Vec<_>>().join(", ");
                write!(f, "the addresses lead to different clusters: {ids}")
            }
        }
    }
}

impl Error for WrongCluster {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_has_8_or_16_hex_digits() {
        for text in ["00c0ffee", "00c0ffee0000002a"] {
            assert_eq!(text.parse::<ClusterId>().unwrap().to_string(), text);
        }
        for text in [
            "",
            "c0ffee",
            "+0c0ffee",
            "00c0ffee2a",
            "0000000é0000000",
            "00c0ffee0000002a0",
        ] {
            assert_eq!(text.parse::<ClusterId>(), Err(InvalidClusterId), "{text}");
        }
    }

    #[test]
    fn a_standalone_node_matches_the_clusters_that_it_founds_but_not_the_reverse() {
        let node = ClusterId::of_standalone(Some("00c0ffee1234"));
        let [one, other] = [1 << 32, 2 << 32].map(|it| ClusterId::of_cluster(node.founded(it)));
        assert_eq!(one.to_string(), "00c0ffee00000001");
        assert!(node.matches(one) && node.matches(other));
        assert!(!one.matches(node) && !one.matches(other));
        assert!(!ClusterId::of_standalone(None).matches(one));
    }
}
