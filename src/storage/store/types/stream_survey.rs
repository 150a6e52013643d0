//! The chunks that the operations on a stream read. Its groups are in memory, and a chunk has its first and last id.

use std::ops::Range;

use super::stream::{Rules, Stream, id_at};
use super::stream_group_ops::{EXAMINED_FACTOR, most_claimed};
use super::stream_nodes::FirstNode;
use super::{stream_nodes, stream_ops};
use crate::command::op::Action;
use crate::command::stream_id::{StreamId, Trim};
use crate::command::stream_options::{References, StreamOptions};
use crate::store::cold::survey::{Survey, Verdict};
use crate::store::structures::large::Large;
use crate::store::structures::tree::Tree;

struct Surveyor<'a> {
    stream: Stream<'a>,
    entries: &'a Tree,
    survey: &'a mut Survey,
}

/// Adds those of one operation to a survey.
pub(in crate::store) fn survey(large: &Large, action: &Action<'_>, survey: &mut Survey) {
    let (action, options, rules) = stream_ops::unwrapped(action);
    let (entries, len) = (&large.items, large.items.len());
    let stream = Stream::of_large(large);
    let mut it = Surveyor {
        stream,
        entries,
        survey,
    };
    match *action {
        Action::XAdd { trim, .. } => it.trim(trim, 1, options, rules),
        Action::XTrim { trim } => it.trim(trim, 0, options, rules),
        Action::XDel { ref ids } | Action::XClaim { ref ids, .. } => it.entries_with(ids),
        Action::XDelEx { ref ids, .. } | Action::XAckDel { ref ids, .. } => it.entries_with(&ids.0),
        Action::XNack { ref ids, force, .. } if force.0 => it.entries_with(&ids.0),
        Action::XIdmpRecord { id, .. } => it.entries_with(&[id]),
        Action::XRange {
            first,
            last,
            count: count @ 1..,
            is_reversed,
        } => it.range(first, last, count, is_reversed),
        Action::XInfoStream { full: Some(0) } => _ = it.survey.read(entries, 0..len),
        Action::XInfoStream { full: Some(count) } => _ = it.survey.read(entries, 0..len.min(count)),
        Action::XInfoStream { full: None } => {
            it.survey.read(entries, 0..1);
            it.survey.read(entries, len - 1..len);
        }
        Action::XReadGroup { .. } => it.read_group(action, options.claim.0),
        Action::XAutoClaim {
            group,
            min_idle_ms,
            start,
            count,
            now,
            ..
        } => {
            // A deleted entry only ends the operation earlier.
            let mut left = most_claimed(count);
            let examined = left.saturating_mul(EXAMINED_FACTOR);
            for pending in stream.pending(group, start).take(examined) {
                it.entries_with(&[pending.id]);
                left -= usize::from(pending.is_idle(min_idle_ms, now.0));
                if left == 0 {
                    break;
                }
            }
        }
        _ => {}
    }
}

