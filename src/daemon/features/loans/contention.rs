//! Keys that take no detour: several clients wait for them, or they are too large for a shared loan.
//!
//! A command on one key may [follow units across shards through `main`](super::across), which locks that key for some
//! commits. That must not delay other clients for long. So at each tick, every leader names the keys that at least two
//! units are waiting for, and `main` names the large ones. For some seconds, all nodes then send the commands on these
//! keys to their own shards.
//!
//! ```text
//!   CONTENDED checksums     to all nodes, without a response
//! ```

use std::collections::BTreeSet;

use crate::command::codec::Encoded;
use crate::features::loans::state::Loans;
use crate::node::Node;
use crate::node::peers::frames;
use crate::reactor::timer::Nanos;

/// How long a key counts as contended.
const CONTENDED_NANOS: Nanos = 10_000_000_000;
/// The most keys that a leader examines at one tick, that it names, and that a node keeps.
const EXAMINED_MAX: usize = 8_192;
const NAMED_MAX: usize = 256;
const KEPT_MAX: usize = 65_536;

/// Whether a leader has recently named a key.
pub(crate) fn is_contended(loans: &Loans, key: &[u8]) -> bool {
    loans.contended.contains_key(&crc32c::crc32c(key))
}

/// Ten times a second: names the contended keys, and forgets earlier ones.
pub(crate) fn tick(node: &mut Node, now: Nanos) {
    node.loans.contended.retain(|_, until| *until > now);
    node.loans.unshared.retain(|_, until| *until > now);
    let large = std::mem::take(&mut node.loans.too_large);
    if node.loans.aside.len() < 2 && large.is_empty() {
        return;
    }
    let aside = node.loans.aside.values();
    let claims = aside.filter_map(|it| it.progress.awaited_claim());
    let awaited = claims.flat_map(|it| &it.keys).map(|key| &key[..]);
    let mut named = repeated(awaited.filter(|key| node.engine.keyspace.is_locked(key)));
    named.extend(repeated(node.loans.borrower.keys()));
    named.extend(large.into_iter().take(NAMED_MAX));
    if let Some(peers) = node.cluster.peers_mut().filter(|_| !named.is_empty()) {
        let bytes = named.encode();
        peers.send_to_all(frames::command(&[b"CONTENDED", &bytes]).args());
        receive(&mut node.loans, now, &bytes);
    }
}

/// The checksums of the keys that occur more than once.
fn repeated<'k>(keys: impl Iterator<Item = &'k [u8]>) -> BTreeSet<u32> {
    let (mut seen, checksums) = (BTreeSet::new(), keys.map(crc32c::crc32c));
    let again = checksums.take(EXAMINED_MAX).filter(|&it| !seen.insert(it));
    let again: BTreeSet<u32> = again.collect();
    again.into_iter().take(NAMED_MAX).collect()
}

/// Receives CONTENDED.
pub(crate) fn receive(loans: &mut Loans, now: Nanos, bytes: &[u8]) {
    let contended = &mut loans.contended;
    for checksum in BTreeSet::<u32>::decode(bytes).unwrap_or_default() {
        if contended.len() < KEPT_MAX {
            contended.insert(checksum, now + CONTENDED_NANOS);
        }
    }
}
