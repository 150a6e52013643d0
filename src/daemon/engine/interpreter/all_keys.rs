//! Commands on all keys of a database.

use crate::command::data::Time;
use crate::command::encode::Change;
use crate::command::glob::Glob;
use crate::command::layout::POSITIONS;
use crate::command::remote::Selection;
use crate::engine::borrowed::IMAGES;
use crate::engine::cursor::Cursor;
use crate::engine::keyspace::{CURSOR_SHARD_BITS, cursor_shard, put_keys};
use crate::slot;
use crate::store::database::Store;
use crate::store::working;
use crate::wire::reply::Reply;

use super::Interpreter;

impl Interpreter<'_> {
    /// Lets the present unit, which changes whole databases, [begin an entry](super::Keyspace::separate_unit).
    pub fn separate_unit(&mut self) {
        let shards = self.keyspace.range_of(self.scope.only);
        self.keyspace.separate_unit(shards, self.time.at_ms);
    }

    /// FLUSHALL, FLUSHDB, SWAPDB.
    pub(super) fn change_all(&mut self, change: &Change<'_>, reply: &mut Reply<'_>) {
        self.separate_unit();
        for index in self.keyspace.range_of(self.scope.only) {
            self.keyspace
                .change(index as u16, change, self.time.at_ms, self.changes);
        }
        if let Some(mut remote) = self.keyspace.remote() {
            remote.change_all(change);
        }
        self.changes.writes += 1;
        self.changes.has_flushed = true;
        if let Change::SwapDatabases(one, other) = *change {
            self.changes.swaps.push((one, other));
        }
        reply.ok();
    }

    /// DBSIZE, which counts expired keys that are not removed yet.
    pub(super) fn size(&mut self) -> usize {
        self.prepare_all();
        let shards = self.keyspace.range_of(self.scope.only);
        self.keyspace.sizes(self.db, shards)[0] + self.unlisted()
    }

    /// Number of the keys that the present unit has borrowed without an image.
    fn unlisted(&self) -> usize {
        self.keyspace.remote().map_or(0, |it| it.unlisted(self.db))
    }

    pub(super) fn keys(&mut self, pattern: &[u8], reply: &mut Reply<'_>) {
        self.prepare_all();
        if let Some(mut remote) = self.keyspace.remote() {
            remote.select(self.db, &|db| Selection::Matching(db, pattern.into()));
        }
        let scan = self.keyspace.begin_keys(self.db, pattern, self.scope.only);
        self.keyspace
            .finish_keys(scan, self.time.at_ms)
            .reply(reply);
    }

    pub(super) fn keys_of_slot(&mut self, slot: u16, count: usize) -> Vec<Box<[u8]>> {
        self.prepare_all();
        if let Some(mut remote) = self.keyspace.remote() {
            remote.select(0, &|db| Selection::Slot(db, slot));
        }
        self.keyspace
            .keys_of_slot((slot, self.scope.only), count, self.time.at_ms)
    }

    /// Returns about `count` keys, less those without the pattern, the type or the slot.
    pub(super) fn scan(
        &mut self,
        cursor: u64,
        (pattern, of_type, slot): (Option<&[u8]>, Option<&[u8]>, Option<u16>),
        count: usize,
        reply: &mut Reply<'_>,
    ) {
        let count = working::scan_count(count, self.size());
        let (keyspace, db, at_ms) = (&*self.keyspace, self.db, self.time.at_ms);
        let mut found = Vec::new();
        let glob = pattern.map(Glob::new);
        let is_wanted = |store: &Store, key: &[u8]| {
            let has_type = |name: &[u8]| {
                store
                    .lookup(key, at_ms)
                    .is_some_and(|it| it.type_name().as_bytes().eq_ignore_ascii_case(name))
            };
            glob.as_ref().is_none_or(|glob| glob.matches(key))
                && slot.is_none_or(|slot| slot == slot::of_key(key))
                && of_type.is_none_or(has_type)
        };
        if keyspace.owners().layout().is_some() {
            return self.scan_moved(cursor, count, &is_wanted, reply);
        }
        let (mut seen, shards) = (0, keyspace.owners().shards());
        let mut shard = usize::from(cursor_shard(cursor));
        // A forwarded SCAN reads one shard; its next cursor names the shard after that one all the same.
        let mut end = keyspace.range_of(self.scope.only).end;
        let mut position = cursor >> CURSOR_SHARD_BITS;
        let mut all_end = usize::from(shards);
        // The images of all lenders are in one store, which is scanned once for each.
        let is_borrowed = keyspace.borrowed().is_some();
        if is_borrowed {
            end = all_end;
        }
        if let Some(own) = slot.map(|slot| usize::from(slot::shard_of(slot, shards))) {
            if shard < own {
                (shard, position) = (own, 0);
            }
            (end, all_end) = (end.min(own + 1), own + 1);
        }
        while shard < end && seen < count {
            let store = keyspace.shards()[keyspace.index_in_unit(shard)]
                .store()
                .get(db);
            let listed = keyspace.listed_until((db, Some(shard as u16)), (position, count), true);
            position = store.map_or(0, |store| {
                store.scan(position, count - seen, at_ms, &mut |key| {
                    if is_borrowed
                        && (shard != usize::from(slot::shard_of(slot::of_key(key), shards))
                            || store.hash(key).position() >= listed)
                    {
                        return;
                    }
                    seen += 1;
                    if is_wanted(store, key) {
                        found.push(key);
                    }
                })
            });
            if listed < POSITIONS && !(1..listed).contains(&position) {
                position = listed;
                break;
            }
            shard += usize::from(position == 0);
        }
        let next = match shard >= all_end {
            true => 0,
            false => position << CURSOR_SHARD_BITS | shard as u64,
        };
        reply.array(2);
        reply.bulk(itoa::Buffer::new().format(next).as_bytes());
        put_keys(&found, reply);
    }

    /// SCAN in a cluster whose keys can move, or on a node that was restored from one.
    fn scan_moved(
        &self,
        cursor: u64,
        count: usize,
        is_wanted: &dyn Fn(&Store, &[u8]) -> bool,
        reply: &mut Reply<'_>,
    ) {
        let shards = &self.keyspace.shards()[self.keyspace.range_of(self.scope.only)];
        let cursor = Cursor::parse(cursor, (shards.len() > 1).then_some(Cursor::FIRST));
        let (first_shards, mut found) = (self.keyspace.owners().first_shards(), Vec::new());
        let listed = (self.keyspace).listed_until((self.db, None), (cursor.position, count), true);
        let mut next = cursor.advanced(listed % POSITIONS, first_shards);
        for store in shards.iter().filter_map(|it| it.store().get(self.db)) {
            let position = store.scan(cursor.position, count, self.time.at_ms, &mut |key| {
                found.extend(
                    (cursor.has_slot(key, first_shards) && is_wanted(store, key)).then_some(key),
                );
            });
            next = next.min(cursor.advanced(position, first_shards));
        }
        cursor.reply(next, found, shards[0].store(), reply);
    }

    pub(super) fn random_key(&mut self, reply: &mut Reply<'_>) {
        let total = self.size() as u64;
        let (db, Time { at_ms, random, .. }) = (self.db, self.time);
        let mut nth = random.checked_rem(total).unwrap_or(0);
        let shards = &self.keyspace.shards()[self.keyspace.range_of(self.scope.only)];
        let unlisted = |shard: usize| if shard == IMAGES { self.unlisted() } else { 0 };
        let first = (0..shards.len()).position(|shard| {
            let len =
                (shards[shard].store().get(db).map_or(0, Store::len) + unlisted(shard)) as u64;
            let is_here = nth < len;
            nth = nth.saturating_sub(len);
            is_here
        });
        // If a shard holds only expired keys, the next one with a live key is used.
        let in_order = (0..shards.len()).map(|step| (first.unwrap_or(0) + step) % shards.len());
        let key = in_order.into_iter().find_map(|shard| {
            let (store, random) = (shards[shard].store().get(db), random.rotate_left(17));
            match unlisted(shard) {
                0 => store?.random_key(random, at_ms),
                _ => [random % POSITIONS, 0]
                    .into_iter()
                    .find_map(|it| self.next_key(store, it)),
            }
        });
        reply.bulk_or_nil(key);
    }

    /// The first borrowed key from a position on, in the store of a partial listing.
    fn next_key<'s>(&self, store: Option<&'s Store>, mut position: u64) -> Option<&'s [u8]> {
        (self.keyspace).listed_until((self.db, None), (position, 1), false);
        let mut found = None;
        loop {
            position = store?.scan(position, 1, self.time.at_ms, &mut |key| found = Some(key));
            if found.is_some() || position == 0 {
                return found;
            }
        }
    }
}
