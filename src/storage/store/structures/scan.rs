//! Iteration over a dictionary that changes in between: SCAN, random keys, the expiry sweep.
//!
//! A cursor is a position in the space of hashes: their first [`CURSOR_BITS`] bits. Keys are returned in the order of
//! their hashes, which never change. So a key that exists during the whole scan is returned exactly once, whatever is
//! split, moved, added or removed between two calls. A scan has no state on the server.

use super::dict::{Dict, Place};
use super::table::{KeyTest, Table, hash_of};
use crate::pulse;
use crate::store::is_expired;
use crate::store::memory::entry;

/// Bits of a scan cursor; `0..2^38`.
pub(in crate::store) const CURSOR_BITS: u32 = crate::command::layout::POSITION_BITS;
/// Most tables that one scan call visits, empty ones included.
const SCAN_TABLES_MAX: usize = 1024;
/// Tables that a sweep may check for each one that it may sweep.
const SWEEP_LOOKS: usize = 64;
/// Tables in which a sample looks for keys with an expiry: a few hundred microseconds.
const SAMPLED_TABLES_MAX: u32 = 1_000;
/// Tables that a random choice tries before it gives up; those may have expired keys only.
const RANDOM_TABLES_MAX: usize = 64;

impl Dict {
    /// See [`Store::scan`](crate::store::database::Store::scan).
    pub(in crate::store) fn scan<'d>(
        &'d self,
        cursor: u64,
        count: usize,
        at_ms: u64,
        found: &mut dyn FnMut(&'d [u8]),
    ) -> u64 {
        let mut cursor = cursor & ((1 << CURSOR_BITS) - 1);
        let mut left = count.max(1);
        for _ in 0..SCAN_TABLES_MAX {
            let table = self.table_of(cursor << (64 - CURSOR_BITS));
            table.addresses().for_each(|at| self.heap().prefetch(at));
            let span = CURSOR_BITS - u32::from(table.depth());
            let begin = cursor >> span << span;
            let end = begin + (1 << span);
            if cursor == begin && table.len() <= left {
                self.emit(table.addresses(), at_ms, found);
                left -= table.len();
                cursor = end;
            } else {
                cursor = self.scan_part(table, cursor, end, &mut left, at_ms, found);
            }
            if cursor >> CURSOR_BITS != 0 {
                return 0;
            }
            if left == 0 {
                break;
            }
        }
        cursor
    }

    /// Emits the next `left` keys of a table in the order of their hashes, and returns the next cursor.
    fn scan_part<'d>(
        &'d self,
        table: &Table,
        cursor: u64,
        end: u64,
        left: &mut usize,
        at_ms: u64,
        found: &mut dyn FnMut(&'d [u8]),
    ) -> u64 {
        let position = |at| hash_of(at, self.heap(), self.seed()) >> (64 - CURSOR_BITS);
        let mut rest = Vec::with_capacity(table.len());
        table.addresses().for_each(|at| {
            let position = position(at);
            if position >= cursor {
                rest.push((position, at));
            }
        });
        let mut next = end;
        if *left < rest.len() {
            let (_, &mut (last, _), later) = rest.select_nth_unstable(*left - 1);
            // Keys at the same position are returned together, because the next call begins after it.
            if later.iter().any(|&(position, _)| position > last) {
                rest.retain(|&(position, _)| position <= last);
                next = last + 1;
            }
        }
        rest.sort_unstable();
        self.emit(rest.iter().map(|&(_, at)| at), at_ms, found);
        *left = left.saturating_sub(rest.len());
        next
    }

    fn emit<'d>(
        &'d self,
        addresses: impl Iterator<Item = u32>,
        at_ms: u64,
        found: &mut dyn FnMut(&'d [u8]),
    ) {
        for at in addresses {
            pulse::tick(1);
            if !entry::may_expire(self.heap().get(at)) || !self.has_expired(at, at_ms) {
                found(self.key(at));
            }
        }
    }

