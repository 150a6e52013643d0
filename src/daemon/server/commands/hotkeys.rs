//! HOTKEYS, see [`hot_keys`](crate::node::stats::hot_keys).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::command::parse;
use crate::node::context::{Context, Flow, Observer};
use crate::node::stats::hot_keys::{HotKeys, Settings};
use crate::wire::number::parse_u64;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

const METRICS: [&str; 2] = ["CPU", "NET"];
const LAST_SLOT: u16 = 16_383;
const SYNTAX: &str = "ERR syntax error";
const INVALID_SLOTS: &str = "ERR SLOTS needs a count, and as many slots between 0 and 16383";

fn number_in(
    word: Option<&[u8]>,
    range: RangeInclusive<u64>,
    error: &'static str,
) -> Result<u64, &'static str> {
    word.and_then(parse_u64)
        .filter(|number| range.contains(number))
        .ok_or(error)
}

/// The slots in `count slot ...`, and the number of words that these are.
fn slots(args: Args<'_>) -> Result<(BTreeSet<u16>, usize), &'static str> {
    let count = number_in(args.get(0), 1..=u64::from(LAST_SLOT) + 1, INVALID_SLOTS)? as usize;
    let slot =
        |at| number_in(args.get(at), 0..=LAST_SLOT.into(), INVALID_SLOTS).map(|slot| slot as u16);
    Ok(((1..=count).map(slot).collect::<Result<_, _>>()?, count + 1))
}

fn settings(args: Args<'_>, is_clustered: bool) -> Result<Settings, &'static str> {
    if !parse::is(args.at(2), "METRICS") {
        return Err(SYNTAX);
    }
    let count = number_in(args.get(3), 1..=2, "ERR METRICS count must be > 0 and <= 2")? as usize;
    let names = args.skip(4).take(count);
    let metrics = METRICS.map(|metric| names.iter().any(|name| parse::is(name, metric)));
    if metrics.iter().filter(|&&is_named| is_named).count() != count {
        return Err("ERR METRICS no valid metrics passed. Supported: CPU|NET");
    }
    let mut settings = Settings {
        metrics,
        count: 10,
        duration: None,
        sample_ratio: 1,
        slots: BTreeSet::new(),
    };
    let mut rest = args.skip(4 + count);
    while let Some(option) = rest.get(0) {
        let (value, mut words) = (rest.get(1), 1);
        match option.to_ascii_uppercase().as_slice() {
            b"COUNT" => {
                settings.count =
                    number_in(value, 1..=64, "ERR COUNT must be between 1 and 64")? as usize;
            }
            b"DURATION" => {
                let seconds = number_in(
                    value,
                    1..=1_000_000,
                    "ERR DURATION must be between 1 and 1000000",
                )?;
                settings.duration = Some(seconds * 1_000_000_000);
            }
            b"SAMPLE" => {
                settings.sample_ratio = number_in(
                    value,
                    1..=u32::MAX.into(),
                    "ERR SAMPLE ratio must be positive",
                )?;
            }
            b"SLOTS" if is_clustered => (settings.slots, words) = slots(rest.skip(1))?,
            b"SLOTS" => return Err("ERR SLOTS parameter cannot be used in non-cluster mode"),
            _ => return Err(SYNTAX),
        }
        rest = rest.skip(1 + words);
    }
    Ok(settings)
}

fn active<'c>(ctx: &'c mut Context<'_, '_, '_>) -> Option<&'c mut HotKeys> {
    let hot_keys = ctx.node.metrics.hot_keys.as_deref_mut()?;
    hot_keys.is_active_at(ctx.net.now()).then_some(hot_keys)
}

/// HOTKEYS START METRICS count metric ... [COUNT k] [DURATION seconds] [SAMPLE ratio] [SLOTS count slot ...].
pub fn start(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    match settings(args, ctx.node.is_clustered()) {
        Err(text) => ctx.error(text),
        Ok(_) if active(ctx).is_some() => {
            ctx.error("ERR hotkey tracking session already in progress")
        }
        Ok(settings) => {
            let hot_keys = HotKeys::new(settings, ctx.net.now(), ctx.node.engine.unix_ms());
            ctx.node.metrics.hot_keys = Some(Box::new(hot_keys));
            ctx.reply.ok();
            Flow::Continue
        }
    }
}

/// HOTKEYS STOP: nil if no measurement is active.
pub fn stop(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    let now = ctx.net.now();
    match active(ctx).map(|hot_keys| hot_keys.stop(now)) {
        Some(()) => ctx.reply.ok(),
        None => ctx.reply.nil(),
    }
    Flow::Continue
}

/// HOTKEYS RESET.
pub fn reset(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    if active(ctx).is_some() {
        return ctx.error("ERR hotkey tracking session in progress, stop tracking first");
    }
    ctx.node.metrics.hot_keys = None;
    ctx.reply.ok();
    Flow::Continue
}

/// The selected slots as ranges; a single slot has one number.
fn write_slots(slots: &BTreeSet<u16>, reply: &mut Reply<'_>) {
    let all: Vec<u16> = match slots.is_empty() {
        true => (0..=LAST_SLOT).collect(),
        false => slots.iter().copied().collect(),
    };
    let ranges = || all.chunk_by(|a, b| a + 1 == *b);
    reply.array(ranges().count());
    for range in ranges() {
        let ends = &[range[0], range[range.len() - 1]][..range.len().min(2)];
        reply.array(ends.len());
        ends.iter().for_each(|&slot| reply.int(slot.into()));
    }
}

/// HOTKEYS GET, with Redis's fields.
pub fn get(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let Some(found) = &it.node.metrics.hot_keys else {
        return reply.nil();
    };
    let (settings, [duration_ms, user_ms, system_ms]) =
        (&found.settings, found.elapsed_ms(it.net.now()));
    let ([has_cpu, has_net], has_slots) = (settings.metrics, !settings.slots.is_empty());
    let is_sampled = has_slots && settings.sample_ratio > 1;
    let numbers = [
        (
            "sampled-commands-selected-slots-us",
            found.sampled[0] / 1000,
            is_sampled,
        ),
        (
            "all-commands-selected-slots-us",
            found.selected[0] / 1000,
            has_slots,
        ),
        ("all-commands-all-slots-us", found.total[0] / 1000, true),
        (
            "net-bytes-sampled-commands-selected-slots",
            found.sampled[1],
            is_sampled,
        ),
        (
            "net-bytes-all-commands-selected-slots",
            found.selected[1],
            has_slots,
        ),
        ("net-bytes-all-commands-all-slots", found.total[1], true),
        ("collection-start-time-unix-ms", found.started_ms, true),
        ("collection-duration-ms", duration_ms, true),
        ("total-cpu-time-user-ms", user_ms, has_cpu),
        ("total-cpu-time-sys-ms", system_ms, has_cpu),
        ("total-net-bytes", found.total[1], has_net),
    ];
    let numbers: Vec<_> = numbers
        .into_iter()
        .filter(|(_, _, is_shown)| *is_shown)
        .collect();
    let write = |name: &str, number: u64, reply: &mut Reply<'_>| {
        reply.bulk(name.as_bytes());
        reply.int(number.cast_signed());
    };
    reply.array(1);
    reply.map(3 + numbers.len() + usize::from(has_cpu) + usize::from(has_net));
    write("tracking-active", found.is_active().into(), reply);
    write("sample-ratio", settings.sample_ratio, reply);
    reply.bulk(b"selected-slots");
    write_slots(&settings.slots, reply);
    for (name, number, _) in numbers {
        write(name, number, reply);
    }
    for (metric, name, unit) in [(0, "by-cpu-time-us", 1000), (1, "by-net-bytes", 1)] {
        if settings.metrics[metric] {
            let top = found.rankings[metric].top(settings.count);
            reply.bulk(name.as_bytes());
            reply.array(2 * top.len());
            for (key, cost) in top {
                reply.bulk(key);
                reply.int((cost / unit).cast_signed());
            }
        }
    }
}
