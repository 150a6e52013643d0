//! `--verify`: compares the keys of a source with those of a target: types, values, and the expiry of keys and fields.
//!
//! Not compared, because replicas of Redis differ from their master in them as well: the delivery times and counts of
//! pending stream entries, consumers without pending entries, the `entries-read` of consumer groups, and the cached
//! estimate of a HyperLogLog. Neither are idempotent producers, which most targets lack. A key or field that expires
//! within a second counts as absent.

use std::sync::atomic::{AtomicBool, Ordering};

use indicatif::ProgressBar;

use super::link::Link;
use super::reader::{self, Name, Origin, Scan, Stored};
use super::slots::Slots;
use crate::command::modules::{tdigest, topk};
use crate::compact::CompactSort;
use crate::store::modules;
use crate::store::modules::json::text_of_dump;
use crate::store::types::hyperloglog_ops;
use crate::tools::failure::Failure;
use crate::tools::output::{ErrorReplies, counted, print};
use crate::tools::unix_ms;
use crate::wire::quote::double_quoted;
use crate::wire::rdb::long::LongValue;
use crate::wire::rdb::value::{Id, Part, Stream, Value};
use crate::wire::request::OwnedArgs;

/// Allows for the time between two reads, and for the clocks of the servers.
pub(super) const EXPIRY_MARGIN_MS: i64 = 1000;

/// Compares keys with a target.
pub(in crate::tools) struct Verifier<'v, 'o> {
    target: &'v mut Link<'o>,
    bar: ProgressBar,
    keys: u64,
    differences: ErrorReplies,
    /// By how much the expiry of a key may differ.
    tolerance_ms: u64,
    /// Whether the target has repeated commands of the source. Then only the [`repeatable`] parts of sketches count.
    pub(in crate::tools) has_followed: bool,
}

impl<'v, 'o> Verifier<'v, 'o> {
    pub(in crate::tools) fn new(target: &'v mut Link<'o>, bar: &ProgressBar) -> Self {
        Verifier {
            target,
            bar: bar.clone(),
            keys: 0,
            differences: ErrorReplies::default(),
            tolerance_ms: 0,
            has_followed: false,
        }
    }

    /// Compares the function libraries of a server, and all keys in `slots` that it or the target has. Fails as soon
    /// as `interrupt` is set.
    pub(in crate::tools) fn compare_server(
        &mut self,
        source: &mut Link<'_>,
        slots: &Slots,
        interrupt: &AtomicBool,
    ) -> Result<(), Failure> {
        let proceed = || match interrupt.load(Ordering::Relaxed) {
            true => Err(Failure::error(
                "the keys are copied, but the verification was interrupted",
            )),
            false => Ok(()),
        };
        // Without a key, so that no node of a cluster redirects it.
        source.has_relative_times = reader::is_unknown(&source.call(0, &[b"PEXPIRETIME"])?);
        self.tolerance_ms = EXPIRY_MARGIN_MS.unsigned_abs() * u64::from(source.has_relative_times);
        let mut scan = Scan::default();
        while let Some(keys) = slots.next_keys(&mut scan, source)? {
            proceed()?;
            reader::read_from(Origin::Commands, source, &keys, &mut |keys, values| {
                self.compare(keys, &values)
            })?;
            self.bar
                .set_message(format!("verifying: {}", counted(self.keys, "key")));
        }
        let mut scan = Scan::default();
        while let Some(keys) = slots.next_keys(&mut scan, self.target)? {
            proceed()?;
            let keys = reader::absent(source, keys)?;
            self.compare(&keys, &vec![None; keys.len()])?;
        }
        // Other masters of a cluster may have other libraries.
        self.compare_libraries(&reader::libraries(source)?, *slots == Slots::All)
    }

    /// Checks that the target has these function libraries, and with `are_all` no others.
    pub(in crate::tools) fn compare_libraries(
        &mut self,
        expected: &[Vec<u8>],
        are_all: bool,
    ) -> Result<(), Failure> {
        let found = reader::libraries(self.target)?;
        let first_line = |code: &[u8]| code.split(|&byte| byte == b'\n').next().map(<[u8]>::to_vec);
        let mut add = |code: &[u8], text: &str| {
            let label = first_line(code).unwrap_or_default();
            self.differences.add(&self.bar, &label, text.as_bytes());
        };
        for code in expected.iter().filter(|code| !found.contains(code)) {
            add(code, "the target lacks this function library");
        }
        for code in found
            .iter()
            .filter(|code| are_all && !expected.contains(code))
        {
            add(code, "only the target has this function library");
        }
        Ok(())
    }

