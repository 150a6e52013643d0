//! Redis 7's descriptions of where the keys of a command are, from which clients of a cluster derive its node.

use crate::command::id::CommandId;
use crate::command::key_access;
use crate::command::spec::{CommandSpec, Keys};
use crate::wire::reply::Reply;

/// Where keys begin.
enum Begin {
    /// At this argument.
    Index(i8),
    /// After a word, which is searched from an argument on.
    Word(&'static str, i8),
    /// Somewhere.
    Unknown,
}

/// Which arguments from there on are keys.
enum Find {
    /// Those up to `last`, which counts from the beginning, or from the end if it is negative. `limit`: 2 for their
    /// first half.
    Range { last: i8, step: i8, limit: i8 },
    /// Those after their number, at this distance.
    Number(i8),
    /// It depends.
    Unknown,
}

impl Find {
    const ONE: Find = Find::Range {
        last: 0,
        step: 1,
        limit: 0,
    };
}

/// Writes the descriptions of a command.
pub(super) fn write(spec: &CommandSpec, reply: &mut Reply<'_>) {
    let all = specifications(spec);
    reply.array(all.len());
    for (nth, begin, find) in all {
        // A search from the end misses keys if one of them is named like the word.
        let is_incomplete = matches!(begin, Begin::Word(_, ..0));
        let incomplete = if is_incomplete {
            key_access::INCOMPLETE
        } else {
            0
        };
        let flags = key_access::names(spec.key_access.declared(nth) | incomplete);
        write_one(&flags, &begin, &find, reply);
    }
}

/// The descriptions, each with the number of its first key.
fn specifications(spec: &CommandSpec) -> Vec<(usize, Begin, Find)> {
    let keys = spec.routing_arguments();
    if keys == Keys::NONE {
        return Vec::new();
    }
    if spec.has_key_patterns() {
        let mut all = vec![
            (0, Begin::Index(1), Find::ONE),
            (0, Begin::Unknown, Find::Unknown),
        ];
        if keys == Keys::SORTED {
            all.push((1, Begin::Unknown, Find::Unknown));
        }
        return all;
    }
    if keys == Keys::STREAMS {
        let from = if spec.id == CommandId::Xread { 1 } else { 4 };
        let half = Find::Range {
            last: -1,
            step: 1,
            limit: 2,
        };
        return vec![(0, Begin::Word("STREAMS", from), half)];
    }
    if keys == Keys::MIGRATED {
        let (last, step, limit) = (-1, 1, 0);
        let listed = (
            0,
            Begin::Word("KEYS", -2),
            Find::Range { last, step, limit },
        );
        return vec![(0, Begin::Index(3), Find::ONE), listed];
    }
    if keys == Keys::STORED {
        let from = 5 + i8::from(spec.id == CommandId::Georadius);
        let stored = |word| (1, Begin::Word(word, from), Find::ONE);
        let first = (0, Begin::Index(1), Find::ONE);
        return vec![first, stored("STORE"), stored("STOREDIST")];
    }
    let range = |from: i8| {
        let last = if keys.last < 0 {
            keys.last
        } else {
            keys.last - from
        };
        let (step, limit) = (keys.step, 0);
        (Begin::Index(from), Find::Range { last, step, limit })
    };
    let mut all = Vec::new();
    if keys.first > 0 {
        let has_second = keys.last != keys.first;
        let is_equal = spec.key_access.declared(0) == spec.key_access.declared(1);
        let (begin, find) = match has_second && !is_equal {
            true => (Begin::Index(keys.first), Find::ONE),
            false => range(keys.first),
        };
        all.push((0, begin, find));
        if has_second && !is_equal {
            let (begin, find) = range(keys.first + keys.step);
            all.push((1, begin, find));
        }
    }
    if let Ok(at) = i8::try_from(keys.count)
        && at > 0
    {
        all.push((all.len(), Begin::Index(at), Find::Number(keys.step.max(1))));
    }
    all
}

fn write_one(flags: &[&str], begin: &Begin, find: &Find, reply: &mut Reply<'_>) {
    reply.map(3);
    reply.bulk(b"flags");
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.simple(flag));
    reply.bulk(b"begin_search");
    match *begin {
        Begin::Index(index) => write_numbers("index", &[("index", index)], reply),
        Begin::Word(word, from) => {
            begin_fields("keyword", 2, reply);
            reply.bulk(b"keyword");
            reply.bulk(word.as_bytes());
            put("startfrom", from, reply);
        }
        Begin::Unknown => begin_fields("unknown", 0, reply),
    }
    reply.bulk(b"find_keys");
    match *find {
        Find::Range { last, step, limit } => {
            let fields = [("lastkey", last), ("keystep", step), ("limit", limit)];
            write_numbers("range", &fields, reply);
        }
        Find::Number(step) => {
            let fields = [("keynumidx", 0), ("firstkey", 1), ("keystep", step)];
            write_numbers("keynum", &fields, reply);
        }
        Find::Unknown => begin_fields("unknown", 0, reply),
    }
}

fn begin_fields(kind: &str, count: usize, reply: &mut Reply<'_>) {
    reply.map(2);
    reply.bulk(b"type");
    reply.bulk(kind.as_bytes());
    reply.bulk(b"spec");
    reply.map(count);
}

fn put(field: &str, value: i8, reply: &mut Reply<'_>) {
    reply.bulk(field.as_bytes());
    reply.int(value.into());
}

fn write_numbers(kind: &str, fields: &[(&str, i8)], reply: &mut Reply<'_>) {
    begin_fields(kind, fields.len(), reply);
    fields
        .iter()
        .for_each(|&(field, value)| put(field, value, reply));
}
