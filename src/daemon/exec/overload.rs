//! The limit of uncommitted work, at which writers and eviction wait for a commit.

use crate::node::Node;
use crate::testing::buggify::{self, Size};

/// Bytes of uncommitted work beyond which writers wait.
pub(super) const UNCOMMITTED_BYTES_MAX: usize = 256 << 20;
/// The same at least, however low `maxmemory` is.
const UNCOMMITTED_BYTES_MIN: usize = 2 << 20;
/// Uncommitted work takes at most this part of `maxmemory`, and of the memory of the process.
const UNCOMMITTED_DIVISOR: usize = 16;
/// Copies of a request that a node holds at once: on links, in the store, and on their way to the disk.
pub(super) const COPIES: usize = 4;

/// Whether so much is uncommitted that writers have to wait. While the node becomes a cluster, anything is too much.
#[inline(always)]
pub(crate) fn is_overloaded(node: &Node) -> bool {
    let bytes = node.engine.uncommitted_bytes();
    if bytes <= buggify::size(Size::Uncommitted, UNCOMMITTED_BYTES_MIN) {
        return node.waiting.founding.is_some();
    }
    let limit = Some(node.config.options.memory.bytes_max).filter(|&limit| limit > 0);
    let account = &node.memory.account;
    let memory = account.bytes_max().min(limit.unwrap_or(usize::MAX));
    let of_others = node.cluster.peers().map(|it| it.conditions.spare_bytes());
    let spare = account.spare_bytes().min(of_others.unwrap_or(usize::MAX));
    let most = (memory / UNCOMMITTED_DIVISOR).min(spare / (2 * COPIES));
    bytes > most.min(buggify::size(Size::Uncommitted, UNCOMMITTED_BYTES_MAX))
        || node.waiting.founding.is_some()
}
