//! `marline recover --report`, `--plan`, `--apply` and `--cancel`: the steps of a [recovery in place](Plan).

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::sync::Arc;

use super::survey::Survey;
use super::{drop_catalog, drop_damaged};
use crate::config::shell::word;
use crate::directory::files::{BACKUPS, Files};
use crate::directory::opening;
use crate::directory::recover::apply::{self, Applied};
use crate::directory::recover::plan::{Plan, Remains};
use crate::directory::recover::report;
use crate::directory::recover::strays::PARTIAL_PREFIX;
use crate::disk::encryption::Keyring;
use crate::disk::real::Lock;
use crate::tools::EXIT_OK;
use crate::tools::history::time;
use crate::tools::offline::{CommandLine, ToolError, open_keyrings, print, usage_error};
use crate::tools::options::table::OF_CONNECTIONS;
use crate::tools::options::values::reject;
use crate::tools::output::counted;
use crate::tools::streams::Input;
use crate::topology::map::{META, shard_name};

/// A step of the recovery.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Report,
    Plan,
    Apply,
    Cancel,
    /// No step of a recovery in place, but with the same arguments.
    DropDamaged,
    /// Neither is this.
    DropCatalog,
}

/// A locked data directory.
struct Directory {
    files: Files,
    _lock: Lock,
}

impl Step {
    /// The step that a command line selects, if any.
    pub(super) fn of(line: &CommandLine) -> Result<Option<Step>, ToolError> {
        let steps = [
            ("report", Step::Report),
            ("plan", Step::Plan),
            ("apply", Step::Apply),
            ("cancel", Step::Cancel),
            ("drop-damaged", Step::DropDamaged),
            ("drop-catalog", Step::DropCatalog),
        ];
        let given: Vec<(&str, Step)> = steps
            .into_iter()
            .filter(|it| line.matches.opt_present(it.0))
            .collect();
        let (arguments, keyrings) = (
            line.matches.free.len(),
            line.matches.opt_count("encryption-keys"),
        );
        let error = match given[..] {
            [] => reject(
                &line.matches,
                "incomplete backup-keys",
                "belongs to a recovery in place: begin with --report",
            )
            .err(),
            [(_, Step::Plan)] => {
                (arguments == 0).then(|| "expected one argument or more: REPORT".to_owned())
            }
            [_] if keyrings > 1 => {
                Some("a node has one keyring; --backup-keys names that of the reports".to_owned())
            }
            [(_, Step::Apply)] => {
                (arguments < 2).then(|| "expected arguments: DIR REPORT ...".to_owned())
            }
            [_] if arguments != 1 => Some("expected one argument: DIR".to_owned()),
            [(step, _)] => {
                let names = format!("{OF_CONNECTIONS} force incomplete");
                reject(
                    &line.matches,
                    &names,
                    &format!("has no effect with --{step}"),
                )
                .err()
            }
            [(one, _), (other, _), ..] => Some(format!("--{one} and --{other} are separate steps")),
        };
        match error {
            Some(error) => Err(usage_error(error)),
            None => Ok(given.first().map(|it| it.1)),
        }
    }

    /// Takes the step.
    pub(super) fn run(self, line: &CommandLine) -> Result<i32, ToolError> {
        let shared = line
            .matches
            .opt_str("backup-keys")
            .map(|path| opening::open_keyring(Path::new(&path), false, 0));
        let shared = shared.transpose()?;
        let shared = shared.as_ref().map(|it| &it.keyring);
        match self {
            Step::Report => write_report(line, shared),
            Step::Plan => print_plan(line, shared),
            Step::Apply => apply_plan(line, shared),
            Step::DropDamaged => Directory::open(line).and_then(|it| drop_damaged::run(&it.files)),
            Step::DropCatalog => Directory::open(line).and_then(|it| drop_catalog::run(&it.files)),
            Step::Cancel => Directory::open(line)
                .and_then(|it| report::cancel(&it.files, shared))
                .map(|was_reported| {
                    print(match was_reported {
                        true => "cancelled the report: start this node as before",
                        false => "this directory waits for no plan; nothing was changed",
                    });
                }),
        }?;
        Ok(EXIT_OK)
    }
}

impl Directory {
    /// Opens the directory that is the first argument.
    fn open(line: &CommandLine) -> Result<Directory, String> {
        let path = Path::new(&line.matches.free[0]);
        opening::open_existing(path)?;
        let (mut files, lock) = opening::open_for_tool(path)?;
        let keyring = line.matches.opt_str("encryption-keys");
        files.keys = keyring
            .map(|it| opening::open_keyring(Path::new(&it), false, 0))
            .transpose()?;
        Ok(Directory { files, _lock: lock })
    }
}

fn write_report(line: &CommandLine, shared: Option<&Arc<Keyring>>) -> Result<(), String> {
    if io::stdout().is_terminal() {
        return Err(
            "stdout is a terminal: redirect the report into a file; nothing was changed".to_owned(),
        );
    }
    let (directory, mut stdout) = (Directory::open(line)?, io::stdout().lock());
    for name in report::create(&directory.files, shared)? {
        let file = File::open(Path::new(&line.matches.free[0]).join(name));
        let copied = file
            .and_then(|mut file| io::copy(&mut file, &mut stdout))
            .and_then(|_| stdout.flush());
        copied.map_err(|error| {
            format!(
                "cannot write the report to stdout: {error}; repeat the command, or use --cancel"
            )
        })?;
    }
    Ok(())
}

