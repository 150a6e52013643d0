//! Returns the memory of deleted values: a *pass* [moves](Mover) the remaining ones out of sparse pages, in slices.
//!
//! A pass begins when the unused bytes in the allocator's pages have grown by a part of the memory. Some of them stay,
//! such as those beside a value that an index shares. For these, passes are repeated at growing intervals.

use crate::machine::allocator;
use crate::machine::fragmentation::Mover;
use crate::node::shortage::DefragmentPass;
use crate::node::{Config, Memory, Node};
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::store::defragment::DefragmentCursor;

/// The unused bytes that begin a pass: this part of the allocated ones, or a smaller part if memory is short.
const UNUSED_DIVISOR: usize = 16;
const SHORT_UNUSED_DIVISOR: usize = 64;
const UNUSED_BYTES_MIN: usize = 2 << 20;
/// The work of a slice, in bytes to copy: about half a millisecond.
const SLICE_WORK: usize = 2 << 20;
/// The pause after a slice, unless memory is short.
const PAUSE_NANOS: Nanos = 2_000_000;
/// The first and the longest interval before a pass is repeated.
const REPEAT_NANOS_MIN: Nanos = 1_000_000_000;
const REPEAT_NANOS_MAX: Nanos = 3_600_000_000_000;

/// The unused bytes that are worth a pass; `None` if the node has none now.
fn threshold(memory: &Memory, config: &Config) -> Option<usize> {
    let divisor = match memory.account.is_near_limit() {
        true => SHORT_UNUSED_DIVISOR,
        false if config.options.memory.defragments => UNUSED_DIVISOR,
        false => return None,
    };
    Some(UNUSED_BYTES_MIN.max(allocator::requested_bytes() / divisor))
}

/// Whether a pass is running, or about to begin because of new unused bytes.
pub(super) fn is_pending(memory: &Memory, config: &Config) -> bool {
    memory.defragmentation.pass.is_some()
        || threshold(memory, config).is_some_and(|it| memory.movable_bytes() > it)
}

/// At the end of each turn: begins or continues a pass.
#[inline]
pub fn advance(cx: &mut Cx<'_, Node>) {
    let memory = &mut cx.app.memory;
    let (unused, state) = (memory.account.unused_bytes(), &mut memory.defragmentation);
    state.unmoved_bytes = state.unmoved_bytes.min(unused);
    if state.pass.is_none() && unused > UNUSED_BYTES_MIN {
        begin(cx.app, cx.net.now());
    }
    if cx.app.memory.defragmentation.pass.is_some() {
        run_slice(cx);
    }
}

fn begin(node: &mut Node, now: Nanos) {
    let Some(threshold) =
        threshold(&node.memory, &node.config).filter(|_| !node.engine.is_loading())
    else {
        return;
    };
    let has_grown = node.memory.movable_bytes() > threshold;
    let unused = node.memory.account.unused_bytes();
    let state = &mut node.memory.defragmentation;
    if !has_grown && (unused <= threshold || now < state.next_at) {
        return;
    }
    state.repeat_nanos = match has_grown {
        true => REPEAT_NANOS_MIN,
        false => (2 * state.repeat_nanos).clamp(REPEAT_NANOS_MIN, REPEAT_NANOS_MAX),
    };
    state.next_at = now;
    state.pass = Mover::new().map(|mover| DefragmentPass {
        mover,
        shard: 0,
        cursor: DefragmentCursor::default(),
    });
    if state.pass.is_none() {
        end(&mut node.memory, now);
    }
}

fn end(memory: &mut Memory, now: Nanos) {
    memory.account.measure();
    let state = &mut memory.defragmentation;
    state.pass = None;
    state.unmoved_bytes = memory.account.unused_bytes();
    state.next_at = now + state.repeat_nanos;
}

fn run_slice(cx: &mut Cx<'_, Node>) {
    let (node, now) = (&mut *cx.app, cx.net.now());
    let is_urgent = node.memory.account.is_near_limit();
    let (keyspace, state) = (&mut node.engine.keyspace, &mut node.memory.defragmentation);
    let Some(pass) = state
        .pass
        .as_mut()
        .filter(|_| is_urgent || now >= state.next_at)
    else {
        return;
    };
    let (is_complete, moved) = pass.mover.slice(SLICE_WORK, |mover| {
        while pass.shard < keyspace.count() {
            let store = keyspace.shard_mut(pass.shard).store_mut();
            if !store.defragment(&mut pass.cursor, mover) {
                return false;
            }
            pass.shard += 1;
            pass.cursor = DefragmentCursor::default();
        }
        true
    });
    state.moved += moved;
    state.next_at = now + PAUSE_NANOS;
    if is_complete {
        end(&mut node.memory, now);
    }
    // The turn after the last slice resumes the writes that have waited.
    let pause = if is_urgent { 0 } else { PAUSE_NANOS };
    cx.net.request_turn_at(cx.net.now() + pause);
}
