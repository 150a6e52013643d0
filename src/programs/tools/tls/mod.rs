//! `marline tls init DIR --nodes HOSTS`: creates a certificate authority, and the certificates of nodes.

use std::path::Path;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::EXIT_OK;
use super::offline::{CommandLine, ToolError, print, run_tool, usage_error};
use super::options::table;
use crate::tls::create::{self, CA, Date, NodeFiles, Role};

const USAGE: &str = "\
Usage: marline tls init DIR --nodes HOST,HOST,… [--clients NAME,NAME,…] [--days DAYS]

Creates in DIR a private certificate authority, and a certificate for each node. HOST is the name or address by
which clients and other nodes connect to it; the list of --cluster is accepted, too. Every certificate is also
valid for localhost. Existing files are never changed: run it again to add nodes, or to renew a certificate after
removing its two files. --clients creates client certificates, for nodes with --tls-auth-clients.

Exit codes: 0 done · 1 failed · 2 usage";
/// The longest validity that all clients accept.
const DAYS: &str = "825";
const DAYS_MAX: u64 = 36_500;

/// Runs the tool with the arguments after `marline tls`, and returns the exit code.
pub fn run(args: &[String]) -> i32 {
    run_tool(
        "tls",
        USAGE,
        &table::of_offline("tls"),
        args,
        create_certificates,
    )
}

fn create_certificates(line: &CommandLine) -> Result<i32, ToolError> {
    let matches = &line.matches;
    let [action, directory] = matches.free.as_slice() else {
        return Err(usage_error("expected arguments: init DIR --nodes HOSTS"));
    };
    if action != "init" {
        return Err(usage_error(format!("unknown action '{action}'")));
    }
    let days = matches.opt_str("days").unwrap_or_else(|| DAYS.to_owned());
    let Some(days) = days
        .parse()
        .ok()
        .filter(|days| (1..=DAYS_MAX).contains(days))
    else {
        return Err(usage_error(format!(
            "--days is a number from 1 to {DAYS_MAX}"
        )));
    };
    let names = |option: &str| {
        let list = matches.opt_str(option);
        let names = list.map_or(Ok(Vec::new()), |list| create::parse_hosts(&list));
        names.map_err(|error| usage_error(format!("--{option}: {error}")))
    };
    let hosts = names("nodes")?;
    let clients = names("clients")?;
    if hosts.is_empty() && clients.is_empty() {
        return Err(usage_error(
            "--nodes is required, for example --nodes node-1,node-2,node-3",
        ));
    }
    let directory = Path::new(directory);
    let create = |role, names: &[String]| create::create_for(role, directory, names, days, today());
    let nodes = create(Role::Node, &hosts)?;
    let clients = create(Role::Client, &clients)?;
    print(&report(directory, &nodes, &clients, days));
    Ok(EXIT_OK)
}

fn today() -> Date {
    let today = Timestamp::now().to_zoned(TimeZone::UTC).date();
    let part = |part: i8| u8::try_from(part).unwrap_or(1);
    (today.year().into(), part(today.month()), part(today.day()))
}

/// The files, and what to do with them.
fn report(directory: &Path, nodes: &[NodeFiles], clients: &[NodeFiles], days: u64) -> String {
    let mut text = String::new();
    for node in nodes.iter().chain(clients) {
        let (host, certificate) = (&node.host, node.certificate.display());
        text += &match node.is_new {
            true => format!("{host}: created {certificate}, valid for {days} days\n"),
            false => format!("{host}: kept {certificate}\n"),
        };
    }
    let (directory, ca) = (directory.display(), directory.join(CA));
    let ca = ca.display();
    if let Some(NodeFiles {
        host,
        certificate,
        key,
        ..
    }) = nodes.first()
    {
        let (certificate, key) = (certificate.display(), key.display());
        text += &format!(
            "\nCopy {ca} and its own two files to each node, and start it with them:\n  \
             marline --tls-cert {certificate} --tls-key {key} --tls-ca {ca} …\n\
             Clients need {ca} only:\n  \
             marline cli --tls-ca {ca} -h {host}\n\
             Keep {directory}/ca-key.pem secret: it can issue further certificates. No node needs it.\n"
        );
    }
    text
}