    /// Compares keys of the target with their `expected` values.
    pub(in crate::tools) fn compare(
        &mut self,
        keys: &[Name],
        expected: &[Option<Stored>],
    ) -> Result<(), Failure> {
        let all_expected = expected.iter().map(Option::as_ref);
        let (bar, differences, mut expected) = (&self.bar, &mut self.differences, expected.iter());
        self.keys += keys.len() as u64;
        let mut compare = |keys: &[Name], found: Vec<Option<Stored>>| {
            let now_ms = unix_ms() + EXPIRY_MARGIN_MS;
            for (((db, key), found), expected) in keys.iter().zip(&found).zip(expected.by_ref()) {
                if let Some(text) = difference(
                    expected.as_ref(),
                    found.as_ref(),
                    now_ms,
                    self.tolerance_ms,
                    self.has_followed,
                ) {
                    let mut label = format!("database {db}, key ").into_bytes();
                    double_quoted(key, &mut label);
                    differences.add(bar, &label, text.as_bytes());
                }
            }
            Ok(())
        };
        reader::read_to_compare(
            Origin::Commands,
            self.target,
            keys,
            all_expected,
            &mut compare,
        )
    }

    /// Prints the summary. Returns whether everything is equal.
    pub(in crate::tools) fn finish(self) -> Result<bool, Failure> {
        self.bar.finish_and_clear();
        self.differences.finish();
        let (keys, different) = (self.keys, self.differences.count);
        print(format!("verified: {keys}, different: {different}\n").as_bytes())?;
        Ok(different == 0)
    }
}

/// How two states of a key differ at this time.
pub(super) fn difference(
    source: Option<&Stored>,
    target: Option<&Stored>,
    now_ms: i64,
    tolerance_ms: u64,
    has_followed: bool,
) -> Option<&'static str> {
    let [source, target] = [source, target].map(|stored| {
        let stored = stored.filter(|stored| stored.expires_ms.is_none_or(|at| at > now_ms))?;
        let content = match repeatable(&stored.value).filter(|_| has_followed) {
            Some(parts) => Content::Sketch(parts),
            None => content(&stored.value, now_ms.unsigned_abs())?,
        };
        Some((content, stored.expires_ms))
    });
    match (source, target) {
        (None, None) => None,
        (Some(_), None) => Some("the target lacks it"),
        (None, Some(_)) => Some("only the target has it"),
        (Some((Content::Unreadable, _)), _) => Some("its type cannot be compared"),
        (Some((one, _)), Some((other, _))) if one != other => Some("the values differ"),
        (Some((_, Some(one))), Some((_, Some(other)))) if one.abs_diff(other) <= tolerance_ms => {
            None
        }
        (Some((_, one)), Some((_, other))) => (one != other).then_some("the expiry differs"),
    }
}

/// Whether two values are equal, apart from their encodings and from fields that are about to expire.
pub(super) fn has_same_content(one: &Value, other: &Value) -> bool {
    let now_ms = (unix_ms() + EXPIRY_MARGIN_MS).unsigned_abs();
    content(one, now_ms) == content(other, now_ms)
}