impl Surveyor<'_> {
    /// The number of entries before an id. If its chunk is missing, the positions of that.
    fn position(&mut self, id: StreamId) -> Range<usize> {
        let before = |record: &[u8]| id_at(record, 0) < id;
        let at = match self.entries.seek_hot(&before) {
            Ok(at) => at,
            Err(span) => match span.chunk.and_then(|it| self.survey.look(self.entries, it)) {
                Some(value) => span.positions.start + value.seek(None, &before).0.index,
                None => return span.positions,
            },
        };
        at..at
    }

    /// The same for the entries up to an id.
    fn position_after(&mut self, id: StreamId) -> Range<usize> {
        let len = self.entries.len();
        id.next().map_or(len..len, |next| self.position(next))
    }

    /// Whether the entry with an id exists, or may exist in a missing chunk.
    fn exists(&mut self, id: StreamId) -> bool {
        let at = self.position(id);
        if !at.is_empty() || at.start == self.entries.len() {
            return !at.is_empty();
        }
        let span = self.entries.span_at(at.start);
        match span.chunk {
            None => self.stream.entry(id).is_some(),
            Some(chunk) if id < id_at(&chunk.first, 0) => false,
            Some(chunk) => self.survey.look(self.entries, chunk).is_none_or(|value| {
                let found = value.seek(None, &|it| id_at(it, 0) < id).1;
                found.is_some_and(|it| id_at(it, 0) == id)
            }),
        }
    }

    fn entries_with(&mut self, ids: &[StreamId]) {
        // All their chunks are known without a look at any.
        let was_partial = self.survey.is_partial;
        ids.iter().for_each(|&id| _ = self.exists(id));
        self.survey.is_partial = was_partial;
    }

    fn range(&mut self, first: StreamId, last: StreamId, count: usize, is_reversed: bool) {
        let (begin, end) = (self.position(first).start, self.position_after(last).end);
        let len = end.saturating_sub(begin);
        match is_reversed {
            _ if len <= count => _ = self.survey.read(self.entries, begin..end),
            true => self.survey.consume(self.entries, end - count..end, true),
            false => self
                .survey
                .consume(self.entries, begin..begin + count, false),
        }
    }

    fn read_group(&mut self, action: &Action<'_>, claim_ms: Option<u64>) {
        let Action::XReadGroup {
            group: name,
            consumer,
            after,
            count,
            now,
            ..
        } = *action
        else {
            return;
        };
        let (stream, count) = (self.stream, count.0.and_then(|it| usize::try_from(it).ok()));
        let (Some(group), count) = (stream.group(name), count.unwrap_or(usize::MAX)) else {
            return;
        };
        if let Some(after) = after.0 {
            let own = stream.pending_of(name, consumer, after.next().unwrap_or(StreamId::MAX));
            return own.take(count).for_each(|it| self.entries_with(&[it.id]));
        }
        let claimed = claim_ms.map_or(0, |idle_ms| {
            let exists = &mut |id| self.exists(id);
            stream
                .claimable_if(name, (idle_ms, now.0), count, exists)
                .len()
        });
        let begin = self.position_after(group.last).start;
        let end = begin
            .saturating_add(count - claimed)
            .min(self.entries.len());
        self.survey.consume(self.entries, begin..end, false);
    }

    /// Trimming, after so many entries were `added`.
    fn trim(&mut self, how: Trim, added: usize, options: StreamOptions<'_>, rules: Rules) {
        let (entries, len) = (self.entries, self.entries.len() + added);
        let excess = match how {
            Trim::None => return,
            Trim::MaxLen { len: kept, .. } => {
                len.saturating_sub(usize::try_from(kept).unwrap_or(len))
            }
            Trim::MinId { id, .. } => self.position(id).end,
        };
        let count = stream_ops::most_trimmed(len, excess, how, (options, rules));
        match options.references {
            // The leader decides what `~` removes, and logs that number.
            References::Keep if how.is_approximate() => {
                let most =
                    stream_nodes::most_trimmed(len, excess, options.limit.0, self.survey.streams);
                if (1..len).contains(&most) {
                    self.walk_nodes(most, len);
                }
                self.survey.cut(entries, count, false);
            }
            References::Keep => self.survey.cut(entries, count, false),
            References::Delete if self.stream.groups().is_empty() => {
                self.survey.cut(entries, count, false);
            }
            References::Delete => self.survey.pass_over(entries, 0..count.min(entries.len())),
            References::Acknowledged => {
                let is_by_id = matches!(how, Trim::MinId { .. });
                self.trim_acknowledged(if is_by_id { excess } else { entries.len() }, count);
            }
        }
    }

    /// The search for the nodes of Redis, to remove at most so many of `len` entries.
    fn walk_nodes(&mut self, most: usize, len: usize) {
        let entries = self.entries;
        // These bytes lack an added entry. If only that makes the trim long, the whole walk includes its chunks.
        if !stream_nodes::is_long_trim(most, len, entries.bytes()) {
            let examined = stream_nodes::most_examined(most);
            return self
                .survey
                .pass_over(entries, 0..examined.min(entries.len()));
        }
        let mut first = FirstNode::new(self.survey.streams);
        let examine = &mut |record: &[u8]| match first.add(record) {
            true => Verdict::Keep,
            false => Verdict::Stop,
        };
        self.survey
            .pass(entries, 0..entries.len().min(most + 1), false, examine);
        self.survey.cut(entries, first.round_down(most), false);
    }

    fn trim_acknowledged(&mut self, end: usize, mut count: usize) {
        if count == 0 {
            return;
        }
        let (stream, groups) = (self.stream, self.stream.groups());
        let received = groups
            .iter()
            .map(|(_, it)| self.position_after(it.last).end);
        let end = received.fold(end, usize::min);
        self.survey
            .pass(self.entries, 0..end, false, &mut |record| {
                if stream.is_referenced(&groups, id_at(record, 0)) {
                    return Verdict::Keep;
                }
                count -= 1;
                if count == 0 {
                    Verdict::Stop
                } else {
                    Verdict::Remove
                }
            });
    }
}
