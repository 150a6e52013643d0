//! Commands on several lists, sets or sorted sets.

use crate::command::combine::{Combine, CombineAnswer, SetOperator};
use crate::command::data::{Many, Pop};
use crate::command::op::{Action, Encoding, Event, ValueType};
use crate::command::operands::{End, PopCount};
use crate::command::remote::Task;
use crate::command::sort::{Pattern, Sort};
use crate::store::stored_key::StoredKey;
use crate::store::types::multi_key::{self, Members};
use crate::store::types::{geo, sort};
use crate::store::{WRONG_TYPE, working};
use crate::wire::reply::Reply;
use crate::wire::request::{Args, OwnedArgs};

use super::lookups::Deferred;
use super::{Failure, Interpreter, MALFORMED};

/// Bytes of a member in a flat collection besides its text: its length and its score.
const FLAT_BYTES: usize = 10;

/// A collection: the number of its elements, its encoding and its bytes.
pub(super) type Value = (usize, (Encoding, Vec<u8>));

fn value_of(members: &Members<'_>, is_sorted: bool) -> Result<Value, Failure> {
    let bytes = members.iter().map(|(member, _)| member.len() + FLAT_BYTES);
    working::ask(3 * bytes.sum::<usize>())?;
    Ok((members.len(), multi_key::to_value(members, is_sorted)))
}

/// The action that replaces a key by elements, or deletes it if there are none.
pub(super) fn storing((count, (encoding, value)): &Value, event: Event) -> Action<'_> {
    match count {
        0 => Action::Del,
        _ => Action::Put {
            event,
            encoding: *encoding,
            value,
            expire_at_ms: None,
        },
    }
}

