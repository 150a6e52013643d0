//! `marline spread` without a prefix: the largest prefixes with advice and warnings, and the pending moves.

use indicatif::HumanBytes;

use super::follow::REPLY_TIMEOUT;
use super::report::{self, Row};
use crate::config::shell::quoted;
use crate::tools::connection::{Connection, Target};
use crate::tools::failure::Failure;
use crate::tools::options::Options;
use crate::tools::output::print;
use crate::tools::{EXIT_OK, command_line, members};

/// Prints the report.
pub(in crate::tools) fn run(options: &Options) -> Result<i32, Failure> {
    let target = Target::new(options)?.with_default_timeout(REPLY_TIMEOUT);
    let mut connection = Connection::open(&target, None)?;
    let (_, map) = members::name_and_map(&target, &mut connection)?;
    let prefixes = report::read(&mut connection, "CLUSTER PREFIXES")?;
    let ranges = report::read(&mut connection, "CLUSTER RANGES")?;
    let mut lines = vec![table(&prefixes)];
    lines.extend(warnings(&prefixes));
    lines.extend(
        ranges
            .iter()
            .filter(|it| it.text("state") != "stable")
            .map(Row::state),
    );
    let commands: Vec<String> = prefixes
        .iter()
        .filter_map(|it| it.command(&command_line::connection(options, &target.to_string())))
        .collect();
    if commands.is_empty() {
        lines.push("No further prefix is worth spreading.".to_owned());
    } else if map.active_nodes().len() <= map.replicas.into() {
        lines.push(format!(
            "Spreading saves memory only with more than {} nodes: add some with --join.",
            map.replicas
        ));
    }
    lines.extend(commands.iter().map(|it| format!("Next: {it}")));
    print((lines.join("\n") + "\n").as_bytes())?;
    Ok(EXIT_OK)
}

/// A line for each warning, with the prefixes that it concerns.
fn warnings(prefixes: &[Row]) -> Vec<String> {
    let mut all: Vec<(&str, Vec<String>)> = Vec::new();
    for row in prefixes {
        for text in row.warnings() {
            match all.iter_mut().find(|it| it.0 == text) {
                Some((_, names)) => names.push(quoted(row.prefix())),
                None => all.push((text, vec![quoted(row.prefix())])),
            }
        }
    }
    let line = |(text, names): (&str, Vec<String>)| {
        format!("If you spread {}: {text}.", names.join(" or "))
    };
    all.into_iter().map(line).collect()
}

fn table(prefixes: &[Row]) -> String {
    let cells = |it: &Row| {
        let rate = it.number("crossings_per_second");
        let crossing = match it.text("placement") {
            "main" => format!("{rate}/s ({} %)", it.number("crossing_percent")),
            _ => format!("{rate}/s"),
        };
        [
            quoted(it.prefix()),
            it.text("placement").to_owned(),
            it.number("keys").to_string(),
            HumanBytes(it.number("bytes")).to_string(),
            crossing,
            format!("{}: {}", it.text("advice"), it.text("reason")),
        ]
    };
    let mut rows = vec![
        [
            "prefix",
            "placement",
            "keys",
            "size",
            "crossing writes",
            "advice",
        ]
        .map(str::to_owned),
    ];
    rows.extend(prefixes.iter().map(cells));
    let width = |column: usize| rows.iter().map(|it| it[column].len()).max().unwrap_or(0);
    let line = |row: &[String; 6]| {
        let padded: Vec<String> = row
            .iter()
            .enumerate()
            .map(|(at, it)| format!("{it:0$}", width(at)))
            .collect();
        padded.join("  ").trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}