/// The name and the last id of a consumer group, and the id and the consumer of each pending entry.
type GroupContent<'v> = (&'v [u8], Id, Vec<(Id, &'v [u8])>);

/// A value without its encoding.
#[derive(Debug, PartialEq)]
enum Content<'v> {
    String(&'v [u8]),
    HyperLogLog(Vec<u8>),
    List(&'v OwnedArgs),
    Set(Vec<&'v [u8]>),
    SortedSet(Vec<(&'v [u8], f64)>),
    Hash(Vec<(&'v [u8], &'v [u8], Option<u64>)>),
    Stream(&'v [(Id, OwnedArgs)], [Id; 2], u64, Vec<GroupContent<'v>>),
    /// The order of members does not count: Redis changes it when it deletes one.
    Document(serde_json::Value),
    /// As it is stored: a dump may have another version, or addresses in the memory of Redis.
    Module(Vec<u8>),
    Sketch(Vec<Part>),
    /// [`reader::read_to_compare`] has compared its elements.
    Long(&'v LongValue),
    Unreadable,
}

/// What the same writes always make equal: the parameters of a top-k sketch, whose counts decay at random; and the
/// compression, the extremes and the weight of a t-digest, whose centroids depend on when Redis has read it.
fn repeatable(value: &Value) -> Option<Vec<Part>> {
    let Value::Module(module) = value else {
        return None;
    };
    let parts = &module.parts;
    match parts.get(7..9) {
        _ if module.name == topk::TYPE.name => parts.get(..4).map(<[Part]>::to_vec),
        Some([Part::Double(merged), Part::Double(other)]) if module.name == tdigest::TYPE.name => {
            Some([&parts[..3], &[Part::Double(merged + other)]].concat())
        }
        _ => None,
    }
}

/// The content of a value; `None` if it has no elements at this time.
fn content(value: &Value, now_ms: u64) -> Option<Content<'_>> {
    Some(match value {
        _ if value.is_empty_collection() => return None,
        Value::String(text) => {
            hyperloglog_ops::registers_of(text).map_or(Content::String(text), Content::HyperLogLog)
        }
        Value::List(all) => Content::List(all),
        Value::Set(all) => Content::Set(sorted(all.args().iter())),
        Value::SortedSet(members, scores) => {
            let mut pairs: Vec<_> = members.args().iter().zip(scores.iter().copied()).collect();
            pairs.compact_sort_by_key(|(member, _)| *member);
            Content::SortedSet(pairs)
        }
        Value::Hash(all) => hash_content(all, &[], now_ms)?,
        Value::ExpiringHash(all, times) => hash_content(all, times, now_ms)?,
        Value::Stream(stream) => stream_content(stream),
        Value::Module(module) => text_of_dump(module)
            .and_then(|text| serde_json::from_slice(&text).ok())
            .map(Content::Document)
            .or_else(|| Some(Content::Module(modules::loaded(module)?.1)))
            .unwrap_or(Content::Unreadable),
        Value::Long(long) if long.totals.latest_ms <= now_ms => return None,
        Value::Long(long) => Content::Long(long),
        Value::Other(_) => Content::Unreadable,
    })
}

fn sorted<T: Ord>(all: impl Iterator<Item = T>) -> Vec<T> {
    let mut all: Vec<T> = all.collect();
    all.sort();
    all
}

fn hash_content<'v>(all: &'v OwnedArgs, times: &[Option<u64>], now_ms: u64) -> Option<Content<'v>> {
    let words = all.args();
    let fields = (0..words.len() / 2).map(|at| {
        (
            words.at(2 * at),
            words.at(2 * at + 1),
            times.get(at).copied().flatten(),
        )
    });
    let fields = sorted(fields.filter(|(_, _, time)| time.is_none_or(|at| at > now_ms)));
    (!fields.is_empty()).then_some(Content::Hash(fields))
}

fn stream_content(stream: &Stream) -> Content<'_> {
    let groups = stream.groups.iter().map(|group| {
        let pending = group.pending.iter();
        // Servers without XNACK have a consumer with an empty name for released entries.
        let name = |at: usize| group.consumers[at].0.as_slice();
        let pending = pending.map(|entry| (entry.id, entry.consumer.map_or(&[][..], name)));
        (group.name.as_slice(), group.last, sorted(pending))
    });
    Content::Stream(
        &stream.entries,
        [stream.last, stream.max_deleted],
        stream.added,
        sorted(groups),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::rdb::value::Module;

    fn words(text: &str) -> OwnedArgs {
        let mut all = OwnedArgs::default();
        text.split(' ').for_each(|word| all.push(word.as_bytes()));
        all
    }

    #[test]
    fn after_following_only_the_repeatable_parts_of_sketches_count() {
        for (of, compared) in [
            (&topk::TYPE, &[0, 1, 2, 3][..]),
            (&tdigest::TYPE, &[0, 1, 2, 7, 8]),
        ] {
            let key = |changed: u8| {
                let parts = (0..11)
                    .map(|at| Part::Double(f64::from(at == changed)))
                    .collect();
                let module = Module {
                    name: of.name.to_owned(),
                    version: 0,
                    parts,
                };
                Stored {
                    value: Value::Module(Box::new(module)),
                    expires_ms: None,
                }
            };
            let differs =
                |at: &u8| difference(Some(&key(*at)), Some(&key(99)), 0, 0, true).is_some();
            assert_eq!(Vec::from_iter((0..11).filter(differs)), compared);
        }
    }

    #[test]
    fn order_matters_only_in_lists_and_expired_parts_are_absent() {
        let key = |value, expires_ms| Some(Stored { value, expires_ms });
        let (set, list) = (
            |text| Value::Set(words(text)),
            |text| Value::List(words(text)),
        );
        let hash = |text, times: &[Option<u64>]| Value::hash(words(text), times.to_vec());
        let scored = |score| Value::SortedSet(words("a"), vec![score]);
        let values = Some("the values differ");
        for (source, target, expected) in [
            (key(set("a b"), None), key(set("b a"), None), None),
            (key(list("a b"), None), key(list("b a"), None), values),
            (key(list("a"), None), key(set("a"), None), values),
            (key(scored(1.0), None), key(scored(1.5), None), values),
            (
                key(set("a"), Some(200)),
                key(set("a"), Some(201)),
                Some("the expiry differs"),
            ),
            (key(set("a"), Some(100)), None, None),
            (key(set("a"), Some(101)), None, Some("the target lacks it")),
            (
                key(set("a"), Some(100)),
                key(set("a"), None),
                Some("only the target has it"),
            ),
            (
                key(hash("a 1 b 2", &[Some(100), None]), None),
                key(hash("b 2", &[None]), None),
                None,
            ),
            (
                key(hash("a 1", &[Some(200)]), None),
                key(hash("a 1", &[None]), None),
                values,
            ),
        ] {
            assert_eq!(
                difference(source.as_ref(), target.as_ref(), 100, 0, false),
                expected,
                "{source:?}"
            );
        }
    }
}
