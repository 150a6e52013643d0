//! Parsers of XREAD and of the commands on consumer groups.

use super::data::{ArgumentError, Call, Command, Many, Parsed, WithoutKey};
use super::op::Action;
use super::parse::{SYNTAX, as_c_string, integer, is};
use super::stream::{bound, counted, ids, revised, stream_id, unknown_options};
use super::stream_id::{
    Count, DeliveredAt, EntriesRead, Force, GROUP_NEEDS_KEY, GroupRead, JustId, LastId, MkStream,
    Now, OptionalId, PendingDetail, ReadFrom, RetryCount,
};
use super::stream_options::{CountedIds, Release};
use crate::wire::number;
use crate::wire::request::Args;

/// The largest COUNT of XAUTOCLAIM in Redis.
const CLAIMED_MAX: u64 = i64::MAX as u64 / 16;

pub(super) fn ack(call: Call<'_>) -> Parsed<'_> {
    let (group, ids) = (call.args.at(2), ids(call.args.skip(3)));
    let ids = ids.map_err(|error| error.or_without_key(WithoutKey::Int(0)))?;
    call.one(Action::XAck { group, ids })
}

pub(super) fn release(call: Call<'_>) -> Parsed<'_> {
    const NO_MODE: ArgumentError = ArgumentError::new("ERR mode must be SILENT, FAIL, or FATAL");
    const NO_NUMBER: ArgumentError = ArgumentError::new("ERR numids must be a positive integer");
    const TOO_FEW: ArgumentError = ArgumentError::new("ERR number of IDs doesn't match numids");
    const NEGATIVE: ArgumentError =
        ArgumentError::new("ERR Invalid RETRYCOUNT value, must be >= 0");
    let mode = Release::named(call.args.at(3)).ok_or(NO_MODE)?;
    let (mut given, mut retries, mut force) = (None, RetryCount(None), Force(false));
    let mut rest = call.args.skip(4);
    while let Some(word) = rest.get(0) {
        rest = rest.skip(1);
        if is(word, "IDS") && !rest.is_empty() {
            let ids = counted(rest, [NO_NUMBER, TOO_FEW])?;
            (given, rest) = (Some(ids), rest.skip(1 + ids.len()));
        } else if is(word, "RETRYCOUNT") && !rest.is_empty() {
            retries.0 = Some(u64::try_from(integer(rest.at(0))?).map_err(|_| NEGATIVE)?);
            rest = rest.skip(1);
        } else if is(word, "FORCE") {
            force.0 = true;
        } else {
            let text = [b"ERR Unrecognized XNACK option '", as_c_string(word), b"'"];
            return Err(text.concat().into());
        }
    }
    let given = given.ok_or(ArgumentError::new("ERR syntax error, expected IDS keyword"))?;
    call.one(Action::XNack {
        group: call.args.at(2),
        mode,
        ids: CountedIds(ids(given)?),
        retries,
        force,
        now: Now(call.time.at_ms),
    })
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
        let unknown = || [b"ERR Unrecognized XCLAIM option '", as_c_string(word), b"'"].concat();
        let mut value = || options.next().ok_or_else(|| ArgumentError::from(unknown()));
        match () {
            () if is(word, "FORCE") => force.0 = true,
            () if is(word, "JUSTID") => only_ids.0 = true,
            () if is(word, "IDLE") => {
                let error = ArgumentError::new("ERR Invalid IDLE option argument for XCLAIM");
                let idle = number::parse_i64(value()?).ok_or(error)?;
                delivered = u64::try_from(idle)
                    .ok()
                    .and_then(|idle| now.checked_sub(idle))
                    .unwrap_or(now);
            }
            () if is(word, "TIME") => {
                let error = ArgumentError::new("ERR Invalid TIME option argument for XCLAIM");
                let time = number::parse_i64(value()?).ok_or(error)?;
                delivered = u64::try_from(time).unwrap_or(now).min(now);
            }
            () if is(word, "RETRYCOUNT") => {
                let error = ArgumentError::new("ERR Invalid RETRYCOUNT option argument for XCLAIM");
                retries.0 = u64::try_from(number::parse_i64(value()?).ok_or(error)?).ok();
            }
            () if is(word, "LASTID") => last.0 = Some(stream_id(value()?, 0)?),
            () => return Err(unknown().into()),
        }
    }
    revised(
        call,
        Action::XClaim {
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
        },
    )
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
            count.0 = Some(
                number
                    .filter(|number| (1..=CLAIMED_MAX).contains(number))
                    .ok_or(error)?,
            );
        } else {
            return Err(SYNTAX);
        }
    }
    revised(
        call,
        Action::XAutoClaim {
            group: args.at(2),
            consumer: args.at(3),
            min_idle_ms: u64::try_from(min_idle_ms).unwrap_or(0),
            start,
            count,
            only_ids,
            now: Now(call.time.at_ms),
        },
    )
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

