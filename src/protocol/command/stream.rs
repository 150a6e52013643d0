//! Streams: commands, operations and parsers. Those of XREAD and of consumer groups are in `stream_groups`.

use super::collection;
use super::data::{ArgumentError, Call, Parsed, WithoutKey};
use super::op::{Action, ValueType};
use super::parse::{SYNTAX, integer, is, wrong_arity};
use super::stream_id::{
    EntriesAdded, IdmpDuration, IdmpMaxSize, MaxDeletedId, NewId, NoMkStream, Now, StreamId, Trim,
};
use super::stream_options::{CountedIds, References, StreamOptions};
use super::strings::Strings;
use crate::wire::number;
use crate::wire::request::Args;

macro_rules! stream_commands {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        Xadd(stream::add) "xadd" -5 [WRITE DENYOOM FAST] ONE Stream "5.0.0"
            {Write Leader Movable [RW UPDATE] [Varying]}
            "O(log(N)+M) for N entries, M of them trimmed; with DELREF or ACKED, O(M*G*log(N)) for G groups"
            "key [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [IDMPAUTO producer|IDMP producer message] \
             [MAXLEN|MINID [=|~] threshold [LIMIT count]] *|id field value [field value ...]"
            "Adds an entry to a stream; returns its id.",
        Xlen(stream::len) "xlen" 2 [READONLY FAST] ONE Stream "5.0.0"
            {Read Leader Movable [RO] []} "O(1)"
            "key"
            "Returns the number of entries.",
        Xrange(stream::range) "xrange" -4 [READONLY] ONE Stream "5.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)+M) for M returned entries of N"
            "key start end [COUNT count]"
            "Returns the entries in a range of ids.",
        Xrevrange(stream::reverse_range) "xrevrange" -4 [READONLY] ONE Stream "5.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)+M) for M returned entries of N"
            "key end start [COUNT count]"
            "Returns the entries in a range of ids, from the latest.",
        Xdel(stream::del) "xdel" -3 [WRITE FAST] ONE Stream "5.0.0"
            {Write Leader Movable [RW DELETE] []} "O(M*log(N)) for M given ids and a stream of N entries"
            "key id [id ...]"
            "Deletes entries; returns how many existed.",
        Xdelex(stream::del_ex) "xdelex" -5 [WRITE FAST] ONE Stream "8.2.0"
            {Write Leader Movable [RW DELETE] []} "O(M*G*log(N)) for M given ids, G groups and N entries"
            "key [KEEPREF|DELREF|ACKED] IDS numids id [id ...]"
            "Deletes entries; returns 1 for each deleted one, -1 for an absent one, 2 for one that a group needs.",
        Xtrim(stream::trim) "xtrim" -4 [WRITE] ONE Stream "5.0.0"
            {Write Leader Movable [RW DELETE] [Varying]}
            "O(log(N)+M) for N entries, M of them trimmed; with DELREF or ACKED, O(M*G*log(N)) for G groups"
            "key MAXLEN|MINID [=|~] threshold [LIMIT count] [KEEPREF|DELREF|ACKED]"
            "Deletes the oldest entries; returns their number.",
        Xsetid(stream::set_id) "xsetid" -3 [WRITE DENYOOM FAST] ONE Stream "5.0.0"
            {Write Leader Movable [RW UPDATE] []} "O(log(N)) where N is the size of the stream"
            "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]"
            "Sets the last id of a stream.",
        Xcfgset(stream::configure) "xcfgset" -2 [WRITE FAST] ONE Stream "8.6.0"
            {Write Leader Movable [RW UPDATE] []} "O(log(N)+M) for a stream of size N that forgets M messages"
            "key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]"
            "Sets for how long and how many messages of each idempotent producer are kept.",
        Xidmprecord(stream::record_message) "xidmprecord" 5 [WRITE DENYOOM FAST] ONE Stream "8.6.2"
            {Write Leader Movable [RW UPDATE] []} "O(log(N)) where N is the size of the stream"
            "key producer message id"
            "Records that a message of an idempotent producer has added an existing entry.",
        Xread(stream_groups::read) "xread" -4 [READONLY BLOCKING] STREAMS Stream "5.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)+M) for each stream, with M returned entries of N"
            "[COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]"
            "Returns the entries after an id of each stream; may wait for some.",
        Xreadgroup(stream_groups::read_group) "xreadgroup" -7 [WRITE BLOCKING] STREAMS Stream "5.0.0"
            {Write Leader Movable [RO ACCESS] []} "O(M*log(N)) for each stream, with M returned entries of N"
            "GROUP group consumer [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] [NOACK] STREAMS key [key ...] id [id ...]"
            "Returns entries that no other consumer of the group has received; may wait for some.",
        Xack(stream_groups::ack) "xack" -4 [WRITE FAST] ONE Stream "5.0.0"
            {Write Leader Movable [RW UPDATE] []} "O(M*log(N)) for M given ids and N pending entries"
            "key group id [id ...]"
            "Marks entries as processed by a group; returns how many were pending.",
        Xackdel(stream::ack_del) "xackdel" -6 [WRITE FAST] ONE Stream "8.2.0"
            {Write Leader Movable [RW UPDATE DELETE] []} "O(M*G*log(N)) for M given ids, G groups and N entries"
            "key group [KEEPREF|DELREF|ACKED] IDS numids id [id ...]"
            "Acknowledges pending entries and deletes them; returns the same as XDELEX.",
        Xnack(stream_groups::release) "xnack" -7 [WRITE FAST] ONE Stream "8.8.0"
            {Write Leader Movable [RW UPDATE] []} "O(M*log(N)) for M given ids and N pending entries"
            "key group SILENT|FAIL|FATAL IDS numids id [id ...] [RETRYCOUNT count] [FORCE]"
            "Releases pending entries, so that other consumers can claim them at once; returns their number.",
        Xpending(stream_groups::pending) "xpending" -3 [READONLY] ONE Stream "5.0.0"
            {Read Leader Movable [RO ACCESS] [Varying]} "O(M*log(N)) for N pending entries and M visited entries or consumers"
            "key group [[IDLE min-idle-time] start end count [consumer]]"
            "Returns the entries that a group has received and not acknowledged.",
        Xclaim(stream_groups::claim) "xclaim" -6 [WRITE FAST] ONE Stream "5.0.0"
            {Write Leader Movable [RW UPDATE] [Varying]} "O(M*log(N)) for M given ids and N pending entries"
            "key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID lastid]"
            "Gives pending entries to another consumer, and returns them.",
        Xautoclaim(stream_groups::auto_claim) "xautoclaim" -6 [WRITE FAST] ONE Stream "6.2.0"
            {Write Leader Movable [RW DELETE] [Varying]} "O(COUNT*log(N)) where N is the size of the stream"
            "key group consumer min-idle-time start [COUNT count] [JUSTID]"
            "Gives entries that have been pending for long to another consumer, and returns them.",
        XgroupCreate(stream_groups::create_group) "xgroup|create" -5 [WRITE DENYOOM] SECOND Stream "5.0.0"
            {Write Leader Movable [RW INSERT] []} "O(log(N)) where N is the size of the stream"
            "key group id|$ [MKSTREAM] [ENTRIESREAD entries-read]"
            "Creates a consumer group.",
        XgroupSetid(stream_groups::set_group_id) "xgroup|setid" -5 [WRITE] SECOND Stream "5.0.0"
            {Write Leader Movable [RW UPDATE] []} "O(log(N)) where N is the size of the stream"
            "key group id|$ [ENTRIESREAD entries-read]"
            "Sets the last id that a group has received.",
        XgroupDestroy(stream_groups::destroy_group) "xgroup|destroy" 4 [WRITE] SECOND Stream "5.0.0"
            {Write Leader Movable [RW DELETE] []} "O(N) where N is the number of its consumers and pending entries"
            "key group"
            "Deletes a group; returns 1 or 0.",
        XgroupCreateconsumer(stream_groups::create_consumer) "xgroup|createconsumer" 5 [WRITE DENYOOM] SECOND Stream "6.2.0"
            {Write Leader Movable [RW INSERT] []} "O(log(N)) where N is the size of the stream"
            "key group consumer"
            "Creates a consumer; returns 1 or 0.",
        XgroupDelconsumer(stream_groups::delete_consumer) "xgroup|delconsumer" 5 [WRITE] SECOND Stream "5.0.0"
            {Write Leader Movable [RW DELETE] []} "O(M*log(N)) for N pending entries, M of them of the consumer"
            "key group consumer"
            "Deletes a consumer; returns how many entries it had pending.",
        XinfoStream(stream::info) "xinfo|stream" -3 [READONLY] SECOND Stream "5.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(M*log(N)) for M groups or, with FULL, returned items, in a stream of size N"
            "key [FULL [COUNT count]]"
            "Describes a stream.",
        XinfoGroups(stream::info_groups) "xinfo|groups" 3 [READONLY] SECOND Stream "5.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(M*log(N)) for M groups in a stream of size N"
            "key"
            "Lists the groups of a stream.",
        XinfoConsumers(stream::info_consumers) "xinfo|consumers" 4 [READONLY] SECOND Stream "5.0.0"
            {Read Leader Movable [RO ACCESS] [Varying]} "O(M*log(N)) for M consumers in a stream of size N"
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
            /// That of `action`, one of the operations above, which has the effects of Redis 8 and further options.
            0x5d "" Stream XRevised { options: StreamOptions<'a>, action: Box<Action<'a>> },
            /// For each id: 1 if its entry is deleted, -1 if there is none, 2 if a group needs it.
            0x5e "XDELEX" Stream XDelEx { references: References, ids: CountedIds },
            /// The same; -1 for an id that is not pending.
            0x5f "XACKDEL" Stream XAckDel { group: &'a [u8], references: References, ids: CountedIds },
            /// Number of released entries.
            0x60 "XNACK" Stream XNack {
                group: &'a [u8], mode: Release, ids: CountedIds, retries: RetryCount, force: Force, now: Now
            },
            /// `OK`.
            0x61 "XCFGSET" Stream XCfgSet { duration: IdmpDuration, messages: IdmpMaxSize },
            /// `OK`.
            0x62 "XIDMPRECORD" Stream XIdmpRecord { producer: &'a [u8], message: &'a [u8], id: StreamId },
        ]
        $($rest)*
    } };
}

