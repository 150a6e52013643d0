//! Commands on several lists, sets or sorted sets: their changes depend on the present elements.

use crate::command::combine::{Combine, CombineAnswer, SetOperator};
use crate::command::data::Pop;
use crate::command::op::{Action, Encoding, Event, ValueType};
use crate::command::operands::End;
use crate::command::operands::PopCount;
use crate::command::operands::{GeoSearch, Page, SortedRange};
use crate::command::sort::Sort;
use crate::command::stream_id::{Count, GroupRead, NoAck, Now, OptionalId};
use crate::engine::batches::ChangesAnswer;
use crate::store::multi_key::{self, Members};
use crate::store::{Entry, WRONG_TYPE, geo, hyperloglog_ops, serialized, sort, stream};
use crate::wire::request::{Args, OwnedArgs};

use super::Proposal;

impl Proposal<'_> {
    /// The entries of these keys as they will be when this command is applied.
    pub(super) fn entries(&self, keys: Args<'_>) -> Vec<Option<Entry<'_>>> {
        keys.iter().map(|key| self.lookup(self.db, key)).collect()
    }

    /// SINTERSTORE, ZUNIONSTORE and the like.
    pub(super) fn combine(&mut self, combine: &Combine<'_>) -> ChangesAnswer {
        let CombineAnswer::Store { to } = combine.answer else {
            unreachable!("the others only read");
        };
        let event = match (combine.operator, combine.is_sorted) {
            (SetOperator::Union, false) => Event::SUnionStore,
            (SetOperator::Intersection, false) => Event::SInterStore,
            (SetOperator::Difference, false) => Event::SDiffStore,
            (SetOperator::Union, true) => Event::ZUnionStore,
            (SetOperator::Intersection, true) => Event::ZInterStore,
            (SetOperator::Difference, true) => Event::ZDiffStore,
        };
        let entries = self.entries(combine.sources);
        let found = multi_key::combine(combine, &entries);
        let found = found.map(|found| value_of(&found, combine.is_sorted));
        self.store_members(to, found, event)
    }

    /// SORT with STORE.
    pub(super) fn sort(&mut self, sort: &Sort<'_>) -> ChangesAnswer {
        let found = sort::sorted(sort, &|key| self.lookup(self.db, key), self.at_ms);
        let found = found.and_then(|found| Ok((found.len(), sort::to_list(&found)?)));
        let to = sort.to.unwrap_or_default();
        self.store_members(to, found, Event::SortStore)
    }

    /// RESTORE of a serialized value; see [`serialized::restored`].
    pub(super) fn restore(
        &mut self,
        key: &[u8],
        (payload, ahead_ms): (&[u8], u64),
        expire_at_ms: Option<u64>,
        replace: bool,
    ) -> ChangesAnswer {
        let exists = self.exists(self.db, key);
        if exists && !replace {
            return ChangesAnswer::Error("BUSYKEY Target key name already exists.".to_owned());
        }
        let restored = match serialized::restored(payload, self.at_ms, ahead_ms) {
            Ok(restored) => restored,
            Err(text) => return ChangesAnswer::Error(text.to_owned()),
        };
        let is_expired = expire_at_ms.is_some_and(|at_ms| at_ms <= self.at_ms);
        let action = match &restored {
            Some((encoding, value)) if !is_expired => Action::Put {
                event: Event::Restore,
                encoding: *encoding,
                value,
                expire_at_ms,
            },
            _ => Action::Del,
        };
        if exists || !matches!(action, Action::Del) {
            self.change(self.db, key, action);
        }
        ChangesAnswer::Ok
    }

    /// ZRANGESTORE.
    pub(super) fn store_range(
        &mut self,
        from: &[u8],
        to: &[u8],
        range: SortedRange<'_>,
        page: Page,
    ) -> ChangesAnswer {
        let found = multi_key::range(self.lookup(self.db, from), range, page);
        let found = found.map(|found| value_of(&found, true));
        self.store_members(to, found, Event::ZRangeStore)
    }

    /// GEOSEARCHSTORE, and GEORADIUS with STORE.
    pub(super) fn store_places(
        &mut self,
        from: &[u8],
        to: &[u8],
        (search, with_distances): (&GeoSearch<'_>, bool),
        event: Event,
    ) -> ChangesAnswer {
        let found = geo::members(self.lookup(self.db, from), search, with_distances);
        let found = found.map(|found| value_of(&found, true));
        self.store_members(to, found, event)
    }

    /// PFMERGE.
    pub(super) fn merge_elements(&mut self, keys: Args<'_>) -> ChangesAnswer {
        let entries = self.entries(keys);
        let expire_at_ms = entries[0].and_then(|entry| entry.expire_at_ms);
        let value = match hyperloglog_ops::merged(&entries) {
            Ok(value) => value,
            Err(text) => return ChangesAnswer::Error(text.to_owned()),
        };
        let put = Action::Put {
            event: Event::PfAdd,
            encoding: Encoding::Raw,
            value: &value,
            expire_at_ms,
        };
        self.change(self.db, keys.at(0), put);
        ChangesAnswer::Ok
    }

    /// Replaces a key by elements, or deletes it if there are none.
    fn store_members(
        &mut self,
        to: &[u8],
        found: Result<(usize, Value), &'static str>,
        event: Event,
    ) -> ChangesAnswer {
        let (count, (encoding, value)) = match found {
            Ok(found) => found,
            Err(text) => return ChangesAnswer::Error(text.to_owned()),
        };
        let action = match count {
            0 => Action::Del,
            _ => Action::Put {
                event,
                encoding,
                value: &value,
                expire_at_ms: None,
            },
        };
        self.change(self.db, to, action);
        ChangesAnswer::Int(count as i64)
    }

    /// SMOVE.
    pub(super) fn move_member(
        &mut self,
        from: &[u8],
        to: &[u8],
        member: Args<'_>,
    ) -> ChangesAnswer {
        let db = self.db;
        let Some(source) = self.lookup(db, from) else {
            return ChangesAnswer::Int(0);
        };
        let entries = [Some(source), self.lookup(db, to)];
        let is_set = |entry: &Entry<'_>| entry.encoding.value_type() == ValueType::Set;
        if !entries.iter().flatten().all(is_set) {
            return ChangesAnswer::Error(WRONG_TYPE.to_owned());
        }
        if !multi_key::has_member(source, member.at(0)) {
            return ChangesAnswer::Int(0);
        }
        if from != to {
            let members = member.into();
            self.change(db, from, Action::SRem { members });
            self.change(db, to, Action::SAdd { members });
        }
        ChangesAnswer::Int(1)
    }

    /// LMOVE. The element is added before it is removed, so that a list that is rotated does not disappear.
    pub(super) fn move_element(&mut self, [from, to]: [&[u8]; 2], ends: [End; 2]) -> ChangesAnswer {
        let db = self.db;
        let Some(source) = self.lookup(db, from) else {
            return ChangesAnswer::Bulk(None);
        };
        let is_list = |entry: Entry<'_>| entry.encoding.value_type() == ValueType::List;
        let popped = multi_key::popped(source, Pop::List(ends[0]), 1);
        let element = match popped.map(|mut popped| popped.pop()) {
            Ok(Some((element, _))) if self.lookup(db, to).is_none_or(is_list) => element,
            _ => return ChangesAnswer::Error(WRONG_TYPE.to_owned()),
        };
        let mut elements = OwnedArgs::default();
        elements.push(&element);
        let (elements, count) = (elements.args().into(), PopCount(None));
        let push = match ends[1] {
            End::Left => Action::LPush { elements },
            End::Right => Action::RPush { elements },
        };
        self.change(db, to, push);
        let pop = match ends[0] {
            End::Left => Action::LPop { count },
            End::Right => Action::RPop { count },
        };
        self.change(db, from, pop);
        ChangesAnswer::Bulk(Some(element))
    }

    /// LMPOP and ZMPOP.
    pub(super) fn pop_first(
        &mut self,
        keys: Args<'_>,
        pop: Pop,
        count: Option<usize>,
    ) -> ChangesAnswer {
        let first = keys
            .iter()
            .find_map(|key| Some((key, self.lookup(self.db, key)?)));
        let Some((key, entry)) = first else {
            return ChangesAnswer::NilArray;
        };
        let is_nested = count.is_some();
        let count = count.unwrap_or(1);
        let elements = match multi_key::popped(entry, pop, count) {
            Ok(elements) => elements,
            Err(text) => return ChangesAnswer::Error(text.to_owned()),
        };
        let count = PopCount(Some(count as u64));
        let action = match pop {
            Pop::List(End::Left) => Action::LPop { count },
            Pop::List(End::Right) => Action::RPop { count },
            Pop::Min => Action::ZPopMin { count },
            Pop::Max => Action::ZPopMax { count },
        };
        self.change(self.db, key, action);
        ChangesAnswer::Popped {
            key: key.into(),
            elements,
            is_nested,
        }
    }
}

/// The operation on each stream of an XREADGROUP.
pub(super) type GroupReads<'a> = Vec<(&'a [u8], Action<'a>)>;

impl Proposal<'_> {
    /// What XREADGROUP does with each stream that has something for it.
    ///
    /// # Errors
    /// The text of the error reply: a group does not exist.
    pub(super) fn group_reads<'a>(&self, read: &GroupRead<'a>) -> Result<GroupReads<'a>, Vec<u8>> {
        let mut reads = Vec::new();
        for (key, &after) in read.keys.iter().zip(&read.after) {
            let entry = self.lookup(self.db, key);
            let has_group = entry.map_or(Ok(false), |entry| stream::has_group(entry, read.group));
            if !has_group.map_err(|text| text.as_bytes().to_vec())? {
                let text = [
                    b"NOGROUP No such key '",
                    key,
                    b"' or consumer group '",
                    read.group,
                    b"' in XREADGROUP with GROUP option",
                ];
                return Err(text.concat());
            }
            let is_read = |(other, action): &(&[u8], Action<'_>)| {
                *other == key
                    && matches!(action, Action::XReadGroup { after, .. } if after.0.is_none())
            };
            // A stream that is named twice has those entries left that the reads before do not take.
            let earlier = reads.iter().filter(|read| is_read(read)).count();
            let taken = earlier.saturating_mul(read.count.unwrap_or(usize::MAX));
            let has_news = |entry| stream::count_undelivered(entry, read.group) > taken;
            if after.is_some() || entry.is_some_and(has_news) {
                let action = Action::XReadGroup {
                    group: read.group,
                    consumer: read.consumer,
                    after: OptionalId(after),
                    count: Count(read.count.map(|count| count as u64)),
                    no_ack: NoAck(read.no_ack),
                    now: Now(read.now_ms),
                };
                reads.push((key, action));
            }
        }
        Ok(reads)
    }

    /// XREADGROUP.
    pub(super) fn read_group(&mut self, read: &GroupRead<'_>) -> ChangesAnswer {
        match self.group_reads(read) {
            Err(text) => ChangesAnswer::Error(String::from_utf8_lossy(&text).into_owned()),
            Ok(reads) if reads.is_empty() => ChangesAnswer::NilArray,
            Ok(reads) => {
                let count = reads.len();
                for (key, action) in reads {
                    self.change(self.db, key, action);
                }
                ChangesAnswer::Streams(count)
            }
        }
    }
}

/// The encoding and the bytes of a collection.
type Value = (Encoding, Vec<u8>);

fn value_of(members: &Members<'_>, is_sorted: bool) -> (usize, Value) {
    (members.len(), multi_key::to_value(members, is_sorted))
}
