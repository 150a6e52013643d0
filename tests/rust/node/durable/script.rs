//! Scripts of commands, the outcome of each step, and the check of a node against them.
//!
//! A step is a line of a script: commands separated by ` ; ` with one reply line each, or `sleep` and milliseconds. The
//! last reply of a step decides its outcome.

use std::time::Duration;

use fastrand::Rng;
use simulation::disk::SimDisk;

use super::world::{Client, Disks, World};

/// After this time, every key with a short expiry in a script has expired.
const EXPIRY: Duration = Duration::from_millis(200);
/// How long a step may take without a fault.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Rejected writes after which the disk gets space again.
const REJECTIONS_MAX: usize = 5;
/// Steps that are sent without waiting for replies.
const WINDOW_MAX: usize = 4;

/// One line of a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Commands, one per line.
    Commands(String),
    Sleep(Duration),
}

/// The outcome of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Acknowledged, with these reply lines.
    Done(String),
    /// Rejected with an error: not applied.
    Rejected,
    /// Sent without a reply: applied or not.
    Unknown,
    /// Sent without a reply, and found to be applied after a restart.
    Applied,
}

/// The steps that were sent, with their outcomes.
pub type History = Vec<(Step, Outcome)>;

pub fn parse(text: &str) -> Vec<Step> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    lines
        .map(|line| match line.strip_prefix("sleep ") {
            Some(ms) => Step::Sleep(Duration::from_millis(ms.parse().unwrap())),
            None => Step::Commands(line.replace(" ; ", "\n") + "\n"),
        })
        .collect()
}

/// Returns about `count` random steps. Each value contains the number of its step.
pub fn random(rng: &mut Rng, count: usize, special: &[&str]) -> Vec<Step> {
    let mut text = String::new();
    for number in 0..count {
        let key = |rng: &mut Rng| format!("key-{}", rng.u8(..12));
        let (a, b, c) = (key(rng), key(rng), key(rng));
        let value = format!("canary-{number}");
        let line = match rng.u8(..40) {
            0..=7 => format!("SET {a} {value}"),
            8..=10 => format!("APPEND {a} +{value}"),
            11..=14 => format!("INCR number-{}", rng.u8(..4)),
            15..=16 => format!("INCR {a}"),
            17 => format!("DEL {a} {b}"),
            18..=20 => format!("MSET {a} {value} {b} {value} {c} {value}"),
            21..=23 => format!("MULTI ; SET {a} {value} ; APPEND {b} +{value} ; GET {b} ; EXEC"),
            24..=25 => format!("MULTI ; SET {a} {value} ; RENAME {a} {b} ; INCR number-1 ; EXEC"),
            26..=28 => format!("RENAME {a} {b}"),
            29 => format!("COPY {a} {b} REPLACE"),
            30 => format!("SET {a} {value} PX 20\nsleep 40\nAPPEND {a} +{value}"),
            31 => format!("SET {a} {value} EX 100000"),
            32 => format!("PERSIST {a}"),
            33 => format!("MSETNX {a} {value} {b} {value}"),
            34 => format!("SETBIT bits {} 1", rng.u8(..)),
            35 => format!("GET {a}"),
            36 => format!("MGET {a} {b} {c}"),
            37 if rng.u8(..4) == 0 => "FLUSHALL".to_owned(),
            _ => match special.is_empty() {
                true => format!("GETSET {a} {value}"),
                false => special[rng.usize(..special.len())].replace('#', &number.to_string()),
            },
        };
        text.push_str(&line);
        text.push('\n');
    }
    parse(&text)
}

/// Runs a script until it ends or the node stops. Sends a few steps at a time without waiting for replies in between.
/// If `disk` is full, it gets space again after some writes were rejected or had to wait.
pub fn play(world: &mut World, steps: &[Step], rng: &mut Rng, disk: Option<&SimDisk>) -> History {
    let client = line_client(world);
    let mut history = History::new();
    let mut rejections = 0;
    let mut rest = steps;
    while !rest.is_empty() && !world.has_stopped {
        let commands = rest
            .iter()
            .take_while(|step| matches!(step, Step::Commands(_)));
        let count = rng.usize(1..=WINDOW_MAX).min(commands.count()).max(1);
        let (window, later) = rest.split_at(count);
        rest = later;
        let outcomes = play_window(world, client, window, disk);
        rejections += outcomes
            .iter()
            .filter(|outcome| **outcome == Outcome::Rejected)
            .count();
        history.extend(window.iter().cloned().zip(outcomes));
        if let Some(disk) = disk.filter(|_| rejections >= REJECTIONS_MAX) {
            free_space(world, disk);
            rejections = 0;
        }
    }
    history
}

/// Connects a client with replies in the format LINE.
pub fn line_client(world: &mut World) -> Client {
    let client = world.connect();
    world.request(client, "HELLO LINE");
    client
}