/// The plan for the reports in these files.
fn read_plan(
    line: &CommandLine,
    paths: &[String],
    shared: Option<&Arc<Keyring>>,
) -> Result<Plan, String> {
    let mut keyrings = open_keyrings(&line.matches.opt_strs("encryption-keys"))?;
    keyrings.extend(shared.cloned());
    let mut reports = Vec::new();
    for path in paths {
        let input = Input::open(Path::new(path))?;
        reports.extend(report::read(&input.disk(), &input.name, &keyrings)?);
    }
    Plan::of(reports)
}

/// Checks that the plan loses no more than the failure has, and than the operator has accepted.
fn check(line: &CommandLine, plan: &Plan) -> Result<(), String> {
    // A recovered node stops all running members of the former cluster, also those that have a report.
    let (former, survey) = (&plan.former, Survey::ask(line, &plan.former)?);
    let running = survey.last_entries.keys().map(|node| {
        let state = match plan.map.nodes.contains_key(node) {
            true => "is running in the former cluster",
            false => "is running, but has no report",
        };
        format!("{} {state}", former.describe(*node))
    });
    let unknown = survey.unknown.iter().map(|(&node, reason)| {
        format!(
            "a node is running at the address of {} ({reason})",
            former.describe(node)
        )
    });
    for text in running.chain(unknown) {
        if !line.matches.opt_present("force") {
            return Err(format!(
                "{text}; nothing was changed. Stop each remaining member, and use its report. --force continues anyway"
            ));
        }
        line.warn(&text);
    }
    match plan.lost_shards() {
        shards if !shards.is_empty() && !line.matches.opt_present("incomplete") => Err(format!(
            "the shards {shards:?} have no replica left; nothing was changed. Add the report of a node that has them, or \
             restore a backup. --incomplete continues without their keys, which marline import --lost-keys then takes \
             from a backup"
        )),
        _ => Ok(()),
    }
}

fn print_plan(line: &CommandLine, shared: Option<&Arc<Keyring>>) -> Result<(), String> {
    let plan = read_plan(line, &line.matches.free, shared)?;
    for &node in plan.former.nodes.keys() {
        let fate = match plan.map.nodes.contains_key(&node) {
            true => "remains",
            false => "has no report, and is removed",
        };
        print(&format!("{}: {fate}", plan.former.describe(node)));
    }
    for (&shard, group) in &plan.groups {
        let (name, replicas) = (
            shard_name(shard),
            counted(plan.map.voters(shard).len() as u64, "replica"),
        );
        print(&match group.remains {
            Remains::Majority => format!("shard {name}: has all acknowledged writes; continues with {replicas}"),
            _ if shard == META => "shard meta: has lost its majority; continues with the latest known users, functions and settings".to_owned(),
            Remains::Minority(0) => format!("shard {name}: has lost its majority, and may lack all writes; continues with {replicas}"),
            Remains::Minority(at_ms) => format!(
                "shard {name}: has lost its majority, and may lack writes after {}; continues with {replicas}",
                time::format(at_ms)
            ),
            Remains::Nothing => format!("shard {name}: has no replica left; continues without its keys"),
        });
    }
    plan.warnings
        .iter()
        .for_each(|text| print(&format!("warning: {text}")));
    check(line, &plan)?;
    let (nodes, keys) = (
        counted(plan.map.nodes.len() as u64, "node"),
        counted(plan.keys(), "key"),
    );
    print(&format!(
        "--apply on {nodes} recovers about {keys} into the new cluster {:016x}",
        plan.map.cluster
    ));
    Ok(())
}

fn apply_plan(line: &CommandLine, shared: Option<&Arc<Keyring>>) -> Result<(), String> {
    let (path, directory) = (Path::new(&line.matches.free[0]), Directory::open(line)?);
    let plan = read_plan(line, &line.matches.free[1..], shared)?;
    check(line, &plan)?;
    let Applied {
        node,
        strays,
        has_cancelled,
    } = apply::apply(&plan, &directory.files, shared)?;
    if has_cancelled {
        let text = "this node had applied these reports before, so its later report is cancelled. For another \
                    recovery, report all nodes again";
        line.warn(text);
    }
    plan.warnings.iter().for_each(|text| line.warn(text));
    let (cluster, replicas) = (
        plan.map.cluster,
        counted(plan.map.replicas_on(node).len() as u64, "replica"),
    );
    print(&format!(
        "recovered {} with {replicas} into the new cluster {cluster:016x}; start it when all nodes are recovered",
        plan.map.describe(node)
    ));
    for name in strays {
        let keyring = line
            .matches
            .opt_str("backup-keys")
            .or(line.matches.opt_str("encryption-keys"));
        let (keys, moment) = match name.starts_with(PARTIAL_PREFIX) {
            true => ("an interrupted copy of keys", "After all other imports"),
            false => (
                "keys that a move has given to other shards",
                "When the cluster runs",
            ),
        };
        print(&format!(
            "this node had {keys}. {moment}, and before the application starts, import this file and \
             remove it: marline import --no-overwrite{} {} {}",
            keyring.map_or(String::new(), |it| format!(
                " --encryption-keys {}",
                word(&it)
            )),
            plan.map.nodes[&node].address.for_clients(),
            word(&path.join(BACKUPS).join(name).to_string_lossy())
        ));
    }
    Ok(())
}
