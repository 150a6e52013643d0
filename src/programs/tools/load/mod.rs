//! `marline load`: stores the rows of a CSV or JSON file as documents or hashes.
//!
//! ```text
//!   source ─ first pass ──▶ plan: ids, columns, outline ─▶ schema ─▶ index
//!          └ second pass ─▶ rows ─ batches ─▶ writer ─▶ node
//!                                                └────▶ report
//! ```
//!
//! The file is read twice, because its last row may change the type of a column. Memory does not depend on its length.
//! The plan reads it again if ids are converted, or if lines were skipped that may repeat the header.
//! The second pass has a thread of its own, which is at most two batches ahead of the node.

mod cells;
mod columns;
mod ids;
mod index;
mod numbers;
mod outline;
mod plan;
mod report;
mod request;
mod rows;
mod schema;
mod source;
mod writer;

use std::collections::BTreeSet;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::mpsc::sync_channel;
use std::thread;

use getopts::Matches;
use indicatif::ProgressBar;
use marline_reader::options::Format;

use super::connection::Target;
use super::failure::{ConnectionError, Failure};
use super::offline::{CommandLine, ToolError, run_tool, usage_error};
use super::options::values::has_node;
use super::options::{Mode, Options, connection_options, table};
use super::output::progress_bar;
use super::streams::Input;
use super::transfer::guards;
use super::transfer::link::Link;
use super::{EXIT_USAGE, command_line, exit_code, members};
use crate::client::error::Cause;
use crate::config::environment;

use ids::Repeats;
use plan::Plan;
use report::Report;
use request::{KeyType, Request};
use rows::{Entry, Row};
use schema::Schema;
use source::Source;
use writer::Fate;

const TOOL: &str = "load";
/// Connections for a long file. Each has up to 2,000 unanswered writes, which are too few for one sync of the log.
const LINKS_MAX: usize = 4;
/// Rows up to which one connection is enough.
const SINGLE_LINK_ROWS_MAX: u64 = 10_000;

/// Runs the tool with the arguments after `marline load`, and returns the exit code.
pub fn run(args: &[String]) -> i32 {
    run_tool(
        TOOL,
        request::USAGE,
        &table::of_client(TOOL),
        args,
        load_and_report,
    )
}

fn load_and_report(line: &CommandLine) -> Result<i32, ToolError> {
    let matches = &line.matches;
    let options =
        connection_options(matches, environment::variable, Mode::Session).map_err(usage_error)?;
    let request = Request::parse(matches).map_err(usage_error)?;
    let bar = progress_bar(Some(0), "{wide_bar} {percent}% of {total_bytes} · {msg}");
    let result = load(matches, &options, &request, &bar);
    bar.finish_and_clear();
    Ok(result.map_or_else(|failure| failure.report(TOOL, &options), exit_code))
}

/// Returns whether all rows are stored. Fails if the index lacks a key.
fn load(
    matches: &Matches,
    options: &Options,
    request: &Request,
    bar: &ProgressBar,
) -> Result<bool, Failure> {
    let mut report = Report::new(request, bar);
    let target = Target::new(options)?;
    // A wrong address or password is reported before a long file is read.
    let mut link = match connect(&target, options, request) {
        Err(Failure::Connection(ConnectionError::Cause(Cause::Connect(error))))
            if request.is_dry_run =>
        {
            report.warn(&format!(
                "existing keys are not checked: {options}: {error}"
            ));
            None
        }
        link => Some(link?),
    };
    link.as_mut().map(guards::refuse_standby).transpose()?;
    let (mut plan, repeats) = examine(matches, request, bar)?;
    report.describe(&plan);
    let index = request.index.as_deref().filter(|_| plan.rows > 0);
    let query = index.map(|name| prepare_index(link.as_mut(), request, name, &mut plan, &report));
    let query = query.transpose()?;
    let mut links = Vec::from_iter(link);
    if !links.is_empty() && plan.rows > SINGLE_LINK_ROWS_MAX {
        // If the node refuses further connections, the load is only slower.
        links.extend((1..LINKS_MAX).map_while(|_| connect(&target, options, request).ok()));
    }
    let result = store_all(&mut links, request, &plan, repeats, &mut report);
    let is_complete = report.finish();
    result?;
    if let (Some(name), Some(query), Some(link), false) =
        (index, query, links.first_mut(), request.is_dry_run)
    {
        if let Some(message) = index::failures(link, request, name)? {
            return Err(Failure::error(report::printable(&message)));
        }
        let (name, query) = (report::for_shell(name), report::for_shell(&query));
        let cli = cli_command(matches, options, request);
        report.print(&format!("Try: {cli} FT.SEARCH {name} {query}"));
    }
    Ok(is_complete)
}