fn play_window(
    world: &mut World,
    client: Client,
    window: &[Step],
    disk: Option<&SimDisk>,
) -> Vec<Outcome> {
    let mut lines_of = Vec::new();
    for step in window {
        match step {
            Step::Commands(text) => {
                world.send(client, text);
                lines_of.push(text.lines().count());
            }
            Step::Sleep(time) => {
                world.run_for(*time);
                lines_of.push(0);
            }
        }
    }
    let expected: usize = lines_of.iter().sum();
    let mut received = String::new();
    let mut has_replies = |world: &mut World| {
        received.push_str(&world.received(client));
        received.lines().count() >= expected
    };
    if !world.run_within(TIMEOUT, &mut has_replies) {
        free_space(world, disk.expect("every step gets a reply in time"));
        assert!(
            world.run_within(TIMEOUT, &mut has_replies),
            "the disk has space again"
        );
    }
    // An incomplete last line is not a reply.
    let complete = received.rfind('\n').map_or("", |end| &received[..=end]);
    let mut lines = complete.lines();
    let outcomes = lines_of.into_iter().map(|count| {
        let reply: Vec<&str> = lines.by_ref().take(count).collect();
        match reply.last() {
            _ if reply.len() < count => Outcome::Unknown,
            Some(last) if last.starts_with('-') => Outcome::Rejected,
            _ => Outcome::Done(reply.join("\n")),
        }
    });
    outcomes.collect()
}

/// Checks that reads work while the disk is full, and gives the disk space. Writes are accepted again soon after.
fn free_space(world: &mut World, disk: &SimDisk) {
    let client = line_client(world);
    let reply = world.request(client, "EXISTS nothing");
    assert!(
        reply == "0" || world.has_stopped,
        "reads must work on a full disk: {reply}"
    );
    disk.heal();
    disk.limit(u64::MAX);
    world.close(client);
    world.run_for(Duration::from_secs(3));
}

/// The data that a node must have after these steps.
struct Expected {
    /// The data after all acknowledged steps, then after each further step with an unknown outcome.
    dumps: Vec<String>,
}

impl Expected {
    fn of(history: &History) -> Expected {
        let done: Vec<&(Step, Outcome)> = (history.iter())
            .filter(|(_, outcome)| *outcome != Outcome::Rejected)
            .collect();
        let known = done
            .iter()
            .position(|(_, outcome)| *outcome == Outcome::Unknown)
            .unwrap_or(done.len());
        let mut model = World::in_memory();
        let client = line_client(&mut model);
        for (step, outcome) in &done[..known] {
            let expected_reply = run_step(&mut model, client, step);
            let is_expected = match outcome {
                Outcome::Done(reply) => *reply == expected_reply || is_file_command(step),
                _ => true,
            };
            assert!(
                is_expected,
                "{step:?}: got {outcome:?}, expected {expected_reply:?}"
            );
        }
        let mut dumps = vec![dump_after_expiry(&mut model)];
        for (step, outcome) in &done[known..] {
            assert!(
                *outcome == Outcome::Unknown || matches!(step, Step::Sleep(_)),
                "{step:?} got a reply, and an earlier step did not"
            );
            run_step(&mut model, client, step);
            dumps.push(dump_after_expiry(&mut model));
        }
        Expected { dumps }
    }
}

fn run_step(world: &mut World, client: Client, step: &Step) -> String {
    match step {
        Step::Commands(text) => {
            world.send(client, text);
            let reply = world.lines(client, text.lines().count());
            reply.trim_end_matches('\n').to_owned()
        }
        Step::Sleep(time) => {
            world.run_for(*time);
            String::new()
        }
    }
}

/// Whether the reply to a step is different on an in-memory node.
fn is_file_command(step: &Step) -> bool {
    let words = ["SAVE", "BGSAVE", "BACKUP", "KEY"];
    matches!(step, Step::Commands(text) if words.iter().any(|word| text.starts_with(word)))
}

/// Returns the data of a node after all keys with a short expiry have expired.
pub fn dump_after_expiry(world: &mut World) -> String {
    world.run_for(EXPIRY);
    world.dump()
}

/// Checks that a node started on these disks has every acknowledged step, and of the steps with unknown outcome a
/// prefix, each applied completely or not at all.
pub fn check(disks: &Disks, history: &History, what: &str) {
    let mut world = World::start(disks);
    assert_eq!(world.fatal(), None, "{what}");
    let dump = dump_after_expiry(&mut world);
    applied_count(&dump, history, disks, what);
}

/// Returns how many steps with unknown outcome were applied, according to a dump.
fn applied_count(dump: &str, history: &History, disks: &Disks, what: &str) -> usize {
    let expected = Expected::of(history);
    let found = expected.dumps.iter().position(|expected| expected == dump);
    found.unwrap_or_else(|| {
        panic!(
            "{what}: the node has\n{dump}expected one of\n{}\n{history:#?}\n{:?}",
            expected.dumps.join("or\n"),
            disks.data
        )
    })
}

/// Replaces unknown outcomes by what a restarted node shows, so that more steps can follow.
pub fn resolve(world: &mut World, history: &mut History, disks: &Disks, what: &str) {
    let mut left = applied_count(&dump_after_expiry(world), history, disks, what);
    for (_, outcome) in history.iter_mut() {
        if *outcome == Outcome::Unknown {
            *outcome = match left {
                0 => Outcome::Rejected,
                _ => Outcome::Applied,
            };
            left = left.saturating_sub(1);
        }
    }
    // The dump took this much time.
    history.push((Step::Sleep(EXPIRY), Outcome::Done(String::new())));
}
