//! A follower that lags behind the log in memory gets its entries from the leader's files, if that costs less than a
//! snapshot.
//!
//! ```text
//!   Raft requests a snapshot ─▶ the backlog has the entries ─▶ read on another thread ─▶ appends ─▶ Raft continues
//!                            └▶ it has not: a snapshot is sent
//! ```
//!
//! One *feed* reads the segments once for all shards of a node. It tries nothing again: a replica leaves it at any
//! failure, and Raft's next request begins another feed. If a feed finds none of a replica's entries, for example in a
//! damaged segment, that replica gets a snapshot.

use std::collections::{BTreeMap, VecDeque};

use crate::directory::files::Files;
use crate::disk::wal::cursor::{Cursor, Limits};
use crate::engine::keyspace::Keyspace;
use crate::node::Node;
use crate::node::peers::feeds::{FedReplica, Feed, Reading};
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::shard::feeding::ReadEntries;
use crate::topology::map::{NodeId, ReplicaId};

/// The bytes of one read, and their most as a part of a segment.
const READ_BYTES: u64 = 1 << 20;
const READ_DIVISOR: u64 = 4;
/// The bytes that the receiver may not have acknowledged, and their most as a part of the memory.
const AHEAD_BYTES_MAX: usize = 8 << 20;
const AHEAD_DIVISOR: usize = 128;
/// After this time without an acknowledgement, appends count as lost.
const SILENCE_NANOS_MAX: Nanos = 3_000_000_000;

/// The entries of one read, by shard; `None` at the end of the log.
type Read = Result<Option<BTreeMap<u16, ReadEntries>>, String>;

/// At every tick: begins feeds for the replicas that Raft would send a snapshot. Returns those that need one.
pub(super) fn begin(node: &mut Node, now: Nanos, mut requests: Vec<(u16, u64)>) -> Vec<(u16, u64)> {
    let (Some(peers), engine) = (node.cluster.peers_mut(), &mut node.engine) else {
        return requests;
    };
    let mut begun = BTreeMap::<NodeId, (u64, BTreeMap<u16, FedReplica>)>::new();
    requests.retain(|&(number, id)| {
        let (receiver, shard) = (ReplicaId(id).node(), engine.keyspace.shard_mut(number));
        let running = peers.feeds.running.get(&receiver);
        if running.is_some_and(|it| it.replicas.get(&number).is_some_and(|it| it.id == id)) {
            return false;
        }
        // A node without memory for the entries drops them.
        let start =
            (shard.begin_feed(id)).filter(|_| !peers.conditions.of(receiver).wants_snapshots);
        let found =
            start.and_then(|it| Some((it, engine.log.segments.first_after(number, it, u64::MAX)?)));
        match found.filter(|_| running.is_none()) {
            Some((start, segment)) => {
                let (first, replicas) = begun.entry(receiver).or_insert((segment, BTreeMap::new()));
                let (read, ahead) = (ReadEntries::default(), VecDeque::new());
                *first = segment.min(*first);
                replicas.insert(
                    number,
                    FedReplica {
                        id,
                        start,
                        read,
                        ahead,
                    },
                );
            }
            // It waits for the next feed, or needs a snapshot.
            None => shard.end_feed(id),
        }
        found.is_none()
    });
    for (receiver, (segment, replicas)) in begun {
        let (name, count) = (peers.describe(receiver), replicas.len());
        log::info!("sending {name} the entries of {count} shards from the log on disk");
        peers.feeds.begun += 1;
        let feed = Feed {
            number: peers.feeds.begun,
            replicas,
            reading: Reading::At(Box::new(Cursor::new(segment))),
            active: now,
        };
        peers.feeds.running.insert(receiver, feed);
    }
    requests
}

/// In every turn, before the messages of the replicas are sent.
pub(in crate::cluster) fn flush(cx: &mut Cx<'_, Node>) {
    let (now, node) = (cx.net.now(), &mut *cx.app);
    let Some(peers) = node
        .cluster
        .peers_mut()
        .filter(|it| !it.feeds.running.is_empty())
    else {
        return;
    };
    let (feeds, keyspace) = (&mut peers.feeds, &mut node.engine.keyspace);
    let ahead_max = AHEAD_BYTES_MAX.min(node.memory.account.bytes_max() / AHEAD_DIVISOR);
    feeds.running.retain(|_, feed| {
        note_progress(keyspace, feed, now);
        feeds.sent_bytes += send(keyspace, feed, ahead_max) as u64;
        end_finished(keyspace, feed, now);
        !feed.replicas.is_empty()
    });
    for receiver in Vec::from_iter(feeds.running.keys().copied()) {
        read_next(cx, receiver);
    }
}

