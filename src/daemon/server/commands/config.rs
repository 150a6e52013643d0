//! CONFIG: the options, as clients see and change them.

use crate::catalog::{Entries, settings};
use crate::command::glob::Glob;
use crate::config::values::{Origin, Values};
use crate::config::{Options, redis, table};
use crate::node::context::{Context, Flow, Observer};
use crate::node::peers::Cluster;

use crate::node::stats::metrics::Stats;
use crate::server::{catalog, certificates};
use crate::wire::reply::Reply;
use crate::wire::request::Args;

use super::requirepass;

const OUTPUT_LIMIT: &str = "client-output-limit";

/// CONFIG GET pattern ...
pub fn get(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let key_events = it.node.listeners.key_events.text();
    let is_clustered = it.node.is_clustered();
    let globs: Vec<Glob<'_>> = args.skip(2).iter().map(Glob::ignoring_case).collect();
    let is_wanted = |name: &str| globs.iter().any(|glob| glob.matches(name.as_bytes()));
    let mut all = it.node.config.values.reported();
    for (name, value) in &mut all {
        match *name {
            "notify-keyspace-events" => *value = &key_events,
            "cluster-enabled" if is_clustered => *value = "yes",
            _ => {}
        }
    }
    let wanted = all.iter().filter(|(name, _)| is_wanted(name));
    let mut found: Vec<(String, &str)> =
        wanted.map(|&(name, value)| (name.into(), value)).collect();
    // As with the hidden options of Redis, no wildcard matches an old name.
    for name in args.skip(2).iter() {
        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
        let current = redis::current_name(redis::tls_file_option(&name).unwrap_or(&name));
        let known = all.iter().find(|(it, _)| *it == current);
        if let Some(&(_, value)) = known.filter(|_| found.iter().all(|(it, _)| *it != name)) {
            found.push((name, value));
        }
    }
    reply.map(found.len());
    for (name, value) in found {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
}

/// CONFIG SET name value ...: all of them or none.
pub fn set(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let pairs = args.skip(2);
    if !pairs.len().is_multiple_of(2) {
        return ctx.error("ERR wrong number of arguments for 'config|set' command");
    }
    let password = match requirepass::find(pairs) {
        Ok(password) => password,
        Err(reason) => return ctx.error(&failed(requirepass::NAME, reason)),
    };
    let (mut own, options, mut shared) =
        match changed(&ctx.node.config.own, &ctx.node.config.values, pairs) {
            Ok(changed) => changed,
            Err(text) => return ctx.error(&text),
        };
    if let Some(value) = shared.get_mut(settings::REPLICAS) {
        if let Some(reason) = replicas_error(&ctx.node.cluster) {
            return ctx.error(&failed(settings::REPLICAS, reason));
        }
        if value == settings::DEFAULT {
            own.get(settings::REPLICAS).clone_into(value);
        }
    }
    let mut names = pairs.iter().step_by(2).map(String::from_utf8_lossy);
    if let Some(name) = names.find(|name| redis::tls_file_option(name).is_some()) {
        match certificates::load_changed(&ctx.node.config.options, &options) {
            Ok(Some(loaded)) => certificates::apply(&mut ctx.node.lifecycle, ctx.net, loaded),
            Ok(None) => {}
            Err(reason) => return ctx.error(&failed(&name, &reason)),
        }
    }
    own.notes.log();
    ctx.node.apply_config(own, options);
    if let Some(password) = password {
        return requirepass::set(ctx, password);
    }
    if !shared.is_empty() {
        return catalog::change_settings(ctx, shared);
    }
    ctx.reply.ok();
    Flow::Continue
}

/// Why the number of replicas cannot be changed now.
fn replicas_error(cluster: &Cluster) -> Option<&'static str> {
    match cluster.place() {
        None => Some("this node belongs to no cluster: add nodes with --join first"),
        Some(_) => None,
    }
}

/// The node's own values and options after the changes that concern it alone, and the changes of shared settings.
/// `current`: the values in effect.
fn changed(
    own: &Values,
    current: &Values,
    pairs: Args<'_>,
) -> Result<(Values, Options, Entries), String> {
    let (mut own, mut all, mut shared) = (own.clone(), current.clone(), Entries::new());
    all.notes = own.notes.clone();
    let mut seen: Vec<String> = Vec::new();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    for (name, value) in pairs.iter().step_by(2).zip(pairs.iter().skip(1).step_by(2)) {
        let (name, value) = (text(name), text(value));
        let name = redis::tls_file_option(&name).map_or(name, str::to_owned);
        if table::find(&name).is_none() && !redis::is_setting(&name) {
            let text = "ERR Unknown option or number of arguments for CONFIG SET";
            return Err(format!("{text} - '{name}'"));
        }
        if seen.iter().any(|seen| seen.eq_ignore_ascii_case(&name)) {
            return Err(failed(&name, "duplicate parameter"));
        }
        let set = |values: &mut Values| {
            let set = values.set(&name, &value, Origin::Command);
            set.map_err(|invalid| failed(&name, &invalid.reason))
        };
        let mut options = redis::options_of(&name, &value);
        options.retain(|option| settings::is_shared(option));
        if name.eq_ignore_ascii_case(requirepass::NAME) {
            // The caller changes the default user.
        } else if options.is_empty() {
            set(&mut own)?;
            set(&mut all)?;
        } else if value.eq_ignore_ascii_case(settings::DEFAULT) {
            for option in options {
                shared.insert(option.to_owned(), settings::DEFAULT.to_owned());
            }
        } else {
            set(&mut all)?;
            for option in options {
                shared.insert(option.to_owned(), all.get(option).to_owned());
            }
        }
        if redis::disables_output_limit(&name, &value) && current.is_set_by_command(OUTPUT_LIMIT) {
            shared.insert(OUTPUT_LIMIT.to_owned(), settings::DEFAULT.to_owned());
        }
        seen.push(name);
    }
    // A percentage depends on a later pair, too.
    for (option, value) in shared
        .iter_mut()
        .filter(|(_, value)| *value != settings::DEFAULT)
    {
        all.get(option).clone_into(value);
    }
    all.note_percentage();
    let read = |values| Options::read(values).map_err(|(name, reason)| failed(name, &reason));
    let options = read(&all).and_then(|_| read(&own))?;
    own.take_unstored(all);
    Ok((own, options, shared))
}

fn failed(name: &str, reason: &str) -> String {
    format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")
}

/// CONFIG REWRITE.
pub fn rewrite(_: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    reply.error(
        "ERR CONFIG REWRITE is not supported: edit the configuration file instead; \
         `marline --print-config` shows every value and its origin",
    );
}

/// CONFIG RESETSTAT.
pub fn reset_stats(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    let used = ctx.node.used_bytes();
    ctx.node.access.denials.clear();
    ctx.node.waiting.requests.totals.clear();
    let engine = &mut ctx.node.engine;
    let metrics = &mut ctx.node.metrics;
    metrics.stats = Stats::default();
    metrics.stats.memory_peak = used;
    metrics.rates = Default::default();
    metrics.slots.reset();
    metrics.reactor_base = *ctx.net.stats();
    let changes = &mut engine.changes;
    (changes.expired, changes.evicted) = (0, 0);
    (changes.reads, changes.misses) = (0, 0);
    ctx.node.searches.reset_counts();
    ctx.net.reset_turn_max();
    ctx.reply.ok();
    Flow::Continue
}
