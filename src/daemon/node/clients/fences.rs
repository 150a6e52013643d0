//! The fences that this node has not passed on to the shards yet: those of balancers, and of its own closed clients.
//!
//! The fence of a balancer needs no login, so it only waits here. [`fence`](crate::cluster::forwarding::fence)
//! activates it for a client that has one, and whose connection has a guard of the same secret session.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::session::united_numbers;
use crate::reactor::id::ConnId;

/// Bytes of one balancer's fence beyond which it is reset. A later fence contains the earlier ones.
const BYTES_MAX: usize = 256 << 10;
/// Balancers beyond which the fences of closed connections are dropped.
const SENDERS_MAX: usize = 64;

/// The waiting fences of all balancers.
#[derive(Debug, Default)]
pub struct Fences {
    /// By session: the connection that has sent it, and its encoded numbers.
    waiting: BTreeMap<u64, (ConnId, Vec<u8>)>,
    /// How many connections with a guard this node has closed while their writes had no reply.
    pub doubts: u64,
    /// Other such connections, until their writes are given up.
    pub closed: BTreeSet<ConnId>,
    /// The fence of a standalone node: until so many more batches are committed, reads see uncommitted writes.
    pub batches_left: usize,
    /// The number of shards for which the fences of this node were sent.
    pub shards: u16,
}

impl Fences {
    /// Whether none waits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Adds valid numbers to the fence of a session. Each connection has that of one session only.
    pub fn add(
        &mut self,
        conn: ConnId,
        session: u64,
        numbers: &[u8],
        is_open: impl Fn(ConnId) -> bool,
    ) {
        let is_crowded = self.waiting.len() >= SENDERS_MAX;
        (self.waiting)
            .retain(|&id, (by, _)| id == session || *by != conn && (!is_crowded || is_open(*by)));
        let earlier = self.take(session).filter(|it| it.len() <= BYTES_MAX);
        let numbers = united_numbers(&earlier.unwrap_or_default(), numbers);
        self.waiting.insert(session, (conn, numbers));
    }

    /// Removes the fence of a session.
    pub fn take(&mut self, session: u64) -> Option<Vec<u8>> {
        self.waiting.remove(&session).map(|(_, numbers)| numbers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::session::{decode_numbers, encode_numbers};

    #[test]
    fn a_connection_keeps_one_fence_of_its_last_session() {
        let mut fences = Fences::default();
        for number in 0..1_000 {
            let numbers = encode_numbers(std::slice::from_ref(&(number + 1..number + 2)));
            fences.add(ConnId::NONE, number / 100, &numbers, |_| true);
        }
        let kept = decode_numbers(&fences.take(9).unwrap()).unwrap();
        assert_eq!((kept.len(), kept[0].clone()), (1, 901..1_001));
        assert!(fences.is_empty());
    }
}
