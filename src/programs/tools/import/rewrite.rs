//! Adapts a command of the replication stream to a target that executes it as a command of a client.

use super::expiries::Expiries;
use crate::store::types::stream_producers::name_of_content;
use crate::tools::unix_ms;
use crate::wire::number::parse_i64;
use crate::wire::rdb::index::with_scan;
use crate::wire::rdb::write::{has_field_expiry, payload, read_payload};
use crate::wire::request::{Args, OwnedArgs};

/// How a command states a time. Redis 6.2 replicates all forms as they are, later versions most as Unix milliseconds.
#[derive(Clone, Copy)]
struct Form {
    unit_ms: i64,
    is_relative: bool,
}

impl Form {
    const SECONDS: Form = Form::new(1000, true);
    const MILLISECONDS: Form = Form::new(1, true);
    const UNIX_SECONDS: Form = Form::new(1000, false);
    const UNIX_MILLISECONDS: Form = Form::new(1, false);
    /// The options that name them.
    const OPTIONS: [(&str, Form); 4] = [
        ("PXAT", Form::UNIX_MILLISECONDS),
        ("EXAT", Form::UNIX_SECONDS),
        ("PX", Form::MILLISECONDS),
        ("EX", Form::SECONDS),
    ];

    const fn new(unit_ms: i64, is_relative: bool) -> Form {
        Form {
            unit_ms,
            is_relative,
        }
    }

    /// A time in Unix milliseconds. A relative one is late by the time that its command has taken to arrive.
    fn unix_ms(self, time: &[u8], expiries: &mut Expiries) -> Option<i64> {
        let base_ms = if self.is_relative { unix_ms() } else { 0 };
        expiries.has_estimates |= self.is_relative;
        Some(
            parse_i64(time)?
                .saturating_mul(self.unit_ms)
                .saturating_add(base_ms),
        )
    }

    /// The postponed time of a key.
    fn of_key(self, time: &[u8], expiries: &mut Expiries) -> Option<Vec<u8>> {
        let at_ms = self.unix_ms(time, expiries)?;
        Some(expiries.of_key(at_ms).to_string().into())
    }

    /// The postponed time of fields.
    fn of_field(self, time: &[u8], expiries: &mut Expiries) -> Option<Vec<u8>> {
        let at_ms = self.unix_ms(time, expiries)?;
        Some(expiries.of_field(at_ms).to_string().into())
    }
}

/// Whether a command is a script that may set or read an expiry. Its times cannot be postponed.
pub(super) fn is_script_with_expiry(args: Args<'_>) -> bool {
    const WORDS: &str =
        "expire pexpire expireat pexpireat setex psetex getex ex px exat pxat ttl pttl restore";
    let words = args
        .get(1)
        .unwrap_or_default()
        .split(|it| !it.is_ascii_alphanumeric());
    let is_listed = |word: &[u8]| {
        WORDS
            .split(' ')
            .any(|it| word.eq_ignore_ascii_case(it.as_bytes()))
    };
    is(args, 0, "EVAL") && { words }.any(is_listed)
}

