//! Decides which commands of the source's modules the target may repeat.
//!
//! Modules replicate commands, not their effects, and do not agree on them: after `JSON.DEL` of the last member,
//! valkey-json keeps `{}`, while Redis 8.8 and Marline delete the key. A command is repeated only if the source has the
//! module and the version that Marline follows, and none of the documented differences applies. Otherwise its keys are
//! [copied](super::repair).

use super::fetch::{Fetcher, PERMISSIONS};
use crate::command::modules::{MODULE_TYPES, ModuleType, bloom, json, tdigest, topk};
use crate::command::parse::double;
use crate::config::unused;
use crate::tools::connection::Target;
use crate::tools::failure::Failure;
use crate::tools::transfer::link::Link;
use crate::tools::transfer::slots::Slots;
use crate::wire::rdb::value::is_suggestion_of_redis;
use crate::wire::request::Args;

/// The names of the modules that have commands of Marline's types, in Redis and in Valkey.
const NAMES: [&str; 3] = ["ReJSON", "json", "bf"];
/// Redis parses a float with up to this many digits and no exponent to the nearest double, as Marline does.
const FLOAT_DIGITS_MAX: usize = 15;

/// What is known about the modules of a source.
#[derive(Default)]
pub(super) struct Modules {
    /// Whether the source lists one of [`NAMES`].
    has_any: bool,
    /// The types whose module, version and settings are those of Marline.
    same: Vec<&'static ModuleType>,
    /// The error with which the source refuses to copy keys.
    refusal: Option<String>,
    /// Whether the filters count as the same although their settings could not be read.
    assumes_defaults: bool,
}

impl Modules {
    /// Asks a source with these slots.
    pub(super) fn of(source: &Target<'_>, slots: &Slots) -> Result<Modules, Failure> {
        let mut link = Link::open(source)?;
        let info = link.info()?;
        let is_listed = |(name, own): (&str, i64)| {
            // The last two digits are the patch level.
            version(&info, name).is_some_and(|version| version / 100 == own / 100)
        };
        let mut modules = Modules {
            has_any: NAMES.iter().any(|name| version(&info, name).is_some()),
            same: MODULE_TYPES
                .iter()
                .copied()
                .filter(|it| is_listed(it.module))
                .collect(),
            refusal: Fetcher::open(source, slots)?.refusal(&info)?,
            assumes_defaults: false,
        };
        // Top-k decays by random numbers, and Redis compresses a t-digest whenever it is read.
        let unrepeatable = [topk::TYPE.name, tdigest::TYPE.name];
        modules.same.retain(|it| !unrepeatable.contains(&it.name));
        if modules.is_same(bloom::TYPE.name) {
            modules.compare_filter_settings(&mut link)?;
        }
        Ok(modules)
    }

    fn compare_filter_settings(&mut self, source: &mut Link<'_>) -> Result<(), Failure> {
        for fixed in unused::of_filters() {
            match source.setting(fixed.name)? {
                Some(value) if fixed.is_default_number(&value) => {}
                // A filter with another size still has all its items.
                None if !self.can_copy() => self.assumes_defaults = true,
                _ => self
                    .same
                    .retain(|it| !fixed.name.starts_with(it.prefix.trim_end_matches('.'))),
            }
        }
        Ok(())
    }

    /// Whether the source permits copying keys.
    pub(super) fn can_copy(&self) -> bool {
        self.refusal.is_none()
    }

    /// The warning before the snapshot, if the source has modules and its keys cannot be copied.
    pub(super) fn warning(&self, source: &Target<'_>) -> Option<String> {
        if !self.has_any {
            return None;
        }
        let mut text = format!(
            "{source} does not permit copying keys: {}\nCommands of its JSON or Bloom module may have another effect in \
             the target, and the import then ends with exit code 1. Give its user {PERMISSIONS}, and start again",
            self.refusal.as_ref()?
        );
        if self.assumes_defaults {
            text.push_str(
                ". Its settings bf-* and cf-* cannot be read: new filters get the defaults",
            );
        }
        Some(text)
    }

    /// Whether the usual commands of the type with this name have the same effect in the target.
    pub(super) fn is_same(&self, type_name: &str) -> bool {
        self.same.iter().any(|it| it.name == type_name)
    }

    /// Whether a command may have another effect in the target. `name` is in lower case.
    pub(super) fn may_differ(&self, name: &[u8], args: Args<'_>) -> bool {
        if name == b"eval" {
            // Redis 6.2 may replicate a whole script. Its commands are string literals or arguments.
            let mut texts = args
                .iter()
                .flat_map(|it| it.split(|it| b"'\"[".contains(it)));
            return self.has_any && texts.any(|text| ModuleType::of_command(text).is_some());
        }
        ModuleType::of_command(name).is_some_and(|kind| {
            !self.is_same(kind.name)
                || kind.name == json::TYPE.name && is_json_difference(name, args)
                || name == b"ft.sugadd" && is_altered_suggestion(args)
        })
    }
}

/// The version of a module in the text of `INFO`.
fn version(info: &str, name: &str) -> Option<i64> {
    let start = format!("module:name={name},ver=");
    let rest = info.lines().find_map(|line| line.strip_prefix(&start))?;
    rest.split(',').next()?.parse().ok()
}

/// Whether Redis ignores the suggestion of FT.SUGADD, or keeps only a part of one of its characters.
fn is_altered_suggestion(args: Args<'_>) -> bool {
    let own = args.get(2).zip(args.get(3).and_then(double));
    own.is_none_or(|(text, score)| !is_suggestion_of_redis(text, score))
}

/// Whether a JSON command may meet one of the differences from Redis 8.8.
fn is_json_difference(name: &[u8], args: Args<'_>) -> bool {
    // Redis rounds the elements of an array of numbers to the precision that it has chosen for that array.
    let is_rounded =
        |path: &[u8]| name.starts_with(b"json.num") && matches!(path.last(), Some(b']' | b'*'));
    // Unions and descents may match a value twice, and some filters match other values.
    let is_ambiguous = |path: &[u8]| {
        path.contains(&b',') || path.contains(&b'?') || path.windows(2).any(|it| it == b"..")
    };
    let words_per_key = if name == b"json.mset" { 3 } else { args.len() };
    let mut words = args.iter().skip(1).enumerate();
    words.any(|(at, word)| match at % words_per_key {
        0 => false,
        1 => is_ambiguous(word) || is_rounded(word),
        _ => has_long_float(word),
    })
}

/// Whether a JSON text has a number whose last digits depend on the parser.
fn has_long_float(text: &[u8]) -> bool {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut numbers = text.split(|&byte| {
        is_in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_in_string || !matches!(byte, b'0'..=b'9' | b'.' | b'e' | b'E')
    });
    numbers.any(|number| {
        let digits = number.iter().filter(|it| it.is_ascii_digit()).count();
        let has_exponent = digits > 0 && number.iter().any(u8::is_ascii_alphabetic);
        let is_integer = || str::from_utf8(number).is_ok_and(|it| it.parse::<i64>().is_ok());
        has_exponent || digits > FLOAT_DIGITS_MAX && !is_integer()
    })
}