impl Interpreter<'_> {
    /// SINTER, ZUNIONSTORE and the like.
    pub(super) fn combine(
        &mut self,
        combine: &Combine<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), Failure> {
        let excerpts = self.excerpts_to_combine(combine);
        let entries = match &excerpts {
            Some(excerpts) => self.entries_of(combine.sources, excerpts),
            None => self.entries(combine.sources),
        };
        let CombineAnswer::Store { to } = combine.answer else {
            multi_key::reply_combined(combine, &entries, reply);
            return Ok(());
        };
        let event = match (combine.operator, combine.is_sorted) {
            (SetOperator::Union, false) => Event::SUnionStore,
            (SetOperator::Intersection, false) => Event::SInterStore,
            (SetOperator::Difference, false) => Event::SDiffStore,
            (SetOperator::Union, true) => Event::ZUnionStore,
            (SetOperator::Intersection, true) => Event::ZInterStore,
            (SetOperator::Difference, true) => Event::ZDiffStore,
        };
        let value = value_of(&multi_key::combine(combine, &entries)?, combine.is_sorted)?;
        reply.count(self.store(to, &value, event)?);
        Ok(())
    }

    pub(super) fn sort(&mut self, sort: &Sort<'_>, reply: &mut Reply<'_>) -> Result<(), Failure> {
        let mut patterns = sort.get.iter().chain([&sort.by]);
        match patterns.any(|pattern| matches!(pattern, Pattern::Key { .. })) {
            true => self.prepare_all(),
            false => self.prepare([sort.key]),
        }
        let (deferred, at_ms) = (Deferred::default(), self.time.at_ms);
        let lookup = &|key: &[u8]| self.lookup_deferred(key, &deferred);
        let Some(to) = sort.to else {
            let before = reply.len();
            sort::reply(sort, lookup, at_ms, reply);
            if let Some(text) = self.count_deferred(deferred) {
                reply.discard_from(before);
                reply.error(&text);
            }
            return Ok(());
        };
        let value = sort::sorted(sort, lookup, at_ms)
            .and_then(|found| Ok((found.len(), sort::to_list(&found)?)));
        match self.count_deferred(deferred) {
            Some(text) => reply.error(&text),
            None => reply.count(self.store(to, &value?, Event::SortStore)?),
        }
        Ok(())
    }

    /// What ZRANGESTORE, GEOSEARCHSTORE or GEORADIUS with STORE stores, and its event.
    pub(super) fn selected(&self, many: &Many<'_>) -> Result<(Value, Event), Failure> {
        let (members, event) = match *many {
            Many::StoreRange {
                from, range, page, ..
            } => (
                multi_key::range(self.entry(from), range, page)?,
                Event::ZRangeStore,
            ),
            Many::StorePlaces {
                from,
                ref search,
                with_distances,
                is_search,
                ..
            } => (
                geo::members(self.entry(from), search, with_distances)?,
                match is_search {
                    true => Event::GeoSearchStore,
                    false => Event::GeoRadiusStore,
                },
            ),
            _ => return Err(MALFORMED),
        };
        Ok((value_of(&members, true)?, event))
    }

    /// Replaces a key by elements, or deletes it if there are none. Returns their number.
    pub(super) fn store(
        &mut self,
        to: &[u8],
        value: &Value,
        event: Event,
    ) -> Result<usize, Failure> {
        let (count, (encoding, flat)) = value;
        working::ask(working::stored_bytes(
            encoding.value_type(),
            *count,
            flat.len(),
        ))?;
        self.change(to, storing(value, event));
        Ok(*count)
    }

    /// SMOVE: whether the source had the member.
    pub(super) fn move_member(
        &mut self,
        from: &[u8],
        to: &[u8],
        member: Args<'_>,
    ) -> Result<bool, Failure> {
        let Some(source) = self.outline(from) else {
            return Ok(false);
        };
        let is_set = |stored: StoredKey<'_>| stored.value_type() == ValueType::Set;
        if !is_set(source) || !self.outline(to).is_none_or(is_set) {
            return Err(WRONG_TYPE);
        }
        let has_member = match self.excerpt(from, || Task::Members(OwnedArgs::copy(member))) {
            Some(excerpt) => multi_key::has_member(excerpt.entry(), member.at(0)),
            // The guess saves a round.
            None => self.is_remote(from) || multi_key::has_member(source.read(), member.at(0)),
        };
        if has_member && from != to {
            let members = member.into();
            self.change(from, Action::SRem { members });
            self.change(to, Action::SAdd { members });
        }
        Ok(has_member)
    }

    /// LMOVE. The element is added before it is removed, so that a list that is rotated does not disappear.
    pub(super) fn move_element(
        &mut self,
        [from, to]: [&[u8]; 2],
        ends: [End; 2],
        reply: &mut Reply<'_>,
    ) -> Result<(), Failure> {
        let excerpt = self.excerpt(from, || Task::End(ends[0] == End::Left));
        let Some(source) = self.entry_of(from, excerpt.as_ref()) else {
            reply.nil();
            return Ok(());
        };
        let element = multi_key::element_at(source, ends[0])
            .ok_or(WRONG_TYPE)?
            .to_vec();
        let range = 0..element.len();
        let elements = Args::new(&element, std::slice::from_ref(&range)).into();
        let push = match ends[1] {
            End::Left => Action::LPush { elements },
            End::Right => Action::RPush { elements },
        };
        if !self.change(to, push).is_modified() {
            return Err(WRONG_TYPE);
        }
        self.change(from, pop_action(Pop::List(ends[0]), None));
        reply.bulk(&element);
        Ok(())
    }

    /// LMPOP and ZMPOP; without a `count`, BLPOP and BZPOPMIN.
    pub(super) fn pop_first(
        &mut self,
        keys: Args<'_>,
        pop: Pop,
        count: Option<usize>,
        reply: &mut Reply<'_>,
    ) -> Result<(), Failure> {
        let Some((key, stored)) = keys.iter().find_map(|key| Some((key, self.outline(key)?)))
        else {
            reply.nil_array();
            return Ok(());
        };
        if self.is_remote(key) {
            self.pop_remote(key, (pop, count), reply);
            return Ok(());
        }
        let entry = stored.read();
        if let (Pop::List(end), None) = (pop, count) {
            let element = multi_key::element_at(entry, end).ok_or(WRONG_TYPE)?;
            reply.array(2);
            reply.bulk(key);
            reply.bulk(element);
            self.change(key, pop_action(pop, Some(1)));
            return Ok(());
        }
        let elements = multi_key::popped(entry, pop, count.unwrap_or(1))?;
        let action = pop_action(pop, Some(count.unwrap_or(1) as u64));
        working::ask(working::undo_bytes(stored, &action))?;
        self.change(key, action);
        let has_scores = !matches!(pop, Pop::List(_));
        reply.array(2 + usize::from(has_scores && count.is_none()));
        reply.bulk(key);
        if count.is_some() {
            reply.array(elements.len());
        }
        for (element, score) in elements {
            if has_scores && count.is_some() {
                reply.array(2);
            }
            reply.bulk(&element);
            score.into_iter().for_each(|score| reply.double(score));
        }
        Ok(())
    }
}

/// The operation that removes elements from one key.
pub(crate) fn pop_action(pop: Pop, count: Option<u64>) -> Action<'static> {
    let count = PopCount(count);
    match pop {
        Pop::List(End::Left) => Action::LPop { count },
        Pop::List(End::Right) => Action::RPop { count },
        Pop::Min => Action::ZPopMin { count },
        Pop::Max => Action::ZPopMax { count },
    }
}