const NO_KEY: WithoutKey = WithoutKey::Error("ERR no such key");

/// Redis's error for options that a subcommand of XGROUP or XINFO does not have.
pub(super) fn unknown_options(call: Call<'_>) -> ArgumentError {
    let [container, name] = [0, 1].map(|at| String::from_utf8_lossy(call.args.at(at)));
    let container = container.to_ascii_uppercase();
    format!(
        "ERR unknown subcommand or wrong number of arguments for '{name}'. Try {container} HELP."
    )
    .into_bytes()
    .into()
}

fn id_error() -> ArgumentError {
    ArgumentError::new("ERR Invalid stream ID specified as stream command argument")
}

/// `ms-number`, or `ms` with this number, as C reads them.
pub(super) fn stream_id(text: &[u8], missing: u64) -> Result<StreamId, ArgumentError> {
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

pub(super) fn ids(args: Args<'_>) -> Result<Vec<StreamId>, ArgumentError> {
    args.iter().map(|text| stream_id(text, 0)).collect()
}

/// One end of a range: `-`, `+`, an id, or an id after `(` that is outside.
pub(super) fn bound(text: &[u8], is_last: bool) -> Result<StreamId, ArgumentError> {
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

/// The options of XADD and XTRIM.
struct TrimOptions<'a> {
    trim: Trim,
    only_present: NoMkStream,
    more: StreamOptions<'a>,
    /// The arguments after the options.
    rest: Args<'a>,
}

fn syntax(reason: &str) -> ArgumentError {
    format!("ERR syntax error, {reason}").into_bytes().into()
}

/// Parses the options from the third argument on, up to the id of XADD.
fn trim_options(call: Call<'_>, is_add: bool) -> Result<TrimOptions<'_>, ArgumentError> {
    let (mut trim, mut only_present, mut references) = (Trim::None, NoMkStream(false), None);
    let (mut more, mut rest) = (StreamOptions::default(), call.args.skip(2));
    while let Some(word) = rest.get(0) {
        let has = |name, operands| is(word, name) && rest.len() > operands;
        let operands = if has("MAXLEN", 1) || has("MINID", 1) {
            if trim != Trim::None {
                return Err(syntax(
                    "MAXLEN and MINID options at the same time are not compatible",
                ));
            }
            let has_sign = matches!(rest.at(1), b"~" | b"=") && rest.len() > 2;
            let at = 1 + usize::from(has_sign);
            trim = threshold(word, rest.at(at), has_sign && rest.at(1) == b"~")?;
            at
        } else if has("LIMIT", 1) {
            let negative = ArgumentError::new("ERR The LIMIT argument must be >= 0.");
            more.limit.0 = Some(u64::try_from(integer(rest.at(1))?).map_err(|_| negative)?);
            1
        } else if let (Some(named), None) = (References::named(word), references) {
            references = Some(named);
            0
        } else if !is_add {
            return Err(SYNTAX);
        } else if has("NOMKSTREAM", 0) {
            only_present.0 = true;
            0
        } else if has("IDMP", 2) || has("IDMPAUTO", 1) {
            if more.producer.is_some() {
                return Err(syntax("IDMP/IDMPAUTO specified multiple times"));
            }
            more.producer = Some(producer(rest)?);
            1 + usize::from(is(word, "IDMP"))
        } else {
            break;
        };
        rest = rest.skip(1 + operands);
    }
    more.references = references.unwrap_or(References::Keep);
    Ok(TrimOptions {
        trim,
        only_present,
        more,
        rest,
    })
}

impl TrimOptions<'_> {
    /// Checks LIMIT against the other options.
    fn check_limit(&self, is_add: bool) -> Result<(), ArgumentError> {
        Err(syntax(match (self.trim, self.more.limit.0) {
            (Trim::None, Some(1..)) => {
                "LIMIT cannot be used without specifying a trimming strategy"
            }
            (Trim::None, _) if !is_add => "XTRIM must be called with a trimming strategy",
            (trim, Some(_)) if !trim.is_approximate() => {
                "LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok(()),
        }))
    }
}

/// `IDMP producer message` or `IDMPAUTO producer`.
fn producer(args: Args<'_>) -> Result<(&[u8], &[u8]), ArgumentError> {
    let message = is(args.at(0), "IDMP").then(|| args.at(2));
    match (args.at(1), message) {
        (b"", None) => Err(syntax("IDMPAUTO requires a non-empty producer ID")),
        (b"", Some(_)) => Err(syntax("IDMP requires a non-empty producer ID")),
        (_, Some(b"")) => Err(syntax("IDMP requires a non-empty idempotent ID")),
        (producer, message) => Ok((producer, message.unwrap_or_default())),
    }
}

/// An operation that trims. Exact trimming without further options needs no revision.
fn trimming<'a>(call: Call<'a>, options: &TrimOptions<'a>, action: Action<'a>) -> Parsed<'a> {
    match options.trim.is_approximate() || options.more.are_new() {
        true => call.one(action.revised(options.more)),
        false => call.one(action),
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
    let options = trim_options(call, true)?;
    let fields = options.rest.skip(1);
    let id = match options.rest.get(0) {
        None | Some(b"*") => NewId::Next,
        Some([ms @ .., b'-', b'*']) => NewId::NextOf(number::parse_u64(ms).ok_or_else(id_error)?),
        Some(text) => NewId::Given(stream_id(text, 0)?),
    };
    if options.more.producer.is_some() && id != NewId::Next {
        return Err(syntax(
            "IDMP/IDMPAUTO can be used only with auto-generated IDs",
        ));
    }
    options.check_limit(true)?;
    if fields.is_empty() || !fields.len().is_multiple_of(2) {
        return Err(wrong_arity(call.name));
    }
    if id == NewId::Given(StreamId::default()) {
        return Err(ArgumentError::new(
            "ERR The ID specified in XADD must be greater than 0-0",
        ));
    }
    let action = Action::XAdd {
        only_present: options.only_present,
        trim: options.trim,
        id,
        fields: Strings::from(fields),
        now: Now(call.time.at_ms),
    };
    trimming(call, &options, action)
}

pub(super) fn trim(call: Call<'_>) -> Parsed<'_> {
    let options = trim_options(call, false)?;
    options.check_limit(false)?;
    trimming(call, &options, Action::XTrim { trim: options.trim })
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

/// The arguments of XDELEX and XACKDEL after the key and the group.
fn deletion(mut rest: Args<'_>) -> Result<(References, CountedIds), ArgumentError> {
    const NO_NUMBER: ArgumentError =
        ArgumentError::new("ERR Number of IDs must be a positive integer");
    const TOO_FEW: ArgumentError =
        ArgumentError::new("ERR The `numids` parameter must match the number of arguments");
    let (mut references, mut given) = (None, None);
    while let Some(word) = rest.get(0) {
        if let (Some(named), None) = (References::named(word), references) {
            (references, rest) = (Some(named), rest.skip(1));
        } else if is(word, "IDS") && rest.len() > 1 {
            let ids = counted(rest.skip(1), [NO_NUMBER, TOO_FEW])?;
            (given, rest) = (Some(ids), rest.skip(2 + ids.len()));
        } else {
            return Err(SYNTAX);
        }
    }
    let given = given.ok_or(ArgumentError::new("ERR IDS option is required"))?;
    Ok((
        references.unwrap_or(References::Keep),
        CountedIds(ids(given)?),
    ))
}

/// The arguments that follow their number, which is the first one.
pub(super) fn counted(
    args: Args<'_>,
    [no_number, too_few]: [ArgumentError; 2],
) -> Result<Args<'_>, ArgumentError> {
    let count = number::parse_i64(args.at(0)).and_then(|count| usize::try_from(count).ok());
    match count {
        None | Some(0) => Err(no_number),
        Some(count) if count >= args.len() => Err(too_few),
        Some(count) => Ok(args.skip(1).take(count)),
    }
}

pub(super) fn del_ex(call: Call<'_>) -> Parsed<'_> {
    let (references, ids) = deletion(call.args.skip(2))?;
    call.one(Action::XDelEx { references, ids })
}

pub(super) fn ack_del(call: Call<'_>) -> Parsed<'_> {
    let (group, (references, ids)) = (call.args.at(2), deletion(call.args.skip(3))?);
    call.one(Action::XAckDel {
        group,
        references,
        ids,
    })
}

pub(super) fn configure(call: Call<'_>) -> Parsed<'_> {
    const SETTINGS: [(&str, u64, &str); 2] = [
        ("IDMP-DURATION", 86_400, "seconds"),
        ("IDMP-MAXSIZE", 10_000, "entries"),
    ];
    let or_no_key = |error: ArgumentError| error.or_without_key(NO_KEY);
    let (mut values, mut options) = ([None; 2], call.args.skip(2).iter());
    while let Some(word) = options.next() {
        let nth = SETTINGS.iter().position(|(name, ..)| is(word, name));
        let (nth, text) = nth.zip(options.next()).ok_or(or_no_key(SYNTAX))?;
        let (name, most, unit) = SETTINGS[nth];
        let error = |reason: &str| or_no_key(format!("ERR {name} {reason}").into_bytes().into());
        if values[nth].is_some() {
            return Err(error("specified multiple times"));
        }
        let value = u64::try_from(integer(text).map_err(or_no_key)?).ok();
        values[nth] = value.filter(|value| (1..=most).contains(value));
        values[nth].ok_or_else(|| error(&format!("must be between 1 and {most} {unit}")))?;
    }
    if values == [None; 2] {
        let error = ArgumentError::new("ERR At least one parameter must be specified");
        return Err(or_no_key(error));
    }
    let (duration, messages) = (IdmpDuration(values[0]), IdmpMaxSize(values[1]));
    call.one(Action::XCfgSet { duration, messages })
}

pub(super) fn record_message(call: Call<'_>) -> Parsed<'_> {
    let (producer, message) = (call.args.at(2), call.args.at(3));
    let error = match stream_id(call.args.at(4), 0) {
        Err(error) => error,
        _ if producer.is_empty() => ArgumentError::new("ERR producer ID must be non-empty"),
        _ if message.is_empty() => ArgumentError::new("ERR idempotent ID must be non-empty"),
        Ok(id) => {
            return call.one(Action::XIdmpRecord {
                producer,
                message,
                id,
            });
        }
    };
    Err(error.or_without_key(NO_KEY))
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
    // 0-0 is the same as no id.
    max_deleted.0.take_if(|id| *id == StreamId::default());
    revised(
        call,
        Action::XSetId {
            id,
            added,
            max_deleted,
        },
    )
}

/// The command that does `action` with the effects of Redis 8.
pub(super) fn revised<'a>(call: Call<'a>, action: Action<'a>) -> Parsed<'a> {
    call.one(action.revised(StreamOptions::default()))
}

pub(super) fn info(call: Call<'_>) -> Parsed<'_> {
    let args = call.args;
    let full = match (args.get(3), args.get(4), args.get(5)) {
        (None, ..) => None,
        (Some(word), None, _) if is(word, "FULL") => Some(10),
        (Some(word), Some(count), Some(number))
            if is(word, "FULL") && is(count, "COUNT") && args.len() == 6 =>
        {
            Some(usize::try_from(integer(number)?).unwrap_or(10))
        }
        _ => return Err(unknown_options(call).or_without_key(NO_KEY)),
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
