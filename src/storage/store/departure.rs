//! The departure from a shard in one step: the [bundles](crate::command::layout::bundle) at its positions, or a
//! piece of a large one.
//!
//! Expired keys move too, so that exactly one shard reports each of them.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::cold::cache::Presence;
use super::cold::needs::Need;
use super::cold::prefetch::ColdValue;
use super::cold::survey::Survey;
use super::databases::Databases;
use super::images;
use super::moving::budget::{Budget, bundle_bytes_max};
use super::moving::copier::Copier;
use super::moving::listing::{Listed, TagListing};
use super::moving::sender::Sender;
use super::moving::slices;
use super::stored_key::StoredKey;
use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, Key, Trailing, encoded, unknown};
use crate::command::encode;
use crate::command::layout::bundle::{Bundle, Copying, Stage};
use crate::command::layout::{Layout, POSITIONS};
use crate::command::loan::{self, Record};
use crate::command::ranges::MAIN;
use crate::command::session::RequestId;
use crate::command::session::{decode_numbers, encode_numbers};
use crate::slot;

/// Keys that one call of a scan returns at most.
const SCAN_KEYS: usize = 512;

/// The request of a step to the leader of a shard.
pub struct StepRequest<'l> {
    /// The shard.
    pub shard: u16,
    /// Its committed layout.
    pub layout: &'l Arc<Layout>,
    /// The positions that are locked.
    pub positions: Range<u64>,
    /// The limits on the keys and bytes that the step reads.
    pub budget: Budget,
    /// The term of the leader.
    pub term: u64,
    /// A number above 0 that no other request of this shard has.
    pub token: u64,
    /// The time, in Unix milliseconds.
    pub at_ms: u64,
}

/// The next pieces of a large bundle.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Pieces {
    /// The token of their copier.
    pub token: u64,
    /// Their encoded records.
    pub records: Bytes,
    /// Whether the target then has the latest state of all keys, and the source can hand them over.
    pub are_complete: bool,
    /// Whether the clients of the bundle wait until it has moved.
    pub are_urgent: bool,
    /// If the bundle is locked and has few keys: the changes that remove them from the source.
    pub removals: Option<Bytes>,
}

/// A shard's report on a large bundle.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub enum Report {
    /// The departure ends at this bundle, which has about so many bytes.
    Large(Bundle, u64),
    /// The copy continues.
    Pieces(Pieces),
    /// The copy has to begin again: its copier was dropped.
    #[default]
    Lost,
    /// The clients write faster than the copy proceeds.
    Outrun,
    /// The purge continues up to this position.
    Purge(u64),
}

/// A shard's result for a step, besides the images of the keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Departure {
    /// The position up to which it has searched.
    pub end: u64,
    /// The keys that stay because they are large. Only a node of 0.14.0 has any, in a stored move of format 5.
    pub pinned: BTreeSet<Key>,
    /// By session: the encoded numbers that all shards have to finish.
    pub finished: BTreeMap<u64, Key>,
    /// Number of all keys in the shard.
    pub keys: u64,
    /// Its report on a large bundle.
    pub report: Trailing<Report>,
}

impl Departure {
    fn is_valid(&self) -> bool {
        self.finished.values().all(|it| decode_numbers(it).is_ok())
    }
}

impl Pieces {
    fn is_valid(&self) -> bool {
        let mut all = [&self.records].into_iter().chain(&self.removals);
        all.all(|it| encode::check_images(it).is_ok())
    }
}

encoded! { struct Pieces { token, records, are_complete, are_urgent, removals } if Pieces::is_valid }
encoded! {
    enum Report, "the report of a step" {
        0 => Large(bundle, bytes), 1 => Pieces(pieces), 2 => Lost, 3 => Outrun, 4 => Purge(end),
    }
}
encoded! { struct Departure { end, pinned, finished, keys, report } if Departure::is_valid }

/// A key that may leave: the position and the name of its bundle, and the key.
type Candidate<'k> = (u64, &'k [u8], &'k [u8]);

