//! The grant of a [shared loan](crate::loan::shared), in a lender.

use std::collections::BTreeSet;

use crate::command::codec::Key;
use crate::command::session::RequestId;
use crate::exec::once;
use crate::loan::message::{Exclusions, Refusal};
use crate::loan::shared::{GRANT_BYTES_MAX, KEY_BYTES_MAX};
use crate::node::Node;
use crate::store::images::{self, Lent};
use crate::testing::buggify::{self, Size};

/// The bytes of the largest key that a shared loan copies.
pub(super) fn key_bytes_max() -> usize {
    buggify::size(Size::LentKey, KEY_BYTES_MAX)
}

/// The images for a shared loan, and the keys that its units cannot use freely.
///
/// # Errors
/// A unit of the loan was given up. Each remaining unit then gets its own loan.
pub(super) fn grant(
    node: &Node,
    shard: u16,
    lent: &Lent<'_>,
    guards: &[RequestId],
) -> Result<(Vec<u8>, Exclusions), Refusal> {
    if guards.iter().any(|&it| once::is_decided(node, shard, it)) {
        return Err(Refusal::Unavailable);
    }
    let lent = Lent {
        queries: None,
        ..*lent
    };
    let bytes_max = key_bytes_max();
    let (mut out, mut large) = (Vec::new(), BTreeSet::<Key>::new());
    for (db, key, stored) in lent.named() {
        match stored.remote_bytes() <= bytes_max && out.len() < GRANT_BYTES_MAX {
            true => images::put(db, key, Some(stored.read()), &mut out),
            false => drop(large.insert(key.into())),
        }
    }
    let (keys, queues) = (lent.claim.keys.iter(), &node.waiting.blocked.queues);
    let awaited = keys.filter(|key| queues.is_awaited(key)).cloned().collect();
    Ok((out, Exclusions { large, awaited }))
}
