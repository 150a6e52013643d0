//! FT.CONFIG: the settings and the limits of queries, under the names that Redis gives them there.

use marline_indexes::search::limits::{EXPANSIONS_MAX, ROWS_MAX};

use super::config;
use crate::command::glob::Glob;
use crate::command::parse::is;
use crate::config::table;
use crate::node::Config;
use crate::node::context::{Context, Flow, Observer};
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::{Args, OwnedArgs};

/// Where the value of an option comes from.
#[derive(Clone, Copy)]
enum Source {
    Setting(&'static str),
    /// A limit, with its description.
    Limit(usize, &'static str),
}

const OPTIONS: [(&str, Source); 7] = [
    ("DEFAULT_DIALECT", Source::Setting("search-default-dialect")),
    ("TIMEOUT", Source::Setting("search-timeout")),
    (
        "MINPREFIX",
        Source::Limit(1, "letters of the shortest prefix"),
    ),
    (
        "MAXEXPANSIONS",
        Source::Limit(
            EXPANSIONS_MAX,
            "terms that the patterns of a query with scores may match",
        ),
    ),
    (
        "MAXPREFIXEXPANSIONS",
        Source::Limit(EXPANSIONS_MAX, "the same"),
    ),
    (
        "MAXSEARCHRESULTS",
        Source::Limit(ROWS_MAX, "rows of FT.SEARCH"),
    ),
    (
        "MAXAGGREGATERESULTS",
        Source::Limit(ROWS_MAX, "rows of FT.AGGREGATE"),
    ),
];

impl Source {
    fn value(self, config: &Config) -> String {
        match self {
            Source::Setting(name) => config.values.get(name).to_owned(),
            Source::Limit(value, _) => value.to_string(),
        }
    }

    fn description(self) -> &'static str {
        match self {
            Source::Setting(name) => table::find(name).map_or("", |it| it.1.help),
            Source::Limit(_, text) => text,
        }
    }
}

/// FT.CONFIG GET pattern, and FT.CONFIG HELP [pattern].
pub fn get(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let glob = Glob::ignoring_case(args.get(2).unwrap_or(b"*"));
    let all = Vec::from_iter(OPTIONS.iter().filter(|it| glob.matches(it.0.as_bytes())));
    let (is_help, has_maps) = (is(args.at(1), "HELP"), reply.format() != ReplyFormat::Resp2);
    match has_maps {
        true => reply.map(all.len()),
        false => reply.array(all.len()),
    }
    for &(name, source) in all {
        if !has_maps {
            reply.array(if is_help { 5 } else { 2 });
        }
        reply.simple(name);
        if is_help {
            if has_maps {
                reply.map(2);
            }
            let words = ["Description", source.description(), "Value"];
            words.into_iter().for_each(|it| reply.simple(it));
        }
        reply.bulk(source.value(&it.node.config).as_bytes());
    }
}

/// FT.CONFIG SET name value.
pub fn set(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    match OPTIONS.iter().find(|it| is(args.at(2), it.0)) {
        Some((_, Source::Setting(name))) => {
            let words = [b"CONFIG", &b"SET"[..], name.as_bytes(), args.at(3)];
            config::set(ctx, OwnedArgs::from_iter(words).args())
        }
        Some((_, limit)) if limit.value(&ctx.node.config).as_bytes() == args.at(3) => {
            ctx.reply.ok();
            Flow::Continue
        }
        Some(_) => ctx.error("SEARCH_OPTION_BAD Not modifiable at runtime"),
        None => ctx.error("SEARCH_OPTION_INVALID Invalid option"),
    }
}