impl Databases {
    /// The departure from a shard that this node leads, and the images of its keys. It ends before the first value that
    /// is on disk only. `cold` receives the cold values that it and the next departure need.
    pub fn departure(
        &mut self,
        request: &StepRequest<'_>,
        cold: &mut Vec<ColdValue>,
    ) -> (Departure, Vec<u8>) {
        let StepRequest { shard, layout, .. } = *request;
        // Each move and each reversal begins with preparing steps.
        let is_prepared = layout.boundary.preparing == 0;
        if !is_prepared || (self.sender.as_ref()).is_some_and(|it| it.term != request.term) {
            self.drop_sender();
        }
        let may_leave = shard == MAIN || layout.from.loses(shard, &layout.to);
        let mut found = Departure {
            end: request.positions.start,
            finished: self.finished_numbers(layout),
            keys: self.len() as u64 * u64::from(may_leave),
            ..Departure::default()
        };
        let mut may_pass = !request.positions.is_empty();
        match layout
            .copying()
            .filter(|_| is_prepared)
            .map(|it| (it, it.stage))
        {
            Some((copying, Stage::Sending(..))) if copying.source == shard => {
                found.report.0 = self.send(request, copying);
                let copier = self.sender.as_ref().and_then(|it| it.copier.as_ref());
                cold.extend(
                    copier
                        .into_iter()
                        .flat_map(|it| it.next_chunks(request.budget)),
                );
                may_pass &= matches!(&found.report.0, Some(Report::Pieces(it)) if it.are_complete);
            }
            Some((copying, Stage::Purging(of, start))) if of == shard => {
                let end = self.purge_end(&copying.bundle, start, request.budget);
                found.report.0 = Some(Report::Purge(end));
            }
            _ => {}
        }
        let mut out = Vec::new();
        if may_pass && !may_leave {
            found.end = request.positions.end;
        } else if may_pass && self.has_listed(request) {
            self.hand_over(request, &mut found, &mut out, cold);
        }
        (found, out)
    }

    fn sender(&mut self, term: u64) -> &mut Sender {
        self.sender.get_or_insert_with(|| {
            Box::new(Sender {
                term,
                listing: None,
                copier: None,
            })
        })
    }

    fn listing(&self) -> Option<&TagListing> {
        self.sender.as_ref()?.listing.as_ref()
    }

    /// Continues the listing of the tags at the next positions. Returns true if it is complete, or not needed.
    fn has_listed(&mut self, request: &StepRequest<'_>) -> bool {
        if !request.layout.is_by_tag() {
            return true;
        }
        let (start, keys) = (request.positions.start, self.len());
        let known = self.sender(request.term).listing.take();
        let mut listing = known
            .filter(|it| it.window().contains(&start))
            .unwrap_or_else(|| {
                TagListing::new((request.shard, request.layout), start, request.budget, keys)
            });
        let is_complete = listing.advance(&self.stores, start);
        self.sender(request.term).listing = Some(listing);
        is_complete
    }

    /// The keys of a bundle at the next position, after the listing; `None` if it has too many.
    fn keys_of(&self, bundle: &Bundle) -> Option<BTreeSet<Key>> {
        let listed = match bundle {
            Bundle::Tag(tag) => self.listing()?.get(tag),
            Bundle::Key(_) => None,
        };
        let tagged = listed.into_iter().flat_map(|it| it.keys.iter().cloned());
        (!listed.is_some_and(Listed::is_crowded))
            .then(|| tagged.chain([bundle.name().into()]).collect())
    }

