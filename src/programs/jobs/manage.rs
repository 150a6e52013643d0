//! `marline jobs`: shows and changes jobs.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, ErrorKind, Write};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use super::job::{Job, JobId};
use super::queue::Queue;
use super::{Failure, arguments, texts};
use crate::client::error::Error;
use crate::compact::CollectMap;
use crate::tools::output::{counted, print_report};
use crate::tools::unix_time;

const PATIENCE: Duration = Duration::from_secs(10);

/// Runs `marline jobs`.
pub(super) fn run(args: &[String]) -> Result<(), Failure> {
    let matches = arguments::parse(args, &texts::JOBS)?;
    let words: Vec<&str> = matches.free.iter().map(String::as_str).collect();
    let id = |id: &&str| JobId::parse(id).map_err(Failure::usage);
    let mut queue = Queue::open(
        &arguments::client(&matches)?,
        &Arc::new(AtomicBool::new(false)),
        PATIENCE,
    )?;
    let text = match &words[..] {
        [] | ["list"] => list(&mut queue)?,
        ["show", job] => show(&id(job)?, &mut queue)?,
        ["log", job] => log(&id(job)?, None, &mut queue)?,
        ["log", job, task] => match task.parse() {
            Ok(task) => log(&id(job)?, Some(task), &mut queue)?,
            Err(_) => {
                return Err(Failure::usage(format!(
                    "'{task}' is not the number of a task"
                )));
            }
        },
        ["cancel", job] => cancel(&id(job)?, &mut queue)?,
        ["retry", job] => retry(&id(job)?, &mut queue)?,
        _ => {
            return Err(Failure::usage(
                "expected arguments: list, show ID, log ID [TASK], cancel ID or retry ID",
            ));
        }
    };
    if matches!(words[..], ["cancel" | "retry", _]) {
        print_report(&String::from_utf8_lossy(&text));
        return Ok(());
    }
    match io::stdout().write_all(&text) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

/// Reads the state of a job that must exist.
pub(super) fn find(job: &JobId, queue: &mut Queue) -> Result<Job, Failure> {
    let state = queue.job(job)?;
    state.ok_or_else(|| {
        Failure::error(format!(
            "there is no job {}: marline jobs lists them",
            job.as_str()
        ))
    })
}

/// The state of a job in a word.
fn state(job: &Job) -> &str {
    match job.text("state") {
        "running" if job.is_complete() => "finished",
        "running" if !job.is_planned() => "starting",
        "running"
            if job.number("failed") > 0
                && job.number("done") + job.number("failed") == job.number("tasks") =>
        {
            "failed"
        }
        state => state,
    }
}

fn age(job: &Job) -> String {
    let seconds = unix_time()
        .as_secs()
        .saturating_sub(job.number("created") / 1000);
    match seconds {
        0..=119 => format!("{seconds} s"),
        120..=7199 => format!("{} min", seconds / 60),
        7200..=172_799 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

fn list(queue: &mut Queue) -> Result<Vec<u8>, Failure> {
    let jobs = queue.jobs()?;
    let width = jobs
        .iter()
        .map(|(id, _)| id.as_str().len())
        .max()
        .unwrap_or_default()
        .max(3);
    let mut text = format!(
        "{:width$}  STATE      DONE/TASKS  FAILED  AGE      INPUT\n",
        "JOB"
    );
    for (id, job) in &jobs {
        let progress = format!("{}/{}", job.text("done"), job.text("tasks"));
        let (state, failed, age, input) =
            (state(job), job.text("failed"), age(job), job.text("input"));
        let _ = writeln!(
            text,
            "{:width$}  {state:9}  {progress:>10}  {failed:>6}  {age:7}  {input}",
            id.as_str()
        );
    }
    Ok(text.into_bytes())
}

/// Why the tasks that were set aside have failed.
pub(super) fn failures(
    job: &JobId,
    state: &Job,
    queue: &mut Queue,
) -> Result<BTreeMap<u64, String>, Error> {
    let messages = queue.messages(job, None)?.into_iter();
    let reasons = messages.filter(|(task, reason, _)| {
        !reason.is_empty() && state.fields.contains_key(&format!("aside:{task}"))
    });
    Ok(reasons
        .map(|(task, reason, _)| (task, reason))
        .collect_map())
}

fn show(id: &JobId, queue: &mut Queue) -> Result<Vec<u8>, Failure> {
    let job = find(id, queue)?;
    let mut text = format!(
        "job: {}\nstate: {}\nstarted: {} ago\ninput: {}\ntasks: {}\nfinished: {}\nfailed: {}\n",
        id.as_str(),
        state(&job),
        age(&job),
        job.text("input"),
        job.text("tasks"),
        job.text("done"),
        job.text("failed"),
    );
    if !job.text("reduce").is_empty() {
        let _ = writeln!(text, "results go to: {}", job.text("reduce"));
    }
    for (task, reason) in failures(id, &job, queue)? {
        let _ = writeln!(text, "task {task} has failed: {reason}");
    }
    Ok(text.into_bytes())
}

fn log(id: &JobId, task: Option<u64>, queue: &mut Queue) -> Result<Vec<u8>, Failure> {
    find(id, queue)?;
    let mut text = Vec::new();
    for (task, reason, messages) in queue.messages(id, task)? {
        let line = match reason.as_str() {
            "" => format!("task {task}:\n"),
            reason => format!("task {task}: {reason}\n"),
        };
        text.extend(line.into_bytes());
        text.extend_from_slice(&messages);
        if messages.last().is_some_and(|last| *last != b'\n') {
            text.push(b'\n');
        }
    }
    Ok(text)
}

fn cancel(id: &JobId, queue: &mut Queue) -> Result<Vec<u8>, Failure> {
    find(id, queue)?;
    queue.cancel(id)?;
    Ok(format!("{} was cancelled\n", id.as_str()).into_bytes())
}

fn retry(id: &JobId, queue: &mut Queue) -> Result<Vec<u8>, Failure> {
    find(id, queue)?;
    match queue.retry(id)? {
        Some(count) => Ok(format!("repeating {}\n", counted(count, "task")).into_bytes()),
        None => Err(Failure::error(format!(
            "{} is not running any more",
            id.as_str()
        ))),
    }
}