fn group_options(call: Call<'_>) -> Result<(MkStream, EntriesRead), ArgumentError> {
    let (mut create, mut read) = (MkStream(false), EntriesRead(None));
    let mut options = call.args.skip(5).iter();
    while let Some(word) = options.next() {
        if is(word, "MKSTREAM") {
            create.0 = true;
        } else if is(word, "ENTRIESREAD") {
            let number = integer(options.next().ok_or_else(|| unknown_options(call))?)?;
            if number < -1 {
                return Err(ArgumentError::new(
                    "ERR value for ENTRIESREAD must be positive or -1",
                ));
            }
            read.0 = u64::try_from(number).ok();
        } else {
            return Err(unknown_options(call));
        }
    }
    Ok((create, read))
}

pub(super) fn create_group(call: Call<'_>) -> Parsed<'_> {
    let (create, read) = group_options(call)?;
    let (group, id) = (call.args.at(3), group_id(call.args.at(4), create)?);
    revised(
        call,
        Action::XGroupCreate {
            group,
            id,
            create,
            read,
        },
    )
}

pub(super) fn set_group_id(call: Call<'_>) -> Parsed<'_> {
    let (create, read) = group_options(call)?;
    let id = match call.args.at(4) {
        end @ (b"-" | b"+") => OptionalId(Some(bound(end, false)?)),
        text => group_id(text, create)?,
    };
    let group = call.args.at(3);
    match create.0 {
        true => Err(unknown_options(call)),
        false => revised(call, Action::XGroupSetId { group, id, read }),
    }
}

pub(super) fn destroy_group(call: Call<'_>) -> Parsed<'_> {
    let group = call.args.at(3);
    call.one(Action::XGroupDestroy { group })
}

pub(super) fn create_consumer(call: Call<'_>) -> Parsed<'_> {
    let (group, consumer) = (call.args.at(3), call.args.at(4));
    let now = Now(call.time.at_ms);
    revised(
        call,
        Action::XGroupCreateConsumer {
            group,
            consumer,
            now,
        },
    )
}

pub(super) fn delete_consumer(call: Call<'_>) -> Parsed<'_> {
    let (group, consumer) = (call.args.at(3), call.args.at(4));
    call.one(Action::XGroupDelConsumer { group, consumer })
}

/// What XREAD and XREADGROUP have in common.
struct ReadOptions<'a> {
    group: Option<[&'a [u8]; 2]>,
    count: Option<usize>,
    timeout_ms: Option<u64>,
    no_ack: bool,
    claim_ms: Option<u64>,
    keys: Args<'a>,
    ids: Args<'a>,
}

fn unbalanced(is_group: bool) -> ArgumentError {
    ArgumentError::new(match is_group {
        true => {
            "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified."
        }
        false => {
            "ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be specified."
        }
    })
}

fn claim_ms(text: &[u8]) -> Result<u64, ArgumentError> {
    let error = ArgumentError::new("ERR min-idle-time is not an integer or out of range");
    let ms = number::parse_i64(text).ok_or(error)?;
    u64::try_from(ms)
        .map_err(|_| ArgumentError::new("ERR min-idle-time must be a positive integer"))
}

fn read_options(call: Call<'_>, is_group: bool) -> Result<ReadOptions<'_>, ArgumentError> {
    let only_with_group = |name: &str| {
        let text = || {
            format!(
                "ERR The {name} option is only supported by XREADGROUP. You called XREAD instead."
            )
        };
        is_group
            .then_some(())
            .ok_or_else(|| ArgumentError::from(text().into_bytes()))
    };
    let (args, mut at) = (call.args, 1);
    let mut options = ReadOptions {
        group: None,
        count: None,
        timeout_ms: None,
        no_ack: false,
        claim_ms: None,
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
                return Err(unbalanced(is_group));
            }
            options.keys = rest.take(rest.len() / 2);
            options.ids = rest.skip(rest.len() / 2);
            break;
        } else if is(word, "GROUP") && left > 1 {
            only_with_group("GROUP")?;
            options.group = Some([args.at(at + 1), args.at(at + 2)]);
            at += 3;
        } else if is(word, "CLAIM") && left > 0 {
            only_with_group("CLAIM")?;
            options.claim_ms = Some(claim_ms(args.at(at + 1))?);
            at += 2;
        } else if is(word, "NOACK") {
            only_with_group("NOACK")?;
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
        b"$" => Ok(ReadFrom::New),
        b"+" => Ok(ReadFrom::Last),
        b">" => Err(ONLY_GROUP),
        text => stream_id(text, 0).map(ReadFrom::After),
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
    let meaningless = |id: char| {
        let text = format!(
            "ERR The {id} ID is meaningless in the context of XREADGROUP: you want to read the history of this \
             consumer by specifying a proper ID, or use the > ID to get new messages. The {id} ID would just return \
             an empty result set."
        );
        ArgumentError::from(text.into_bytes())
    };
    let options = read_options(call, true)?;
    let [group, consumer] = options.group.ok_or(NO_GROUP)?;
    let after = options.ids.iter().map(|text| match text {
        b">" => Ok(None),
        b"$" => Err(meaningless('$')),
        b"+" => Err(meaningless('+')),
        text => stream_id(text, 0).map(Some),
    });
    Ok(Command::Many(Many::ReadGroup(Box::new(GroupRead {
        group,
        consumer,
        keys: options.keys,
        after: after.collect::<Result<_, _>>()?,
        count: options.count,
        no_ack: options.no_ack,
        claim_ms: options.claim_ms,
        timeout_ms: options.timeout_ms,
        now_ms: call.time.at_ms,
    }))))
}