    /// The entries of a key in all databases, also expired ones.
    fn entries<'s>(&'s self, key: &'s [u8]) -> impl Iterator<Item = (u8, StoredKey<'s>)> {
        let (hash, stores) = (self.hash(key), self.iter().filter(|it| !it.1.is_empty()));
        stores.filter_map(move |(db, store)| Some((db, store.lookup_hashed(hash, key, 0)?)))
    }

    /// The next pieces of the bundle that this shard sends; `None` while it lists its keys.
    fn send(&mut self, request: &StepRequest<'_>, copying: &Copying) -> Option<Report> {
        let (bundle, Stage::Sending(token, bytes)) = (&copying.bundle, copying.stage) else {
            return None;
        };
        if self.ledger.latest().marking() != copying.marking(request.shard).as_ref() {
            return Some(Report::Lost);
        }
        if token == 0 && self.sender(request.term).copier.is_none() {
            if !self.has_listed(request) {
                return None;
            }
            let copier = Copier::new(bundle.clone(), request.token, self.keys_of(bundle));
            self.sender(request.term).copier = Some(copier);
        }
        let Some(copier) = self.sender.as_mut().and_then(|it| it.copier.as_mut()) else {
            return Some(Report::Lost);
        };
        if copier.bundle != *bundle || ![0, copier.token].contains(&token) || !copier.confirm(bytes)
        {
            self.drop_copier();
            return Some(Report::Lost);
        } else if copier.is_outrun() {
            return Some(Report::Outrun);
        }
        copier.is_forced = request.layout.is_forced();
        let records = copier.next_pieces(&mut self.stores, request.budget, request.at_ms);
        let mut pieces = Pieces {
            records: Bytes::copy_from_slice(records),
            token: copier.token,
            are_complete: copier.is_complete(),
            are_urgent: copier.pauses_clients(),
            removals: None,
        };
        self.update_pause();
        // To hide a crowded tag at once, each replica needs the number of its keys.
        let listed = self.listing().and_then(|it| it.get(bundle.name()));
        pieces.are_complete &= !listed.is_some_and(Listed::is_crowded) || self.has_counted_marked();
        let is_locked = (request.positions).contains(&request.layout.position(bundle.name()));
        if is_locked && pieces.are_complete && self.has_listed(request) {
            pieces.removals = self.keys_of(bundle).map(|keys| {
                let mut out = Vec::new();
                for key in &keys {
                    (self.entries(key)).for_each(|(db, _)| images::put(db, key, None, &mut out));
                }
                out.into()
            });
        }
        Some(Report::Pieces(pieces))
    }

    /// The position up to which the next step purges a hidden bundle.
    fn purge_end(&self, bundle: &Bundle, start: u64, budget: Budget) -> u64 {
        match matches!(bundle, Bundle::Key(_)) || self.hidden_keys() == 0 {
            true => POSITIONS,
            false => slices::search(&self.stores, start, budget, &|key| bundle.contains(key)).1,
        }
    }

    /// The keys at the locked positions that may leave, in order, and the position at which they end.
    fn candidates(&self, request: &StepRequest<'_>) -> (Vec<Candidate<'_>>, u64) {
        let (layout, Range { start, mut end }) = (request.layout, request.positions.clone());
        let mut all: Vec<Candidate<'_>> = Vec::new();
        if let Some(listing) = self.listing().filter(|_| layout.is_by_tag()) {
            end = end.min(listing.window().end);
            for (position, listed) in listing.tags() {
                if position >= end || position > start && all.len() >= request.budget.keys {
                    end = end.min(position);
                    break;
                }
                let keys = listed.keys.iter();
                all.extend(keys.map(|key| (position, slot::hash_tag(key), &key[..])));
            }
        }
        for (_, store) in self.iter() {
            let (mut cursor, mut calls) = (start, request.budget.keys.div_ceil(SCAN_KEYS));
            let expected =
                (u128::from(end - start) * store.len() as u128 / u128::from(POSITIONS)) as usize;
            while cursor < end && calls > 0 {
                let count = (2 * expected + 16).min(SCAN_KEYS);
                let next = store.scan(cursor, count, 0, &mut |key| {
                    if layout.name_of(key).len() == key.len() && layout.leaves(request.shard, key) {
                        all.push((store.hash(key).position(), key, key));
                    }
                });
                (cursor, calls) = (if next == 0 { POSITIONS } else { next }, calls - 1);
            }
            end = end.min(cursor);
        }
        all.sort_unstable();
        all.dedup();
        (all, end)
    }

    /// Appends the images of the bundles at the locked positions, up to the first large one.
    fn hand_over(
        &self,
        request: &StepRequest<'_>,
        found: &mut Departure,
        out: &mut Vec<u8>,
        cold: &mut Vec<ColdValue>,
    ) {
        let (layout, (candidates, end)) = (request.layout, self.candidates(request));
        let (copied, mut before) = (layout.copying().map(|it| it.bundle.name()), (POSITIONS, 0));
        found.end = end;
        let missing = self.first_missing(request, &candidates, cold);
        for same in candidates.chunk_by(|one, next| one.1 == next.1) {
            let (position, name, key) = same[0];
            if position >= found.end {
                break;
            } else if copied == Some(name) || name != key && !layout.leaves(request.shard, key) {
                continue;
            } else if before.0 != position {
                before = (position, out.len());
            }
            let entries = same.iter().flat_map(|it| self.entries(it.2));
            let bytes: usize = entries.map(|it| it.1.value_bytes()).sum();
            let listed = self.listing().and_then(|it| it.get(name));
            let crowded = listed.filter(|it| it.is_crowded());
            let is_large = crowded.is_some() || bytes > bundle_bytes_max();
            // Two large bundles have the same position once in 2^38 pairs. The second one then takes a long step.
            if is_large && copied.is_none() {
                let own = (bytes + same.len() * key.len()) as u64;
                let factor = crowded.map_or(1, |it| it.count.div_ceil(it.keys.len()) as u64);
                found.report.0 = Some(Report::Large(layout.bundle_of(key), own * factor));
                found.end = position;
                return out.truncate(before.1);
            } else if position >= missing {
                found.end = position;
                return out.truncate(before.1);
            } else if crowded.is_some() {
                self.for_each(0, &mut |db, key, stored| {
                    if slot::hash_tag(key) == name {
                        images::put(db, key, Some(stored.read()), out);
                    }
                });
            } else {
                for &(.., key) in same {
                    for (db, stored) in self.entries(key) {
                        images::put(db, key, Some(stored.read()), out);
                    }
                }
            }
            if out.len() > request.budget.bytes {
                found.end = position + 1;
            }
        }
    }

    /// Adds the cold values of the first candidates to `cold`. Returns the first position that has one which is not
    /// cached, or at which they exceed the budget. Large bundles are copied in pieces instead.
    fn first_missing(
        &self,
        request: &StepRequest<'_>,
        candidates: &[Candidate<'_>],
        cold: &mut Vec<ColdValue>,
    ) -> u64 {
        let (mut missing, mut bytes, mut last) = (POSITIONS, 0, POSITIONS);
        let bundles = candidates.chunk_by(|one, next| one.1 == next.1);
        for same in bundles.filter(|_| !self.cold().is_empty()) {
            let position = same[0].0;
            if bytes > request.budget.bytes && position != last {
                return missing.min(position);
            }
            let entries = || same.iter().flat_map(|it| self.entries(it.2));
            if entries().map(|it| it.1.value_bytes()).sum::<usize>() > bundle_bytes_max() {
                continue;
            }
            let mut survey = Survey::default();
            entries().for_each(|it| survey.add(it.1, Need::Everything));
            for value in survey.values {
                if value.presence() != Presence::Cached {
                    missing = missing.min(position);
                }
                (bytes, last) = (bytes + value.bytes(), position);
                cold.push(value);
            }
        }
        missing
    }

    /// The fences of balancers follow the keys. A move also begins with a mark on their earlier requests.
    fn finished_numbers(&self, layout: &Layout) -> BTreeMap<u64, Key> {
        let mut all = BTreeMap::new();
        for (session, finished, end) in self.sessions().of_balancers() {
            all.insert(session, encode_numbers(finished).into());
            if layout.boundary.preparing > 0 && end > 1 {
                all.insert(
                    RequestId::single(session).before_move().session,
                    encode_numbers(std::slice::from_ref(&(1..end))).into(),
                );
            }
        }
        all
    }
}

/// Whether an encoded [`Record`] begins a step. The changes up to the next record then only move keys between shards.
pub fn begins_step(record: &[u8]) -> bool {
    loan::is_of_move(record) && matches!(Record::decode(record), Ok(Record::Step(_)))
}