/// The commands to execute instead.
pub(super) fn rewrite(command: OwnedArgs, expiries: &mut Expiries) -> Vec<OwnedArgs> {
    let args = command.args();
    let changed = match args.at(0).to_ascii_lowercase().as_slice() {
        // The source sends these only if their condition was met.
        b"expire" => expire(args, Form::SECONDS, expiries),
        b"pexpire" => expire(args, Form::MILLISECONDS, expiries),
        b"expireat" => expire(args, Form::UNIX_SECONDS, expiries),
        b"pexpireat" => expire(args, Form::UNIX_MILLISECONDS, expiries),
        b"setex" => set_ex(args, Form::SECONDS, expiries),
        b"psetex" => set_ex(args, Form::MILLISECONDS, expiries),
        b"getex" => with_expiry(args, 2, expiries),
        b"set" => with_expiry(args, 3, expiries),
        b"msetex" => {
            let count = args.get(1).and_then(parse_i64).unwrap_or(0).unsigned_abs() as usize;
            with_expiry(args, count.saturating_add(1).saturating_mul(2), expiries)
        }
        b"hexpire" => expire_fields(args, Form::SECONDS, expiries),
        b"hpexpire" => expire_fields(args, Form::MILLISECONDS, expiries),
        b"hexpireat" => expire_fields(args, Form::UNIX_SECONDS, expiries),
        b"hpexpireat" => expire_fields(args, Form::UNIX_MILLISECONDS, expiries),
        b"hsetex" | b"hgetex" => with_field_expiry(args, expiries),
        b"restore" => restore(args, expiries),
        // The bitmaps of Redis 8.12 are strings in the target.
        b"bitconvert" => return Vec::new(),
        b"bitroarop" => Some(with_word(args, 0, b"BITOP")),
        b"xadd" | b"xtrim" => return stream_commands(args),
        // Each master of a cluster sends the same library, and the command may be repeated.
        b"function" if is(args, 1, "LOAD") && args.len() == 3 => Some(OwnedArgs::from_iter([
            args.at(0),
            args.at(1),
            b"REPLACE",
            args.at(2),
        ])),
        b"function" if is(args, 1, "RESTORE") && !is(args, 3, "FLUSH") => Some(
            OwnedArgs::from_iter(args.take(3).iter().chain([b"REPLACE".as_slice()])),
        ),
        _ => None,
    };
    vec![changed.unwrap_or(command)]
}

/// The command of a client with the same effect, if this one changes the definition of an index.
pub(super) fn definition(args: Args<'_>) -> Option<OwnedArgs> {
    let name = args.at(0).strip_prefix(b"_").unwrap_or(args.at(0));
    let (family, verb) = name.split_at_checked(3)?;
    let index = args
        .get(1)
        .filter(|_| family.eq_ignore_ascii_case(b"FT."))?;
    let name = match verb.to_ascii_uppercase().as_slice() {
        // The source has sent a DEL for each document that it has deleted.
        b"_DROPINDEXIFX" | b"_DROPIFX" if is(args, 2, "_FORCEKEEPDOCS") => {
            return Some(OwnedArgs::from_iter([b"FT.DROPINDEX", index]));
        }
        b"CREATE" | b"_CREATEIFNX" => "FT.CREATE",
        b"ALTER" | b"_ALTERIFNX" => "FT.ALTER",
        b"DROPINDEX" | b"_DROPINDEXIFX" => "FT.DROPINDEX",
        b"DROP" | b"_DROPIFX" => "FT.DROP",
        b"ALIASADD" | b"_ALIASADDIFNX" | b"ALIASUPDATE" => "FT.ALIASUPDATE",
        b"SYNUPDATE" => "FT.SYNUPDATE",
        b"DICTADD" => "FT.DICTADD",
        b"DICTDEL" => "FT.DICTDEL",
        b"ALIASDEL" | b"_ALIASDELIFX" => "FT.ALIASDEL",
        _ => return None,
    };
    Some(with_scan(with_word(args, 0, name.as_bytes()).args()))
}

/// Whether a result of [`definition`] also deletes the documents of its index.
pub(super) fn deletes_documents(args: Args<'_>) -> bool {
    is(args, 0, "FT.DROPINDEX") && is(args, 2, "DD")
        || is(args, 0, "FT.DROP") && !is(args, 2, "KEEPDOCS")
}

fn is(args: Args<'_>, at: usize, word: &str) -> bool {
    let found = args.get(at);
    found.is_some_and(|found| found.eq_ignore_ascii_case(word.as_bytes()))
}

/// The position after the first `word` from position `from` on.
fn after(args: Args<'_>, from: usize, word: &str) -> Option<usize> {
    (from..args.len())
        .find(|&at| is(args, at, word))
        .map(|at| at + 1)
}

fn with_word(args: Args<'_>, position: usize, word: &[u8]) -> OwnedArgs {
    let words = args.iter().enumerate();
    OwnedArgs::from_iter(words.map(|(at, own)| if at == position { word } else { own }))
}

/// EXPIRE and its relatives as PEXPIREAT.
fn expire(args: Args<'_>, form: Form, expiries: &mut Expiries) -> Option<OwnedArgs> {
    let time = form.of_key(args.get(2)?, expiries)?;
    Some(OwnedArgs::from_iter([b"PEXPIREAT", args.at(1), &time]))
}