    /// See [`Store::random_key`](crate::store::database::Store::random_key).
    pub(in crate::store) fn random_key(&self, random: u64, at_ms: u64) -> Option<&[u8]> {
        let first = self.place_of_hash(random).table;
        let tables = self.tables();
        let numbers = (0..tables).map(|step| (first + step) % tables);
        numbers
            .map(|number| self.table(number))
            .filter(|table| table.len() > 0)
            .take(RANDOM_TABLES_MAX)
            .find_map(|table| {
                // The low bits choose the entry: the high ones chose the table.
                let skip = (random & 0xFFFF_FFFF) as usize % table.len();
                let alive = |at: &u32| !self.has_expired(*at, at_ms) && !self.hides(self.key(*at));
                let mut rotated = table
                    .addresses()
                    .skip(skip)
                    .chain(table.addresses().take(skip));
                rotated.find(alive).map(|at| self.key(at))
            })
    }

    /// Passes the addresses of keys to `found`, beginning at a random place, until it returns false.
    pub(in crate::store) fn sample(
        &self,
        random: u64,
        only_expiring: bool,
        found: &mut dyn FnMut(u32) -> bool,
    ) {
        let first = self.place_of_hash(random).table;
        let tables = self.tables();
        let numbers = (0..tables.min(SAMPLED_TABLES_MAX)).map(|step| (first + step) % tables);
        let sampled = numbers.map(|number| self.table(number)).filter(|table| {
            let tally = table.tally();
            tally.keys > 0 && (tally.expiring > 0 || !only_expiring)
        });
        for table in sampled {
            let skip = (random & 0xFFFF_FFFF) as usize % table.len();
            let (head, tail) = (table.addresses().take(skip), table.addresses().skip(skip));
            let mut wanted = tail
                .chain(head)
                .filter(|&at| !only_expiring || self.expiry(at).is_some());
            if !wanted.all(&mut *found) {
                return;
            }
        }
    }

    /// Sweeps up to `tables_max` tables that may have expired keys, beginning with number `next`. Returns the number of
    /// removed keys and the table to continue with. `due` receives the keys of hashes with expired fields.
    pub(in crate::store) fn sweep(
        &mut self,
        next: u32,
        at_ms: u64,
        tables_max: usize,
        is_spared: KeyTest<'_>,
        removed: &mut dyn FnMut(&[u8]),
        due: &mut Vec<Box<[u8]>>,
    ) -> (usize, u32) {
        let (mut swept, mut removed_keys, mut next) = (0, 0, next);
        let looks = tables_max
            .saturating_mul(SWEEP_LOOKS)
            .min(self.tables() as usize);
        for _ in 0..looks {
            if swept == tables_max {
                break;
            }
            if next >= self.tables() {
                next = 0;
            }
            if self.table(next).earliest_ms() < at_ms {
                let place = Place {
                    hash: 0,
                    table: next,
                };
                self.preserve_expired(next, at_ms);
                let seed = self.seed();
                let log = std::mem::take(&mut self.undo_log);
                let is_pending = |key: &[u8]| {
                    log.len() > 0 && log.contains(seed.hash(key), key) || is_spared(key)
                };
                removed_keys += self.change(place, |table, heap| {
                    table.sweep((at_ms, &is_pending), heap, seed, removed, due)
                });
                self.undo_log = log;
                swept += 1;
            }
            next += 1;
        }
        (removed_keys, next)
    }

    /// Emits the entries that a sweep is about to remove into the snapshots in progress.
    fn preserve_expired(&mut self, table: u32, at_ms: u64) {
        if !self.has_snapshots() {
            return;
        }
        let expired = |&at: &u32| is_expired(self.expiry(at), at_ms);
        let due: Vec<u32> = self.table(table).addresses().filter(expired).collect();
        for at in due {
            let hash = hash_of(at, self.heap(), self.seed());
            self.preserve(Place { hash, table }, Some(at));
        }
    }
}
