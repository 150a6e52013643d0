//! Streams: commands, operations and parsers.

use super::collection;
use super::data::{ArgumentError, Call, Command, Many, Parsed, WithoutKey};
use super::op::{Action, ValueType};
use super::parse::{SYNTAX, integer, is, wrong_arity};
use super::stream_id::{
    Count, DeliveredAt, EntriesAdded, EntriesRead, Force, GROUP_NEEDS_KEY, GroupRead, JustId,
    LastId, MaxDeletedId, MkStream, NewId, NoMkStream, Now, OptionalId, PendingDetail, RetryCount,
    StreamId, Trim,
};
use super::strings::Strings;
use crate::wire::number;
use crate::wire::request::Args;

macro_rules! stream_commands {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        Xadd(stream::add) "xadd" -5 [WRITE DENYOOM FAST] ONE Stream "5.0.0"
            "key [NOMKSTREAM] [MAXLEN|MINID [=|~] threshold [LIMIT count]] *|id field value [field value ...]"
            "Adds an entry to a stream; returns its id.",
        Xlen(stream::len) "xlen" 2 [READONLY FAST] ONE Stream "5.0.0"
            "key"
            "Returns the number of entries.",
        Xrange(stream::range) "xrange" -4 [READONLY] ONE Stream "5.0.0"
            "key start end [COUNT count]"
            "Returns the entries in a range of ids.",
        Xrevrange(stream::reverse_range) "xrevrange" -4 [READONLY] ONE Stream "5.0.0"
            "key end start [COUNT count]"
            "Returns the entries in a range of ids, from the latest.",
        Xdel(stream::del) "xdel" -3 [WRITE FAST] ONE Stream "5.0.0"
            "key id [id ...]"
            "Deletes entries; returns how many existed.",
        Xtrim(stream::trim) "xtrim" -4 [WRITE] ONE Stream "5.0.0"
            "key MAXLEN|MINID [=|~] threshold [LIMIT count]"
            "Deletes the oldest entries; returns their number.",
        Xsetid(stream::set_id) "xsetid" -3 [WRITE DENYOOM FAST] ONE Stream "5.0.0"
            "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]"
            "Sets the last id of a stream.",
        Xread(stream::read) "xread" -4 [READONLY BLOCKING] STREAMS Stream "5.0.0"
            "[COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]"
            "Returns the entries after an id of each stream; may wait for some.",
        Xreadgroup(stream::read_group) "xreadgroup" -7 [WRITE BLOCKING] STREAMS Stream "5.0.0"
            "GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key [key ...] id [id ...]"
            "Returns entries that no other consumer of the group has received; may wait for some.",
        Xack(stream::ack) "xack" -4 [WRITE FAST] ONE Stream "5.0.0"
            "key group id [id ...]"
            "Marks entries as processed by a group; returns how many were pending.",
        Xpending(stream::pending) "xpending" -3 [READONLY] ONE Stream "5.0.0"
            "key group [[IDLE min-idle-time] start end count [consumer]]"
            "Returns the entries that a group has received and not acknowledged.",
        Xclaim(stream::claim) "xclaim" -6 [WRITE FAST] ONE Stream "5.0.0"
            "key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID lastid]"
            "Gives pending entries to another consumer, and returns them.",
        Xautoclaim(stream::auto_claim) "xautoclaim" -6 [WRITE FAST] ONE Stream "6.2.0"
            "key group consumer min-idle-time start [COUNT count] [JUSTID]"
            "Gives entries that have been pending for long to another consumer, and returns them.",
        XgroupCreate(stream::create_group) "xgroup|create" -5 [WRITE DENYOOM] SECOND Stream "5.0.0"
            "key group id|$ [MKSTREAM] [ENTRIESREAD entries-read]"
            "Creates a consumer group.",
        XgroupSetid(stream::set_group_id) "xgroup|setid" -5 [WRITE] SECOND Stream "5.0.0"
            "key group id|$ [ENTRIESREAD entries-read]"
            "Sets the last id that a group has received.",
        XgroupDestroy(stream::destroy_group) "xgroup|destroy" 4 [WRITE] SECOND Stream "5.0.0"
            "key group"
            "Deletes a group; returns 1 or 0.",
        XgroupCreateconsumer(stream::create_consumer) "xgroup|createconsumer" 5 [WRITE DENYOOM] SECOND Stream "6.2.0"
            "key group consumer"
            "Creates a consumer; returns 1 or 0.",
        XgroupDelconsumer(stream::delete_consumer) "xgroup|delconsumer" 5 [WRITE] SECOND Stream "5.0.0"
            "key group consumer"
            "Deletes a consumer; returns how many entries it had pending.",
        XinfoStream(stream::info) "xinfo|stream" -3 [READONLY] SECOND Stream "5.0.0"
            "key [FULL [COUNT count]]"
            "Describes a stream.",
        XinfoGroups(stream::info_groups) "xinfo|groups" 3 [READONLY] SECOND Stream "5.0.0"
            "key"
            "Lists the groups of a stream.",
        XinfoConsumers(stream::info_consumers) "xinfo|consumers" 4 [READONLY] SECOND Stream "5.0.0"
            "key group"
            "Lists the consumers of a group.",
    ] $($rest)* } };
}