/// HEXPIRE and its relatives as HPEXPIREAT.
fn expire_fields(args: Args<'_>, form: Form, expiries: &mut Expiries) -> Option<OwnedArgs> {
    let time = form.of_field(args.get(2)?, expiries)?;
    Some(with_word(
        with_word(args, 2, &time).args(),
        0,
        b"HPEXPIREAT",
    ))
}

/// SETEX or PSETEX as SET.
fn set_ex(args: Args<'_>, form: Form, expiries: &mut Expiries) -> Option<OwnedArgs> {
    let time = form.of_key(args.get(2)?, expiries)?;
    Some(OwnedArgs::from_iter([
        b"SET",
        args.at(1),
        args.get(3)?,
        b"PXAT",
        &time,
    ]))
}

/// The position and the form of the time among the options from `from` on.
fn time_option(args: Args<'_>, from: usize) -> Option<(usize, Form)> {
    let mut options = Form::OPTIONS.into_iter();
    options.find_map(|(word, form)| Some((after(args, from, word)?, form)))
}

/// The command with PXAT and this time in place of the option whose time is at `at`.
fn with_time(args: Args<'_>, at: usize, time: &[u8]) -> OwnedArgs {
    with_word(with_word(args, at, time).args(), at - 1, b"PXAT")
}

/// SET, GETEX or MSETEX, whose options begin at `from`.
fn with_expiry(args: Args<'_>, from: usize, expiries: &mut Expiries) -> Option<OwnedArgs> {
    let (at, form) = time_option(args, from)?;
    Some(with_time(args, at, &form.of_key(args.get(at)?, expiries)?))
}

/// HSETEX or HGETEX, whose time may precede or follow the fields.
fn with_field_expiry(args: Args<'_>, expiries: &mut Expiries) -> Option<OwnedArgs> {
    let fields = after(args, 2, "FIELDS")?;
    let width = if is(args, 0, "HSETEX") { 2 } else { 1 };
    let count = parse_i64(args.get(fields)?)?.unsigned_abs() as usize;
    let end = count.saturating_mul(width).saturating_add(fields + 1);
    let (at, form) = time_option(args.take(fields), 2).or_else(|| time_option(args, end))?;
    Some(with_time(
        args,
        at,
        &form.of_field(args.get(at)?, expiries)?,
    ))
}

fn restore(args: Args<'_>, expiries: &mut Expiries) -> Option<OwnedArgs> {
    let form = Form::new(1, after(args, 4, "ABSTTL").is_none());
    let time = args.get(2).filter(|&time| time != b"0");
    let postponed = time
        .and_then(|time| form.of_key(time, expiries))
        .map(|time| {
            let mut changed = with_word(args, 2, &time);
            if form.is_relative {
                changed.push(b"ABSTTL");
            }
            changed
        });
    let hash = args.get(3).filter(|bytes| has_field_expiry(bytes));
    let Some(mut value) = hash.and_then(|bytes| read_payload(bytes).ok()) else {
        return postponed;
    };
    expiries.postpone_all(&mut value, &mut None);
    Some(with_word(
        postponed.as_ref().map_or(args, OwnedArgs::args),
        3,
        &payload(&value),
    ))
}

