//! The memory of the views of cursors. A view keeps the documents that later writes replace.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::sync::atomic::Ordering;

use marline_indexes::search::request::Views;

use super::{cursors, room};
use crate::node::Node;
use crate::reactor::net::Net;

/// The holders whose views do not fit into so many bytes after those that were used later. `all`: each with the time
/// of its last use. Without a number, none fits.
fn beyond<T>(left: &mut Option<usize>, mut all: Vec<(u64, T, &Views)>) -> Vec<T> {
    let (mut counted, mut excess) = (BTreeSet::new(), Vec::new());
    all.sort_by_key(|it| std::cmp::Reverse(it.0));
    for (_, holder, views) in all {
        let mut with_own = counted.clone();
        let bytes = views.all.iter().map(|it| it.retired_bytes(&mut with_own));
        match left.and_then(|it| it.checked_sub(bytes.sum())) {
            Some(rest) => (*left, counted) = (Some(rest), with_own),
            None => excess.push(holder),
        }
    }
    excess
}

/// Drops the views that exceed the memory for cursors: those of this node, and those that it keeps for another one.
/// On a full disk it drops all, if compaction waits for a reader.
pub(super) fn limit(node: &mut Node, net: &mut Net<'_, Node>) {
    let is_disk_full = node.engine.is_reader_in_the_way();
    let mut left = (!is_disk_full).then(|| room::left_for_cursors(node));
    let own = node
        .indexes
        .cursors
        .iter()
        .filter_map(|(&key, it)| Some((it.read_at, key, it.source.as_ref()?.views.as_ref()?)));
    let own = beyond(&mut left, own.collect());
    let kept = node
        .searches
        .views
        .iter()
        .filter(|it| it.1.has_cursor.load(Ordering::Relaxed));
    let kept = kept.filter_map(|(&key, it)| {
        Some((
            it.until.load(Ordering::Relaxed),
            key,
            LazyLock::get(&it.views)?,
        ))
    });
    let kept = beyond(&mut left, kept.collect());
    if !own.is_empty() || !kept.is_empty() {
        let reason = match is_disk_full {
            true => "the disk is full, and they keep deleted values on it",
            false => "the documents that were changed since their start take too much memory",
        };
        log::warn!("ending cursors: {reason}");
    }
    for key in own {
        cursors::end(&mut node.indexes, net, key);
    }
    for key in kept {
        let views = node.searches.views.remove(&key);
        net.defer_to_thread(move || drop(views), |_, ()| {});
    }
}