/// A link to the given nodes. If one of them is a member of a cluster, and not a balancer, it may use all members.
fn connect<'o>(
    target: &Target<'o>,
    options: &Options,
    request: &Request,
) -> Result<Link<'o>, Failure> {
    let mut link = Link::open(target)?;
    let resolve = |host: &str, port: u16| -> Vec<SocketAddr> {
        let addresses = (host, port).to_socket_addrs();
        addresses.into_iter().flatten().collect()
    };
    // A standalone node has no map, and a restricted user may not read it.
    let map = link.with_connection(|connection| match members::map(connection) {
        Err(ConnectionError::Rejected(..) | ConnectionError::Unexpected(..)) => Ok(None),
        map => map.map(Some),
    })?;
    if let Some(map) = map {
        let given = options
            .nodes
            .iter()
            .flat_map(|(host, port)| resolve(host, *port));
        let given: Vec<SocketAddr> = given.collect();
        let addresses = map.nodes.values().map(|it| &it.address);
        let mut resolved = addresses
            .clone()
            .flat_map(|it| resolve(it.host(), it.port()));
        if resolved.any(|it| given.contains(&it)) {
            link.add_nodes(addresses.map(|it| target.with_address(it.clone())));
        }
    }
    // Only with --replace could a late write of a lost connection change a key.
    if request.replaces && !request.is_dry_run {
        link.fence()?;
    }
    Ok(link)
}

fn unreadable(name: &str, error: &io::Error) -> Failure {
    let reason = source::with_own_options(&error.to_string());
    Failure::error(report::printable(&format!("{name}: {reason}")))
}

/// The first pass.
fn examine(
    matches: &Matches,
    request: &Request,
    bar: &ProgressBar,
) -> Result<(Plan, Repeats), Failure> {
    let input = Input::open(&request.path).map_err(Failure::error)?;
    let name = input.name.clone();
    bar.set_message("detecting the columns");
    let source = Source::open(input, request, bar);
    let source = source.map_err(|error| unreadable(&name, &error))?;
    if source.format != Format::Csv
        && let Some(option) = request::OF_CSV.iter().find(|it| matches.opt_present(it))
    {
        let reason =
            format!("--{option} is for CSV, but {name} is JSON; --format csv overrides that");
        return Err(Failure::Exit(EXIT_USAGE, reason));
    }
    Plan::make(source, request).map_err(|error| unreadable(&name, &error))
}