/// XADD or XTRIM, and the XIDMPRECORD that replaces `IDMP`: clients may not combine that with an explicit id.
///
/// The source has replaced `~` by an exact threshold but kept `LIMIT`, which only a replica accepts. It also sends a
/// repeated message, which has added no entry: its id is still `*`.
fn stream_commands(args: Args<'_>) -> Vec<OwnedArgs> {
    let (mut kept, mut at) = (OwnedArgs::copy(args.take(2)), 2);
    let (mut idempotency, mut entry) = (None, args.take(0));
    while let Some(word) = args.get(at) {
        let (count, is_kept) = match word.to_ascii_lowercase().as_slice() {
            b"limit" => (2, false),
            name @ (b"idmp" | b"idmpauto") => {
                let count = if name == b"idmp" { 3 } else { 2 };
                idempotency = Some(args.skip(at).take(count));
                (count, false)
            }
            b"maxlen" | b"minid" if is(args, at + 1, "=") || is(args, at + 1, "~") => (3, true),
            b"maxlen" | b"minid" => (2, true),
            b"nomkstream" | b"keepref" | b"delref" | b"acked" => (1, true),
            _ => {
                entry = args.skip(at);
                (entry.len(), true)
            }
        };
        if is_kept {
            args.skip(at)
                .take(count)
                .iter()
                .for_each(|word| kept.push(word));
        }
        at += count;
    }
    let producer = idempotency.and_then(|words| words.get(1));
    let (Some(producer), Some(id)) = (producer, entry.get(0)) else {
        return vec![kept];
    };
    if id == b"*" {
        return Vec::new();
    }
    let fields = entry.skip(1).iter().zip(entry.skip(2).iter()).step_by(2);
    let message = idempotency.and_then(|words| words.get(2));
    let message = message.map_or_else(|| name_of_content(fields).to_vec(), <[u8]>::to_vec);
    let record = OwnedArgs::from_iter([b"XIDMPRECORD", args.at(1), producer, &message, id]);
    vec![kept, record]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_postponed_and_options_of_replicas_removed() {
        let later = (5 + (1i64 << 45)).to_string();
        let seconds = format!("MSETEX 1 EX 5 PXAT {}", 5_000 + (1i64 << 45));
        for (line, expected) in [
            ("SET PXAT PXAT", "SET PXAT PXAT"),
            ("SET k PXAT PXAT 5", "SET k PXAT PXAT T"),
            ("MSETEX 1 EX 5 EXAT 5", &seconds),
            ("PEXPIREAT k 5 GT", "PEXPIREAT k T"),
            ("EXPIREAT k 0", &format!("PEXPIREAT k {}", 1i64 << 45)),
            ("GETEX k PXAT 5", "GETEX k PXAT T"),
            (
                "HEXPIREAT h 0 FIELDS 1 a",
                &format!("HPEXPIREAT h {} FIELDS 1 a", 1i64 << 45),
            ),
            ("MSETEX 1 PXAT 5 NX PXAT 5", "MSETEX 1 PXAT 5 NX PXAT T"),
            (
                "HPEXPIREAT h 5 GT FIELDS 1 a",
                "HPEXPIREAT h T GT FIELDS 1 a",
            ),
            (
                "HSETEX h FNX PXAT 5 FIELDS 1 PXAT 5",
                "HSETEX h FNX PXAT T FIELDS 1 PXAT 5",
            ),
            (
                "HSETEX h FIELDS 1 PXAT 5 PXAT 5",
                "HSETEX h FIELDS 1 PXAT 5 PXAT T",
            ),
            (
                "HSETEX h KEEPTTL FIELDS 1 PXAT 5",
                "HSETEX h KEEPTTL FIELDS 1 PXAT 5",
            ),
            ("RESTORE k 5 x ABSTTL", "RESTORE k T x ABSTTL"),
            ("RESTORE k 0 x ABSTTL", "RESTORE k 0 x ABSTTL"),
            (
                "XADD s MAXLEN = 2 LIMIT 1 1-0 LIMIT 1",
                "XADD s MAXLEN = 2 1-0 LIMIT 1",
            ),
            (
                "XADD s IDMP p 1 ACKED MINID 1 1-0 a b",
                "XADD s ACKED MINID 1 1-0 a b;XIDMPRECORD s p 1 1-0",
            ),
            ("XADD s IDMP p 1 * a b", ""),
            ("XADD s IDMPAUTO p MAXLEN ~ 5 * a b", ""),
            ("XTRIM s MAXLEN = 0 LIMIT 500", "XTRIM s MAXLEN = 0"),
            ("BITCONVERT k", ""),
            ("BITROAROP XOR a b c", "BITOP XOR a b c"),
            ("FUNCTION LOAD code", "FUNCTION LOAD REPLACE code"),
        ] {
            let words = |line: &str| {
                OwnedArgs::from_iter(
                    line.split(' ')
                        .map(|it| if it == "T" { &later } else { it }.as_bytes()),
                )
            };
            let found = rewrite(words(line), &mut Expiries::default());
            let expected: Vec<_> = expected.split_terminator(';').map(words).collect();
            assert_eq!(found, expected, "{line}");
        }
    }
}
