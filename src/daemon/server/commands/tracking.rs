//! CLIENT TRACKING and its relatives: client-side caching.

use std::collections::BTreeSet;

use crate::command::parse::{self, NOT_INTEGER, SYNTAX};
use crate::node::clients::client::{Client, Clients};
use crate::node::context::{Context, Flow};
use crate::node::pubsub::invalidation;
use crate::node::pubsub::tracking::{ClientTracking, Mode};
use crate::wire::number;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

const NOT_ALLOWED: &str = "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or \
    OPTOUT mode enabled";
const NOT_OPTIN: &str =
    "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.";
const NOT_OPTOUT: &str =
    "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.";
const SECOND_REDIRECT: &str = "ERR A client can only redirect to a single other client";
const NO_RECEIVER: &str = "ERR The client ID you want redirect to does not exist";
const THROUGH_BALANCER: &str = "ERR REDIRECT is not supported through the balancer, because the two connections may be on \
    different nodes: use HELLO 3 without REDIRECT, or connect both to the same node";
const PREFIX_WITHOUT_BCAST: &str = "ERR PREFIX option requires BCAST mode to be enabled";
const OTHER_BCAST: &str = "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then \
    re-enabling it with a different mode.";
const BCAST_AND_OPT: &str = "ERR OPTIN and OPTOUT are not compatible with BCAST";
const OPTIN_AND_OPTOUT: &str = "ERR You can't specify both OPTIN mode and OPTOUT mode";
const OTHER_OPT: &str = "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then \
    re-enabling it with a different mode.";

/// CLIENT CACHING YES | NO.
pub fn caching(client: &mut Client, args: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    let Some(tracking) = &mut client.tracking else {
        reply.error(NOT_ALLOWED);
        return Flow::Continue;
    };
    let (mode, error) = match args.at(2) {
        word if parse::is(word, "YES") => (Mode::OptIn, NOT_OPTIN),
        word if parse::is(word, "NO") => (Mode::OptOut, NOT_OPTOUT),
        _ => {
            reply.error_bytes(&SYNTAX.text);
            return Flow::Continue;
        }
    };
    if tracking.mode == mode {
        tracking.is_exception = true;
        reply.ok();
    } else {
        reply.error(error);
    }
    Flow::Continue
}

/// The id of the client that gets the messages of this one: 0 is itself, -1 means that tracking is off.
fn redirect(client: &Client) -> i64 {
    let tracking = client.tracking.as_ref();
    tracking.map_or(-1, |tracking| tracking.redirect.cast_signed())
}

/// CLIENT GETREDIR.
pub fn get_redirect(client: &mut Client, _: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    reply.int(redirect(client));
    Flow::Continue
}

/// CLIENT TRACKINGINFO.
pub fn info(client: &mut Client, _: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    let off = ClientTracking::default();
    let tracking = client.tracking.as_deref().unwrap_or(&off);
    let is_in = |mode| tracking.mode == mode;
    let flags = [
        ("off", client.tracking.is_none()),
        ("on", client.tracking.is_some()),
        ("bcast", is_in(Mode::Broadcast)),
        ("optin", is_in(Mode::OptIn)),
        ("caching-yes", is_in(Mode::OptIn) && tracking.is_exception),
        ("optout", is_in(Mode::OptOut)),
        ("caching-no", is_in(Mode::OptOut) && tracking.is_exception),
        ("noloop", tracking.skips_own),
        ("broken_redirect", tracking.is_redirect_broken),
    ];
    reply.map(3);
    reply.bulk(b"flags");
    reply.set(flags.iter().filter(|(_, is_set)| *is_set).count());
    let set = flags.iter().filter(|(_, is_set)| *is_set);
    set.for_each(|(flag, _)| reply.bulk(flag.as_bytes()));
    reply.bulk(b"redirect");
    reply.int(redirect(client));
    reply.bulk(b"prefixes");
    reply.array(tracking.prefixes.len());
    let prefixes = tracking.prefixes.iter();
    prefixes.for_each(|prefix| reply.bulk(prefix));
    Flow::Continue
}

/// The options of CLIENT TRACKING.
#[derive(Default)]
struct TrackingOptions<'a> {
    redirect: Option<u64>,
    is_broadcast: bool,
    opts_in: bool,
    opts_out: bool,
    skips_own: bool,
    prefixes: Vec<&'a [u8]>,
}