/// Creates the index before its keys, so that a refusal leaves nothing behind. Returns a query that finds some of them.
fn prepare_index(
    mut link: Option<&mut Link<'_>>,
    request: &Request,
    name: &str,
    plan: &mut Plan,
    report: &Report<'_>,
) -> Result<String, Failure> {
    if let Some(link) = &mut link
        && let Some(string_paths) = index::existing(link, request, name)?
    {
        report.print(&format!("The index {name} exists, and keeps its fields."));
        fit_to_index(plan, request, &string_paths, report);
        return Ok("*".to_owned());
    }
    let schema = Schema::new(name, request, &plan.outline)?;
    if schema.is_empty() {
        let reason = "--index: the rows have no field with strings, numbers or booleans";
        return Err(Failure::error(reason));
    }
    match link {
        Some(link) if !request.is_dry_run => {
            index::create(link, request.db, &schema)?;
            report.print(&format!("Created the index {name}:"));
        }
        _ => report.print(&format!("Would create the index {name}:")),
    }
    let words: Vec<String> = schema.command.iter().map(|it| report::inline(it)).collect();
    report.print(&format!("  {}", words.join(" ")));
    if schema.command.iter().any(|it| report::differs_in_shell(it)) {
        let words: Vec<String> = schema
            .command
            .iter()
            .map(|it| report::for_shell(it))
            .collect();
        report.print(&format!("  In a shell, use this form: {}", words.join(" ")));
    }
    if !schema.omitted.is_empty() {
        report.print(&format!("  Not indexed: {}", schema.omitted.join(", ")));
    }
    fit_to_index(plan, request, &schema.string_paths, report);
    Ok(schema.example.unwrap_or_else(|| "*".to_owned()))
}

/// Stores numbers as strings where the index needs strings. Otherwise no query would find their documents.
fn fit_to_index(
    plan: &mut Plan,
    request: &Request,
    string_paths: &BTreeSet<String>,
    report: &Report<'_>,
) {
    if request.key_type != KeyType::Document {
        return;
    }
    let paths = schema::store_as_strings(plan, string_paths);
    if !paths.is_empty() {
        report.print(&format!(
            "  Stored as strings, as the index needs: {}",
            paths.join(", ")
        ));
    }
}

/// The second pass.
fn store_all(
    links: &mut [Link<'_>],
    request: &Request,
    plan: &Plan,
    repeats: Repeats,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    thread::scope(|scope| {
        let (sender, batches) = sync_channel(1);
        let reader = scope.spawn(move || {
            rows::read(plan, request, repeats, &mut |batch| {
                sender.send(batch).is_ok()
            })
        });
        for batch in batches {
            store_batch(links, request, &batch, report)?;
        }
        let result = reader
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        result.map_err(|error| unreadable(&plan.source.name, &error))
    })
}

fn store_batch(
    links: &mut [Link<'_>],
    request: &Request,
    batch: &[Entry],
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let stopped = |failure: Failure, line: u64| {
        match request.is_dry_run {
        true => failure,
        false => failure.followed_by(&format!(
            "Stopped: rows from line {line} on may be missing. Remove the cause, then repeat the command to store them."
        )),
    }
    };
    let is_sent = |it: &Entry| it.row.is_ok() && (it.earlier_line.is_none() || request.replaces);
    let sent = batch.iter().filter(|it| is_sent(it));
    let rows: Vec<&Row> = sent.filter_map(|it| it.row.as_ref().ok()).collect();
    let fates = match links.is_empty() {
        true => Vec::new(),
        false => writer::store(links, request, &rows).map_err(|it| stopped(it, batch[0].line))?,
    };
    let (mut fates, mut refusal) = (fates.into_iter(), None);
    for entry in batch {
        let fate = if is_sent(entry) { fates.next() } else { None };
        if let (Some(Fate::Refused(text)), None) = (&fate, &refusal) {
            let (line, text) = (
                entry.line,
                report::printable(&String::from_utf8_lossy(text)),
            );
            let failure = Failure::error(format!("line {line}: {text}"));
            refusal = Some(stopped(failure, line));
        }
        report.add(entry, fate);
    }
    report.flush();
    refusal.map_or(Ok(()), Err)
}

/// `marline cli`, with the options with which it connects as this tool has.
fn cli_command(matches: &Matches, options: &Options, request: &Request) -> String {
    let connection = command_line::connection(options, &options.to_string());
    let mut text = format!("marline cli {connection}");
    // Without these options, the address is the default or comes from the environment.
    if !has_node(matches) {
        let others = connection.find(" --").map_or("", |at| &connection[at..]);
        text = format!("marline cli{others}");
    }
    match request.db {
        0 => text,
        db => format!("{text} -n {db}"),
    }
}