/// Forgets the appends that are acknowledged.
fn note_progress(keyspace: &Keyspace, feed: &mut Feed, now: Nanos) {
    for (&shard, replica) in &mut feed.replicas {
        let matched = keyspace.shard(shard).fed(replica.id).map(|it| it.matched);
        while (replica.ahead.pop_front_if(|it| Some(it.0) <= matched)).is_some() {
            feed.active = now;
        }
    }
}

/// Sends entries that were read, while the receiver is not too far behind. Returns their bytes.
fn send(keyspace: &mut Keyspace, feed: &mut Feed, ahead_max: usize) -> usize {
    let appends = feed.replicas.values().flat_map(|it| &it.ahead);
    let (ahead, mut sent): (usize, usize) = (appends.map(|it| it.1).sum(), 0);
    for (&shard, replica) in &mut feed.replicas {
        while ahead + sent <= ahead_max
            && let Some(append) = keyspace.feed(shard, replica.id, &mut replica.read)
        {
            replica.ahead.push_back(append);
            sent += append.1;
        }
    }
    sent
}

/// Removes the replicas that have caught up, or will get nothing more from this feed.
fn end_finished(keyspace: &mut Keyspace, feed: &mut Feed, now: Nanos) {
    let has_ended = matches!(feed.reading, Reading::Ended);
    let is_silent = now - feed.active > SILENCE_NANOS_MAX && !matches!(feed.reading, Reading::Busy);
    feed.replicas.retain(|&number, replica| {
        let shard = keyspace.shard_mut(number);
        let is_drained = has_ended && replica.read.is_empty() && replica.ahead.is_empty();
        let fed = shard.fed(replica.id);
        if is_drained && fed.is_some_and(|it| it.sent == replica.start) {
            shard.forget_backlog(replica.start + 1);
        }
        let stays = fed.is_some() && !is_drained && !is_silent;
        if !stays {
            shard.end_feed(replica.id);
        }
        stays
    });
}

/// Reads the next records of a feed on another thread, once it has sent those before.
fn read_next(cx: &mut Cx<'_, Node>, receiver: NodeId) {
    let node = &mut *cx.app;
    let feed = (node.cluster.peers_mut()).and_then(|it| it.feeds.running.get_mut(&receiver));
    let feed = feed.filter(|it| matches!(it.reading, Reading::At(_)));
    let feed = feed.filter(|it| it.replicas.values().all(|it| it.read.is_empty()));
    let (Some(feed), Some(files)) = (feed, node.engine.snapshots.files()) else {
        return;
    };
    let lacking = feed.replicas.iter().filter_map(|(&shard, replica)| {
        let fed = node.engine.keyspace.shard(shard).fed(replica.id)?;
        (!fed.is_complete).then_some((shard, fed.sent))
    });
    let after: BTreeMap<u16, u64> = lacking.collect();
    if after.is_empty() {
        return;
    }
    let Reading::At(mut cursor) = std::mem::replace(&mut feed.reading, Reading::Busy) else {
        unreachable!("it was just checked");
    };
    let limits = Limits {
        bytes: READ_BYTES.min(files.segment_bytes / READ_DIVISOR) as usize,
        record_bytes_max: node.memory.account.spare_bytes() / 2,
    };
    let (files, number) = (files.clone(), feed.number);
    cx.net.defer_to_thread(
        move || (read(&mut cursor, &files, limits, &after), cursor),
        move |cx, (read, cursor)| on_read(cx, (receiver, number), cursor, read),
    );
}

fn read(cursor: &mut Cursor, files: &Files, limits: Limits, after: &BTreeMap<u16, u64>) -> Read {
    let payloads = cursor.read(&*files.disk, &|id| files.secret(id), limits);
    let payloads = payloads.map_err(|damage| damage.to_string())?;
    (payloads.map(|it| ReadEntries::of_records(&it, after))).transpose()
}

fn on_read(
    cx: &mut Cx<'_, Node>,
    (receiver, number): (NodeId, u64),
    cursor: Box<Cursor>,
    read: Read,
) {
    let feed = (cx.app.cluster.peers_mut()).and_then(|it| it.feeds.running.get_mut(&receiver));
    let Some(feed) = feed.filter(|it| it.number == number) else {
        return;
    };
    feed.active = cx.net.now();
    let read = read.unwrap_or_else(|error| {
        log::info!("a follower gets no entries of a segment: {error}");
        Some(BTreeMap::new())
    });
    let Some(mut by_shard) = read else {
        feed.reading = Reading::Ended;
        return;
    };
    feed.reading = Reading::At(cursor);
    for (shard, replica) in &mut feed.replicas {
        replica.read = by_shard.remove(shard).unwrap_or_default();
    }
}