fn parse_options<'a>(
    clients: &Clients,
    mut words: Args<'a>,
) -> Result<TrackingOptions<'a>, Vec<u8>> {
    let failed = |text: &str| Err(text.as_bytes().to_vec());
    let mut options = TrackingOptions::default();
    while let Some(word) = words.get(0) {
        let is = |name| parse::is(word, name);
        let mut used = 1;
        match words.get(1) {
            Some(_) if is("REDIRECT") && options.redirect.is_some() => {
                return failed(SECOND_REDIRECT);
            }
            // The balancer sends this word in place of any id.
            Some(b"balancer") if is("REDIRECT") => return failed(THROUGH_BALANCER),
            Some(id) if is("REDIRECT") => {
                let id = number::parse_i64(id).ok_or_else(|| NOT_INTEGER.text.to_vec())?;
                let id = id.cast_unsigned();
                if invalidation::receiver(clients, id).is_none() {
                    return failed(NO_RECEIVER);
                }
                (options.redirect, used) = (Some(id), 2);
            }
            Some(prefix) if is("PREFIX") => {
                options.prefixes.push(prefix);
                used = 2;
            }
            _ if is("BCAST") => options.is_broadcast = true,
            _ if is("OPTIN") => options.opts_in = true,
            _ if is("OPTOUT") => options.opts_out = true,
            _ if is("NOLOOP") => options.skips_own = true,
            _ => return Err(SYNTAX.text.to_vec()),
        }
        words = words.skip(used);
    }
    Ok(options)
}

/// The mode that a client requests; `before`: its present one.
fn mode(options: &TrackingOptions<'_>, before: Option<Mode>) -> Result<Mode, &'static str> {
    let (opts_in, opts_out) = (options.opts_in, options.opts_out);
    let is_broadcast = options.is_broadcast;
    match before {
        _ if !is_broadcast && !options.prefixes.is_empty() => Err(PREFIX_WITHOUT_BCAST),
        Some(before) if (before == Mode::Broadcast) != is_broadcast => Err(OTHER_BCAST),
        _ if is_broadcast && (opts_in || opts_out) => Err(BCAST_AND_OPT),
        _ if opts_in && opts_out => Err(OPTIN_AND_OPTOUT),
        Some(Mode::OptOut) if opts_in => Err(OTHER_OPT),
        Some(Mode::OptIn) if opts_out => Err(OTHER_OPT),
        _ if is_broadcast => Ok(Mode::Broadcast),
        _ if opts_in => Ok(Mode::OptIn),
        _ if opts_out => Ok(Mode::OptOut),
        _ => Ok(Mode::Read),
    }
}

/// The error of prefixes that overlap, so that a key would be reported twice.
fn overlap(new: &[&[u8]], known: &BTreeSet<Box<[u8]>>) -> Option<Vec<u8>> {
    let overlaps = |a: &[u8], b: &[u8]| a.starts_with(b) || b.starts_with(a);
    let text = |one: &[u8], relation: &[u8], other: &[u8]| {
        let [one, other] = [one, other].map(parse::as_c_string);
        let end = b"'. Prefixes for a single client must not overlap.";
        [
            b"ERR Prefix '",
            one,
            b"' overlaps with ",
            relation,
            b" prefix '",
            other,
            end,
        ]
        .concat()
    };
    new.iter().enumerate().find_map(|(at, one)| {
        if let Some(other) = known.iter().find(|other| overlaps(one, other)) {
            return Some(text(one, b"an existing", other));
        }
        let mut others = new[at + 1..].iter();
        let other = others.find(|other| overlaps(one, other))?;
        Some(text(one, b"another provided", other))
    })
}

/// CLIENT TRACKING ON | OFF [REDIRECT id] [PREFIX prefix ...] [BCAST] [OPTIN] [OPTOUT] [NOLOOP].
pub fn tracking(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let error = match parse_options(&ctx.node.clients, args.skip(3)) {
        Err(text) => Err(text),
        Ok(options) if parse::is(args.at(2), "ON") => enable(ctx, &options),
        Ok(_) if parse::is(args.at(2), "OFF") => {
            invalidation::disable(ctx.node, ctx.conn);
            Ok(())
        }
        Ok(_) => Err(SYNTAX.text.to_vec()),
    };
    match error {
        Ok(()) => ctx.reply.ok(),
        Err(text) => ctx.reply.error_bytes(&text),
    }
    Flow::Continue
}

fn enable(ctx: &mut Context<'_, '_, '_>, options: &TrackingOptions<'_>) -> Result<(), Vec<u8>> {
    let failed = |text: &str| text.as_bytes().to_vec();
    let conn = ctx.conn;
    let client = ctx.client();
    let before = client.tracking.as_ref().map(|tracking| tracking.mode);
    let mode = mode(options, before).map_err(failed)?;
    let known = client.tracking.as_ref().map(|tracking| &tracking.prefixes);
    if let Some(text) = overlap(&options.prefixes, known.unwrap_or(&BTreeSet::new())) {
        return Err(text);
    }
    let tracking = client.tracking.get_or_insert_default();
    tracking.mode = mode;
    tracking.skips_own = options.skips_own;
    tracking.redirect = options.redirect.unwrap_or(0);
    tracking.is_redirect_broken = false;
    let prefixes = options.prefixes.iter().map(|&prefix| prefix.into());
    tracking.prefixes.extend(prefixes);
    if mode == Mode::Broadcast && options.prefixes.is_empty() {
        tracking.prefixes.insert(Box::default());
    }
    let prefixes = tracking.prefixes.clone();
    ctx.node.listeners.tracking.add(conn, &prefixes);
    ctx.node.update_recording();
    Ok(())
}