macro_rules! stream_operations {
    ([$($reads:tt)*] [$($writes:tt)*] $next:ident $($rest:ident)*) => { $next! {
        [$($reads)*
            /// Entries between two ids, both included.
            Stream XRange { first: StreamId, last: StreamId, count: usize, is_reversed: bool },
            /// The pending entries of a group: a summary, or the entries themselves.
            Stream XPending { group: &'a [u8], detail: Option<PendingDetail<'a>> },
            /// XINFO STREAM. `full`: the largest number of entries with FULL, 0 for all.
            Stream XInfoStream { full: Option<usize> },
            /// XINFO GROUPS.
            Stream XInfoGroups,
            /// XINFO CONSUMERS.
            Stream XInfoConsumers { group: &'a [u8] },
        ]
        [$($writes)*
            /// The id of the new entry, or nil if the stream does not exist and must not be created.
            0x48 "XADD" Stream XAdd { only_present: NoMkStream, trim: Trim, id: NewId, fields: Strings<'a>, now: Now },
            /// Number of deleted entries.
            0x49 "XTRIM" Stream XTrim { trim: Trim },
            /// Number of deleted entries.
            0x4a "XDEL" Stream XDel { ids: Vec<StreamId> },
            /// `OK`.
            0x4b "XSETID" Stream XSetId { id: StreamId, added: EntriesAdded, max_deleted: MaxDeletedId },
            /// `OK`. Without an id, the group begins after the last entry.
            0x4c "XGROUP CREATE" Stream XGroupCreate { group: &'a [u8], id: OptionalId, create: MkStream, read: EntriesRead },
            /// `OK`.
            0x4d "XGROUP SETID" Stream XGroupSetId { group: &'a [u8], id: OptionalId, read: EntriesRead },
            /// 1, or 0 without the group.
            0x4e "XGROUP DESTROY" Stream XGroupDestroy { group: &'a [u8] },
            /// 1, or 0 if the consumer exists.
            0x4f "XGROUP CREATECONSUMER" Stream XGroupCreateConsumer { group: &'a [u8], consumer: &'a [u8], now: Now },
            /// Number of its pending entries.
            0x50 "XGROUP DELCONSUMER" Stream XGroupDelConsumer { group: &'a [u8], consumer: &'a [u8] },
            /// Number of entries that were pending.
            0x51 "XACK" Stream XAck { group: &'a [u8], ids: Vec<StreamId> },
            /// The key and its entries; see [`Many::ReadGroup`](super::data::Many).
            0x52 "XREADGROUP" Stream XReadGroup {
                group: &'a [u8], consumer: &'a [u8], after: OptionalId, count: Count, no_ack: NoAck, now: Now
            },
            /// The claimed entries.
            0x53 "XCLAIM" Stream XClaim {
                group: &'a [u8], consumer: &'a [u8], min_idle_ms: u64, ids: Vec<StreamId>, delivered: DeliveredAt,
                retries: RetryCount, force: Force, only_ids: JustId, last: LastId, now: Now
            },
            /// The next id to begin with, the claimed entries, and the ids of those that are deleted.
            0x54 "XAUTOCLAIM" Stream XAutoClaim {
                group: &'a [u8], consumer: &'a [u8], min_idle_ms: u64, start: StreamId, count: Count, only_ids: JustId,
                now: Now
            },
        ]
        $($rest)*
    } };
}

fn id_error() -> ArgumentError {
    ArgumentError::new("ERR Invalid stream ID specified as stream command argument")
}

/// `ms-number`, or `ms` with this number, as C reads them.
fn stream_id(text: &[u8], missing: u64) -> Result<StreamId, ArgumentError> {
    let number = |text: &[u8]| -> Option<u64> {
        let text = std::str::from_utf8(text.trim_ascii_start()).ok()?;
        text.parse().ok()
    };
    let (ms, number) = match memchr::memchr(b'-', text) {
        Some(at) => (number(&text[..at]), number(&text[at + 1..])),
        None => (number(text), Some(missing)),
    };
    match (ms, number) {
        (Some(ms), Some(number)) => Ok(StreamId { ms, number }),
        _ => Err(id_error()),
    }
}

fn ids(args: Args<'_>) -> Result<Vec<StreamId>, ArgumentError> {
    args.iter().map(|text| stream_id(text, 0)).collect()
}

/// One end of a range: `-`, `+`, an id, or an id after `(` that is outside.
fn bound(text: &[u8], is_last: bool) -> Result<StreamId, ArgumentError> {
    let missing = if is_last { u64::MAX } else { 0 };
    match text {
        b"-" => Ok(StreamId::default()),
        b"+" => Ok(StreamId::MAX),
        [b'(', rest @ ..] => {
            let id = stream_id(rest, missing)?;
            let (next, error) = match is_last {
                true => (id.previous(), "ERR invalid end ID for the interval"),
                false => (id.next(), "ERR invalid start ID for the interval"),
            };
            next.ok_or(ArgumentError::new(error))
        }
        text => stream_id(text, missing),
    }
}

/// Parses the options of XADD and XTRIM from `args`. Returns the number of arguments that they take.
fn trim_options(args: Args<'_>, is_add: bool) -> Result<(Trim, NoMkStream, usize), ArgumentError> {
    const BOTH: ArgumentError = ArgumentError::new(
        "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
    );
    let (mut trim, mut only_present, mut has_limit, mut at) =
        (Trim::None, NoMkStream(false), false, 0);
    while let Some(word) = args.get(at) {
        if is_add && is(word, "NOMKSTREAM") {
            only_present.0 = true;
            at += 1;
        } else if (is(word, "MAXLEN") || is(word, "MINID")) && at + 1 < args.len() {
            if trim != Trim::None {
                return Err(BOTH);
            }
            let sign = args.at(at + 1);
            let is_approximate = sign == b"~";
            at += if matches!(sign, b"~" | b"=") && at + 2 < args.len() {
                2
            } else {
                1
            };
            trim = threshold(word, args.at(at), is_approximate)?;
            at += 1;
        } else if is(word, "LIMIT") && at + 1 < args.len() {
            if integer(args.at(at + 1))? < 0 {
                return Err(ArgumentError::new("ERR The LIMIT argument must be >= 0."));
            }
            (has_limit, at) = (true, at + 2);
        } else if is_add {
            break;
        } else {
            return Err(SYNTAX);
        }
    }
    let is_approximate = matches!(
        trim,
        Trim::MaxLen {
            is_approximate: true,
            ..
        } | Trim::MinId {
            is_approximate: true,
            ..
        }
    );
    match has_limit && !is_approximate {
        true if trim == Trim::None => Err(SYNTAX),
        true => Err(ArgumentError::new(
            "ERR syntax error, LIMIT cannot be used without the special ~ option",
        )),
        false => Ok((trim, only_present, at)),
    }
}

fn threshold(word: &[u8], text: &[u8], is_approximate: bool) -> Result<Trim, ArgumentError> {
    if is(word, "MINID") {
        let id = stream_id(text, 0)?;
        return Ok(Trim::MinId { id, is_approximate });
    }
    match u64::try_from(integer(text)?) {
        Ok(len) => Ok(Trim::MaxLen {
            len,
            is_approximate,
        }),
        Err(_) => Err(ArgumentError::new("ERR The MAXLEN argument must be >= 0.")),
    }
}

pub(super) fn add(call: Call<'_>) -> Parsed<'_> {
    let options = call.args.skip(2);
    let (trim, only_present, used) = trim_options(options, true)?;
    let fields = options.skip(used + 1);
    let id = match options.get(used) {
        None => return Err(wrong_arity(call.name)),
        Some(b"*") => NewId::Next,
        Some([ms @ .., b'-', b'*']) => NewId::NextOf(number::parse_u64(ms).ok_or_else(id_error)?),
        Some(text) => NewId::Given(stream_id(text, 0)?),
    };
    if fields.is_empty() || !fields.len().is_multiple_of(2) {
        return Err(wrong_arity(call.name));
    }
    if id == NewId::Given(StreamId::default()) {
        return Err(ArgumentError::new(
            "ERR The ID specified in XADD must be greater than 0-0",
        ));
    }
    let (fields, now) = (Strings::from(fields), Now(call.time.at_ms));
    call.one(Action::XAdd {
        only_present,
        trim,
        id,
        fields,
        now,
    })
}

pub(super) fn trim(call: Call<'_>) -> Parsed<'_> {
    let (trim, ..) = trim_options(call.args.skip(2), false)?;
    match trim {
        Trim::None => Err(SYNTAX),
        trim => call.one(Action::XTrim { trim }),
    }
}

pub(super) fn len(call: Call<'_>) -> Parsed<'_> {
    collection::count(call, ValueType::Stream)
}

fn range_of(call: Call<'_>, is_reversed: bool) -> Parsed<'_> {
    let (first, last) = if is_reversed { (3, 2) } else { (2, 3) };
    let first = bound(call.args.at(first), false)?;
    let last = bound(call.args.at(last), true)?;
    let (mut count, mut options) = (usize::MAX, call.args.skip(4).iter());
    while let Some(word) = options.next() {
        let number = options.next().filter(|_| is(word, "COUNT")).ok_or(SYNTAX)?;
        count = usize::try_from(integer(number)?).unwrap_or(0);
    }
    call.one(Action::XRange {
        first,
        last,
        count,
        is_reversed,
    })
}

pub(super) fn range(call: Call<'_>) -> Parsed<'_> {
    range_of(call, false)
}

pub(super) fn reverse_range(call: Call<'_>) -> Parsed<'_> {
    range_of(call, true)
}

pub(super) fn del(call: Call<'_>) -> Parsed<'_> {
    let ids = ids(call.args.skip(2));
    let ids = ids.map_err(|error| error.or_without_key(WithoutKey::Int(0)))?;
    call.one(Action::XDel { ids })
}

pub(super) fn set_id(call: Call<'_>) -> Parsed<'_> {
    let id = stream_id(call.args.at(2), 0)?;
    let (mut added, mut max_deleted) = (EntriesAdded(None), MaxDeletedId(None));
    let mut options = call.args.skip(3).iter();
    while let Some(word) = options.next() {
        let value = options.next().ok_or(SYNTAX)?;
        if is(word, "ENTRIESADDED") {
            let number = u64::try_from(integer(value)?);
            let error = ArgumentError::new("ERR entries_added must be positive");
            added.0 = Some(number.map_err(|_| error)?);
        } else if is(word, "MAXDELETEDID") {
            max_deleted.0 = Some(stream_id(value, 0)?);
            if max_deleted.0 > Some(id) {
                return Err(ArgumentError::new(
                    "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
                ));
            }
        } else {
            return Err(SYNTAX);
        }
    }
    call.one(Action::XSetId {
        id,
        added,
        max_deleted,
    })
}

pub(super) fn ack(call: Call<'_>) -> Parsed<'_> {
    let (group, ids) = (call.args.at(2), ids(call.args.skip(3)));
    let ids = ids.map_err(|error| error.or_without_key(WithoutKey::Int(0)))?;
    call.one(Action::XAck { group, ids })
}

pub(super) fn pending(call: Call<'_>) -> Parsed<'_> {
    let (args, group) = (call.args, call.args.at(2));
    if args.len() == 3 {
        let detail = None;
        return call.one(Action::XPending { group, detail });
    }
    let has_idle = is(args.at(3), "IDLE");
    let (min_idle_ms, rest) = match (has_idle, args.get(4)) {
        (true, Some(ms)) => (u64::try_from(integer(ms)?).unwrap_or(0), args.skip(5)),
        (true, None) => return Err(SYNTAX),
        (false, _) => (0, args.skip(3)),
    };
    if rest.len() < 3 || rest.len() > 4 {
        return Err(SYNTAX);
    }
    let count = usize::try_from(integer(rest.at(2))?).unwrap_or(0);
    let detail = Some(PendingDetail {
        first: bound(rest.at(0), false)?,
        last: bound(rest.at(1), true)?,
        count,
        consumer: rest.get(3),
        min_idle_ms,
    });
    call.one(Action::XPending { group, detail })
}

pub(super) fn claim(call: Call<'_>) -> Parsed<'_> {
    const NO_IDLE: ArgumentError =
        ArgumentError::new("ERR Invalid min-idle-time argument for XCLAIM");
    let (args, now) = (call.args, call.time.at_ms);
    let min_idle_ms = number::parse_i64(args.at(4)).ok_or(NO_IDLE)?;
    let given = args
        .skip(5)
        .iter()
        .take_while(|text| stream_id(text, 0).is_ok())
        .count();
    let (mut delivered, mut retries, mut last) = (now, RetryCount(None), LastId(None));
    let (mut force, mut only_ids) = (Force(false), JustId(false));
    let mut options = args.skip(5 + given).iter();
    while let Some(word) = options.next() {
        // An option without its value counts as unknown, as in Redis.
        let unknown = || [b"ERR Unrecognized XCLAIM option '", word, b"'"].concat();
        let mut value = || options.next().ok_or_else(|| ArgumentError::from(unknown()));
        match () {
            () if is(word, "FORCE") => force.0 = true,
            () if is(word, "JUSTID") => only_ids.0 = true,
            () if is(word, "IDLE") => {
                let error = ArgumentError::new("ERR Invalid IDLE option argument for XCLAIM");
                let idle = number::parse_i64(value()?).ok_or(error)?;
                delivered = now.saturating_sub(u64::try_from(idle).unwrap_or(0));
            }
            () if is(word, "TIME") => {
                let error = ArgumentError::new("ERR Invalid TIME option argument for XCLAIM");
                let time = number::parse_i64(value()?).ok_or(error)?;
                delivered = u64::try_from(time).unwrap_or(0).min(now);
            }
            () if is(word, "RETRYCOUNT") => {
                let error = ArgumentError::new("ERR Invalid RETRYCOUNT option argument for XCLAIM");
                let count = number::parse_i64(value()?).and_then(|count| u64::try_from(count).ok());
                retries.0 = Some(count.ok_or(error)?);
            }
            () if is(word, "LASTID") => last.0 = Some(stream_id(value()?, 0)?),
            () => return Err(unknown().into()),
        }
    }
    call.one(Action::XClaim {
        group: args.at(2),
        consumer: args.at(3),
        min_idle_ms: u64::try_from(min_idle_ms).unwrap_or(0),
        ids: ids(args.skip(5).take(given))?,
        delivered: DeliveredAt(delivered),
        retries,
        force,
        only_ids,
        last,
        now: Now(now),
    })
}

pub(super) fn auto_claim(call: Call<'_>) -> Parsed<'_> {
    const NO_IDLE: ArgumentError =
        ArgumentError::new("ERR Invalid min-idle-time argument for XAUTOCLAIM");
    let args = call.args;
    let min_idle_ms = number::parse_i64(args.at(4)).ok_or(NO_IDLE)?;
    let start = bound(args.at(5), false)?;
    let (mut count, mut only_ids) = (Count(None), JustId(false));
    let mut options = args.skip(6).iter();
    while let Some(word) = options.next() {
        if is(word, "JUSTID") {
            only_ids.0 = true;
        } else if is(word, "COUNT") {
            let number = number::parse_u64(options.next().ok_or(SYNTAX)?);
            let error = ArgumentError::new("ERR COUNT must be > 0");
            count.0 = Some(number.filter(|&number| number > 0).ok_or(error)?);
        } else {
            return Err(SYNTAX);
        }
    }
    call.one(Action::XAutoClaim {
        group: args.at(2),
        consumer: args.at(3),
        min_idle_ms: u64::try_from(min_idle_ms).unwrap_or(0),
        start,
        count,
        only_ids,
        now: Now(call.time.at_ms),
    })
}

/// The id at which a group begins: `$` is that of the last entry.
fn group_id(text: &[u8], create: MkStream) -> Result<OptionalId, ArgumentError> {
    if text == b"$" {
        return Ok(OptionalId(None));
    }
    let id = stream_id(text, 0).map(|id| OptionalId(Some(id)));
    id.map_err(|error| match create.0 {
        true => error,
        false => error.or_without_key(WithoutKey::Error(GROUP_NEEDS_KEY)),
    })
}

/// Redis's error for options that a subcommand of XGROUP does not have.
fn unknown_options(name: &str) -> ArgumentError {
    format!("ERR unknown subcommand or wrong number of arguments for '{name}'. Try XGROUP HELP.")
        .into_bytes()
        .into()
}

fn group_options(name: &str, args: Args<'_>) -> Result<(MkStream, EntriesRead), ArgumentError> {
    let (mut create, mut read) = (MkStream(false), EntriesRead(None));
    let mut options = args.iter();
    while let Some(word) = options.next() {
        if is(word, "MKSTREAM") {
            create.0 = true;
        } else if is(word, "ENTRIESREAD") {
            let number = integer(options.next().ok_or_else(|| unknown_options(name))?)?;
            if number < -1 {
                return Err(ArgumentError::new(
                    "ERR value for ENTRIESREAD must be positive or -1",
                ));
            }
            read.0 = u64::try_from(number).ok();
        } else {
            return Err(unknown_options(name));
        }
    }
    Ok((create, read))
}

pub(super) fn create_group(call: Call<'_>) -> Parsed<'_> {
    let (create, read) = group_options("CREATE", call.args.skip(5))?;
    let (group, id) = (call.args.at(3), group_id(call.args.at(4), create)?);
    call.one(Action::XGroupCreate {
        group,
        id,
        create,
        read,
    })
}

pub(super) fn set_group_id(call: Call<'_>) -> Parsed<'_> {
    let (create, read) = group_options("SETID", call.args.skip(5))?;
    let (group, id) = (call.args.at(3), group_id(call.args.at(4), create)?);
    match create.0 {
        true => Err(unknown_options("SETID")),
        false => call.one(Action::XGroupSetId { group, id, read }),
    }
}

pub(super) fn destroy_group(call: Call<'_>) -> Parsed<'_> {
    let group = call.args.at(3);
    call.one(Action::XGroupDestroy { group })
}

pub(super) fn create_consumer(call: Call<'_>) -> Parsed<'_> {
    let (group, consumer) = (call.args.at(3), call.args.at(4));
    let now = Now(call.time.at_ms);
    call.one(Action::XGroupCreateConsumer {
        group,
        consumer,
        now,
    })
}

pub(super) fn delete_consumer(call: Call<'_>) -> Parsed<'_> {
    let (group, consumer) = (call.args.at(3), call.args.at(4));
    call.one(Action::XGroupDelConsumer { group, consumer })
}

pub(super) fn info(call: Call<'_>) -> Parsed<'_> {
    let args = call.args;
    let full = match (args.get(3), args.get(4), args.get(5)) {
        (None, ..) => None,
        (Some(word), None, _) if is(word, "FULL") => Some(10),
        (Some(word), Some(count), Some(number)) if is(word, "FULL") && is(count, "COUNT") => {
            Some(usize::try_from(integer(number)?).unwrap_or(10))
        }
        _ => return Err(SYNTAX),
    };
    call.one(Action::XInfoStream { full })
}

pub(super) fn info_groups(call: Call<'_>) -> Parsed<'_> {
    call.one(Action::XInfoGroups)
}

pub(super) fn info_consumers(call: Call<'_>) -> Parsed<'_> {
    let group = call.args.at(3);
    call.one(Action::XInfoConsumers { group })
}

/// What XREAD and XREADGROUP have in common.
struct ReadOptions<'a> {
    group: Option<[&'a [u8]; 2]>,
    count: Option<usize>,
    timeout_ms: Option<u64>,
    no_ack: bool,
    keys: Args<'a>,
    ids: Args<'a>,
}

fn read_options(call: Call<'_>, is_group: bool) -> Result<ReadOptions<'_>, ArgumentError> {
    const UNSUPPORTED: ArgumentError = ArgumentError::new(
        "ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.",
    );
    const UNBALANCED: ArgumentError = ArgumentError::new(
        "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.",
    );
    let (args, mut at) = (call.args, 1);
    let mut options = ReadOptions {
        group: None,
        count: None,
        timeout_ms: None,
        no_ack: false,
        keys: args.take(0),
        ids: args.take(0),
    };
    while let Some(word) = args.get(at) {
        let left = args.len() - at - 1;
        if is(word, "BLOCK") && left > 0 {
            let error = ArgumentError::new("ERR timeout is not an integer or out of range");
            let ms = number::parse_i64(args.at(at + 1)).ok_or(error)?;
            let error = ArgumentError::new("ERR timeout is negative");
            options.timeout_ms = Some(u64::try_from(ms).map_err(|_| error)?);
            at += 2;
        } else if is(word, "COUNT") && left > 0 {
            let count = usize::try_from(integer(args.at(at + 1))?).unwrap_or(0);
            options.count = Some(count).filter(|&count| count > 0);
            at += 2;
        } else if is(word, "STREAMS") && left > 0 {
            let rest = args.skip(at + 1);
            if !rest.len().is_multiple_of(2) {
                return Err(UNBALANCED);
            }
            options.keys = rest.take(rest.len() / 2);
            options.ids = rest.skip(rest.len() / 2);
            break;
        } else if is(word, "GROUP") && left > 1 {
            if !is_group {
                return Err(UNSUPPORTED);
            }
            options.group = Some([args.at(at + 1), args.at(at + 2)]);
            at += 3;
        } else if is(word, "NOACK") && is_group {
            options.no_ack = true;
            at += 1;
        } else {
            return Err(SYNTAX);
        }
    }
    match options.keys.is_empty() {
        true => Err(SYNTAX),
        false => Ok(options),
    }
}

pub(super) fn read(call: Call<'_>) -> Parsed<'_> {
    const ONLY_GROUP: ArgumentError = ArgumentError::new(
        "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
    );
    let options = read_options(call, false)?;
    let after = options.ids.iter().map(|text| match text {
        b"$" => Ok(None),
        b">" => Err(ONLY_GROUP),
        text => stream_id(text, 0).map(Some),
    });
    Ok(Command::Many(Many::ReadStreams {
        keys: options.keys,
        after: after.collect::<Result<_, _>>()?,
        count: options.count.unwrap_or(usize::MAX),
        timeout_ms: options.timeout_ms,
    }))
}

pub(super) fn read_group(call: Call<'_>) -> Parsed<'_> {
    const NO_GROUP: ArgumentError = ArgumentError::new("ERR Missing GROUP option for XREADGROUP");
    const NO_LAST: ArgumentError = ArgumentError::new(
        "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
         specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.",
    );
    let options = read_options(call, true)?;
    let [group, consumer] = options.group.ok_or(NO_GROUP)?;
    let after = options.ids.iter().map(|text| match text {
        b">" => Ok(None),
        b"$" => Err(NO_LAST),
        text => stream_id(text, 0).map(Some),
    });
    Ok(Command::Many(Many::ReadGroup(Box::new(GroupRead {
        group,
        consumer,
        keys: options.keys,
        after: after.collect::<Result<_, _>>()?,
        count: options.count,
        no_ack: options.no_ack,
        timeout_ms: options.timeout_ms,
        now_ms: call.time.at_ms,
    }))))
}
