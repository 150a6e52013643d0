//! Tasks and jobs as keys of a cluster, and the scripts that change them.
//!
//! The tag `{PROGRAM}` puts all keys of a program into one shard, so that each step is one atomic script:
//!
//! ```text
//! marline:tasks:{PROGRAM}     stream: the job and the number of each task, with the group `workers`
//! marline:jobs                hash: the creation times of all jobs
//! OWNER:jobs                  hash: the same for the jobs of one user
//! OWNER:job:{PROGRAM}:ID      hash: counters and settings of a job
//! OWNER:inputs:{PROGRAM}:ID   hash: the input of each unfinished task, by the id of its entry
//! OWNER:results:{PROGRAM}:ID  stream: one entry for each task that is finished or set aside
//! OWNER:log:{PROGRAM}:ID      stream: messages of the program and reasons of failures
//! OWNER:part:{PROGRAM}:…      strings: the beginning of a long output
//! ```
//!
//! **Users are separated.** `OWNER` is the [prefix of a user](Owner::key). All users append to the first two keys.
//! These therefore hold no data, and an entry is a task only if its job has an input under the id of the entry.
//!
//! **A task is finished once.** A worker that has finished a task acknowledges its entry, and only the first
//! acknowledgement stores a result. So a script can be repeated if its outcome is unknown, and a worker that was
//! believed dead changes nothing. **A running task is pending.** Its worker resets the idle time every 2 s;
//! after 10 s of silence another worker takes the task over. A task that is repeated later belongs to the consumer
//! `retry`, with an idle time that ends the pause. The delivery count of an entry is the number of workers that
//! have taken the task and not reported: after three of them it is set aside, since it may have ended them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

use super::job::{Job, JobId, Owner};
use super::replies::{
    Entry, contains, entries, entry_of, fields, is_temporary, is_temporary_reply, lossy, number,
};
use super::retry::{self, RETRY_PAUSE};
use super::scripts;
use crate::client::Client;
use crate::client::builder::Builder;
use crate::client::error::{Cause, Error};
use crate::compact::{CollectMap, CompactSort};
use crate::tools::resp;
use crate::wire::decode::Value;

/// After this time without a sign of life from its worker, a task is taken over.
const SILENCE: Duration = Duration::from_secs(10);
/// Time between two searches for tasks of silent workers.
const TAKEOVER_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two signs of life of a slot without a task.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// An id after those of all tasks.
const NO_ENTRY: &str = "9223372036854775807-0";
/// How long a request waits for a task or a result.
const BLOCK_MS: &str = "1000";
/// Jobs, results and messages are kept for this time after the last change, in seconds.
const KEPT_SECONDS: &str = "604800";
/// The same for a job whose results were delivered.
const DELIVERED_KEPT_SECONDS: &str = "86400";
/// A consumer without a task that was silent for this time belongs to a worker that has ended.
const CONSUMER_IDLE_MAX: Duration = Duration::from_secs(3600);
/// How often a program that fails is tried.
const ATTEMPTS_MAX: &str = "4";

/// What [`Queue::find_other_type`] does with a key that the user may not read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unreadable {
    /// It counts as a string: the user may still be allowed to set it.
    Passes,
    /// It is an error.
    Fails,
}

fn tasks_key(program: &str) -> String {
    format!("marline:tasks:{{{program}}}")
}

/// The hash with the creation time of each job of a user, in ms since the Unix epoch. That of the default user lists
/// the jobs of all users.
fn jobs_key(owner: &Owner) -> String {
    owner.key("jobs")
}

/// The keys of the scripts that end or repeat a task: the queue, and the state, results and inputs of the job.
fn script_keys(job: &JobId) -> [String; 4] {
    [
        tasks_key(job.program()),
        job.key("job"),
        job.key("results"),
        job.key("inputs"),
    ]
}

/// The error for an error reply within a pipeline. If it is temporary, the pipeline is repeated.
fn pipeline_error(client: &Client, text: Vec<u8>) -> Error {
    let node = client.node().to_owned();
    match is_temporary_reply(&text) {
        true => Error::UnknownOutcome {
            node,
            cause: Cause::ErrorReply(text),
            replies: Vec::new(),
        },
        false => Error::Rejected { node, text },
    }
}

/// An entry of the stream of tasks that a worker has taken. [`Queue::load`] returns its task.
#[derive(Debug)]
pub(super) struct Claim {
    entry: Entry,
    /// Number of workers that have taken it and not reported.
    pub(super) silent_workers: u64,
    /// The consumer that had it before; empty if there was none.
    pub(super) previous: String,
}

impl Claim {
    /// An entry that no worker had before.
    fn first(entry: Entry) -> Claim {
        Claim {
            entry,
            silent_workers: 0,
            previous: String::new(),
        }
    }
}

/// A task that is running.
#[derive(Debug, Clone)]
pub(super) struct Lease {
    pub(super) consumer: String,
    pub(super) entry: String,
    pub(super) job: JobId,
}

/// A task that a worker has taken.
#[derive(Debug, Clone)]
pub(super) struct Task {
    /// The id of its entry.
    pub(super) entry: String,
    pub(super) job: JobId,
    /// Its number in the job, from 0.
    pub(super) number: u64,
    /// From 1.
    pub(super) attempt: u64,
    /// See [`input`](super::input).
    pub(super) input: Vec<u8>,
}

/// The stored output of a task: the parts, then the rest.
#[derive(Debug, Clone, Default)]
pub(super) struct Output {
    pub(super) rest: Vec<u8>,
    pub(super) prefix: String,
    pub(super) parts: u64,
}

/// What became of a task.
#[derive(Debug)]
pub(super) struct TaskResult {
    /// The id of its entry.
    pub(super) entry: String,
    pub(super) task: u64,
    /// The output, or why the task was set aside.
    pub(super) output: Result<Output, String>,
}

/// A connection to the tasks of a cluster.
#[derive(Debug)]
pub(super) struct Queue {
    client: Client,
    /// Ends the waiting for the cluster.
    stop: Arc<AtomicBool>,
    /// How long a cluster that does not answer is waited for.
    patience: Duration,
    /// When tasks of silent workers were last searched.
    searched: Option<Instant>,
    /// When the slot last reported that it waits for a task.
    reported: Option<Instant>,
    /// A reply was lost: a task may belong to the consumer without its knowledge.
    is_uncertain: bool,
}

impl Queue {
    /// Connects. Setting `stop` ends the waiting for a cluster that does not answer, as does `patience`.
    pub(super) fn open(
        config: &Builder,
        stop: &Arc<AtomicBool>,
        patience: Duration,
    ) -> Result<Queue, Error> {
        Ok(Queue {
            client: config.clone().connect()?,
            stop: Arc::clone(stop),
            patience,
            searched: None,
            reported: None,
            is_uncertain: false,
        })
    }

    /// Connects as soon as the cluster answers. Setting `stop` ends the waiting.
    pub(super) fn open_when_ready(
        config: &Builder,
        stop: &Arc<AtomicBool>,
    ) -> Result<Queue, Error> {
        let open = || Queue::open(config, stop, Duration::MAX);
        retry::repeat(stop, Duration::MAX, open, |error, _| {
            log::info!("waiting for the cluster: {error}");
        })
    }

    /// Executes a command that may be executed twice, until there is a reply.
    pub(super) fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Result<Value, Error> {
        self.repeat(|client| client.call(args))
    }

    /// Repeats `attempt` while the cluster does not answer.
    fn repeat<T>(&mut self, attempt: impl Fn(&mut Client) -> Result<T, Error>) -> Result<T, Error> {
        let attempt = || attempt(&mut self.client);
        retry::repeat(&self.stop, self.patience, attempt, |error, is_first| {
            if is_first {
                log::info!("waiting for the cluster: {error}");
            }
        })
    }

    /// The position of the first of these keys that has another type than a string.
    pub(super) fn find_other_type(
        &mut self,
        keys: &[Vec<u8>],
        unreadable: Unreadable,
    ) -> Result<Option<usize>, Error> {
        self.repeat(|client| {
            let mut pipeline = client.pipeline();
            for key in keys {
                pipeline.add(&[b"STRLEN", &key[..]]);
            }
            for (at, reply) in pipeline.run()?.into_iter().enumerate() {
                let Value::Error(text) = reply else {
                    continue;
                };
                if text.starts_with(b"WRONGTYPE") {
                    return Ok(Some(at));
                }
                if is_temporary_reply(&text) || unreadable == Unreadable::Fails {
                    return Err(pipeline_error(client, text));
                }
            }
            Ok(None)
        })
    }

    /// Sets keys: pairs of name and value.
    pub(super) fn set_all(&mut self, pairs: &[Vec<u8>]) -> Result<(), Error> {
        self.repeat(|client| {
            let mut pipeline = client.pipeline();
            for pair in pairs.chunks(2) {
                pipeline.add(&[b"SET", &pair[0][..], &pair[1]]);
            }
            let error = pipeline.run()?.into_iter().find_map(|reply| match reply {
                Value::Error(text) => Some(text),
                _ => None,
            });
            error.map_or(Ok(()), |text| Err(pipeline_error(client, text)))
        })
    }

    fn eval(&mut self, script: &str, keys: &[&str], args: &[&[u8]]) -> Result<Value, Error> {
        let count = keys.len().to_string();
        self.call(&scripts::eval_words(script, &count, keys, args))
    }

    /// Creates the group of workers of a program unless it exists.
    pub(super) fn prepare(&mut self, program: &str) -> Result<(), Error> {
        let key = tasks_key(program);
        match self.call(&["XGROUP", "CREATE", &key, "workers", "0", "MKSTREAM"]) {
            Err(Error::Rejected { text, .. }) if text.starts_with(b"BUSYGROUP") => Ok(()),
            result => result.map(drop),
        }
    }

    /// The owner of the jobs that this connection starts.
    pub(super) fn owner(&mut self) -> Result<Owner, Error> {
        let user = self.call(&["ACL", "WHOAMI"])?;
        Ok(Owner::of_user(user.text().unwrap_or_default()))
    }

    /// Creates a job with these fields, without tasks.
    pub(super) fn create(
        &mut self,
        job: &JobId,
        now_ms: u64,
        fields: &[(&str, &str)],
    ) -> Result<(), Error> {
        self.prepare(job.program())?;
        let (key, now) = (job.key("job"), now_ms.to_string());
        let mut words = vec!["HSET", &key, "state", "running", "tasks", "0", "done", "0"];
        words.extend(["failed", "0", "created", &now, "separate_inputs", "1"]);
        words.extend(fields.iter().flat_map(|(name, value)| [*name, *value]));
        self.call(&words)?;
        self.call(&["EXPIRE", &key, KEPT_SECONDS])?;
        self.call(&["HSETNX", &jobs_key(&Owner::default()), job.as_str(), &now])?;
        if !job.owner().is_default() {
            self.call(&["HSETNX", &jobs_key(job.owner()), job.as_str(), &now])?;
        }
        Ok(())
    }

    /// Adds tasks, of which the first has the number `first`. Returns whether the job is running.
    pub(super) fn submit(
        &mut self,
        job: &JobId,
        first: u64,
        inputs: &[Vec<u8>],
    ) -> Result<bool, Error> {
        let (tasks, first) = (tasks_key(job.program()), first.to_string());
        let mut args = [job.as_str(), &first, KEPT_SECONDS]
            .map(str::as_bytes)
            .to_vec();
        args.extend(inputs.iter().map(Vec::as_slice));
        let reply = self.eval(
            scripts::SUBMIT,
            &[&tasks, &job.key("job"), &job.key("inputs")],
            &args,
        )?;
        Ok(reply == Value::Int(1))
    }

    /// Sets fields of a job.
    pub(super) fn set(&mut self, job: &JobId, name: &str, value: &str) -> Result<(), Error> {
        self.call(&["HSET", &job.key("job"), name, value]).map(drop)
    }

    /// Returns the state of a job, or `None` if there is no such job.
    pub(super) fn job(&mut self, job: &JobId) -> Result<Option<Job>, Error> {
        let value = self.call(&["HGETALL", &job.key("job")])?;
        let fields = fields(value).into_iter();
        let fields: BTreeMap<_, _> = fields
            .map(|(name, value)| (name, lossy(&value)))
            .collect_map();
        Ok((!fields.is_empty()).then_some(Job { fields }))
    }

    /// Returns the jobs of all users, or without the permission for that the own ones; the oldest first. Forgets those
    /// that have expired.
    pub(super) fn jobs(&mut self) -> Result<Vec<(JobId, Job)>, Error> {
        let mut key = jobs_key(&Owner::default());
        if self.eval(scripts::MAY_READ, &[], &[key.as_bytes()])? != Value::Int(1) {
            key = jobs_key(&self.owner()?);
        }
        let value = self.call(&["HGETALL", &key])?;
        let mut found = Vec::new();
        for name in fields(value).into_keys() {
            let Ok(id) = JobId::parse(&name) else {
                continue;
            };
            match self.job(&id)? {
                Some(job) => found.push((id, job)),
                None => drop(self.call(&["HDEL", &key, &name])?),
            }
        }
        found.compact_sort_by_key(|(_, job)| job.number("created"));
        Ok(found)
    }

    /// Takes an entry, and waits up to a second for one.
    pub(super) fn take(&mut self, program: &str, consumer: &str) -> Result<Option<Claim>, Error> {
        let key = tasks_key(program);
        match self.take_once(&key, consumer) {
            Err(Error::Rejected { text, .. })
                if contains(&text, b"NOGROUP") || text.starts_with(b"UNBLOCKED") =>
            {
                self.prepare(program)?;
                Ok(None)
            }
            Err(error) if is_temporary(&error) => {
                log::debug!("taking a task: {error}");
                self.is_uncertain = true;
                thread::sleep(RETRY_PAUSE);
                Ok(None)
            }
            result => result,
        }
    }

    fn take_once(&mut self, key: &str, consumer: &str) -> Result<Option<Claim>, Error> {
        let searched = self.searched;
        if !self.is_uncertain && searched.is_none_or(|at| at.elapsed() >= TAKEOVER_INTERVAL) {
            let claim = self.take_over(key, consumer)?;
            if claim.is_some() {
                return Ok(claim);
            }
            self.searched = Some(Instant::now());
        }
        if self.reported.is_none_or(|at| at.elapsed() >= IDLE_INTERVAL) {
            // Unlike a wait for new entries, a read of pending ones creates the consumer and resets its idle time.
            self.client.call(&[
                "XREADGROUP",
                "GROUP",
                "workers",
                consumer,
                "STREAMS",
                key,
                NO_ENTRY,
            ])?;
            self.reported = Some(Instant::now());
        }
        let id = if self.is_uncertain { "0" } else { ">" };
        let mut words = vec!["XREADGROUP", "GROUP", "workers", consumer, "COUNT", "1"];
        words.extend(["BLOCK", BLOCK_MS, "STREAMS", key, id]);
        let entry = entries(self.client.call(&words)?).into_iter().next();
        self.is_uncertain = false;
        Ok(entry.map(Claim::first))
    }

    fn take_over(&mut self, key: &str, consumer: &str) -> Result<Option<Claim>, Error> {
        let silence = SILENCE.as_millis().to_string();
        let args = [consumer, &silence].map(str::as_bytes);
        let words = scripts::eval_words(scripts::TAKE_OVER, "1", &[key], &args);
        let Value::Array(reply) = self.client.call(&words)? else {
            return Ok(None);
        };
        let [entry, previous, Value::Int(count)] = &reply[..] else {
            return Ok(None);
        };
        Ok(entry_of(entry.clone()).map(|entry| Claim {
            entry,
            silent_workers: count.unsigned_abs(),
            previous: previous.text().unwrap_or_default().to_owned(),
        }))
    }

    /// Returns the task of an entry in the stream of `program`. Removes the entry instead if its job has ended, or has
    /// not added it.
    pub(super) fn load(&mut self, program: &str, claim: &Claim) -> Result<Option<Task>, Error> {
        const NO_JOB: &str = "no job has added it";
        let (entry, fields) = &claim.entry;
        let job = fields
            .get("job")
            .and_then(|id| JobId::parse(&lossy(id)).ok());
        let job = job.filter(|job| job.program() == program);
        let (Some(job), Some(number)) = (job, number::<u64>(fields, "task")) else {
            return self.remove_entry(program, entry, NO_JOB).map(|()| None);
        };
        let reply = self.eval(
            scripts::LOAD,
            &[&job.key("job"), &job.key("inputs")],
            &[entry.as_bytes(), number.to_string().as_bytes()],
        )?;
        let Value::Array(mut reply) = reply else {
            return self.remove_tasks(&job).map(|()| None);
        };
        let (failures, input) = match (&mut reply[..], fields.get("input")) {
            ([Value::Int(failures), Value::Bulk(input), _], _) => {
                (*failures, std::mem::take(input))
            }
            // A job of 0.14.0 has its inputs in the entries.
            ([Value::Int(failures), _, Value::Int(1)], Some(input)) => (*failures, input.clone()),
            _ => return self.remove_entry(program, entry, NO_JOB).map(|()| None),
        };
        Ok(Some(Task {
            entry: entry.clone(),
            job,
            number,
            attempt: failures
                .unsigned_abs()
                .saturating_add(claim.silent_workers + 1),
            input,
        }))
    }

    fn remove_entry(&mut self, program: &str, entry: &str, reason: &str) -> Result<(), Error> {
        let key = tasks_key(program);
        log::warn!("removing the entry {entry} of {key}: {reason}");
        self.eval(scripts::REMOVE_ENTRY, &[&key], &[entry.as_bytes()])
            .map(drop)
    }

    /// Removes an entry whose job is [damaged](super::replies::is_damaged_job), and so cannot record a result for it.
    pub(super) fn abandon(&mut self, program: &str, claim: &Claim) -> Result<(), Error> {
        let (entry, _) = &claim.entry;
        self.remove_entry(program, entry, "a key of its job is damaged")
    }

    /// Renews the leases of running tasks. Returns the entries that belong to others, or to a cancelled job.
    pub(super) fn renew(&mut self, program: &str, leases: &[Lease]) -> Result<Vec<String>, Error> {
        let mut keys = vec![tasks_key(program)];
        keys.extend(leases.iter().map(|lease| lease.job.key("job")));
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        let args = leases
            .iter()
            .flat_map(|lease| [&lease.consumer, &lease.entry]);
        let args: Vec<&[u8]> = args.map(String::as_bytes).collect();
        let reply = self.eval(scripts::RENEW, &keys, &args)?;
        let lost = resp::items(&reply).iter().filter_map(Value::text);
        Ok(lost.map(str::to_owned).collect())
    }

    /// Stores a part of an output that is not finished yet. It expires.
    pub(super) fn store_part(
        &mut self,
        task: &Task,
        prefix: &str,
        number: u64,
        part: &[u8],
    ) -> Result<(), Error> {
        let key = task.job.part_key(prefix, number);
        let words = [b"SET", key.as_bytes(), part, b"EX", KEPT_SECONDS.as_bytes()];
        self.call(&words).map(drop)
    }

    /// Deletes the parts of an output that will not be finished.
    pub(super) fn discard(&mut self, job: &JobId, output: &Output) -> Result<(), Error> {
        let keys = (0..output.parts).map(|number| job.part_key(&output.prefix, number));
        let words: Vec<String> = std::iter::once("DEL".to_owned()).chain(keys).collect();
        match output.parts {
            0 => Ok(()),
            _ => self.call(&words).map(drop),
        }
    }

    /// Stores the result of a task unless it has one. Returns whether it was the last one of its job, and the next task
    /// of `consumer` if there is one: both in one step, because each waits for the disks.
    pub(super) fn finish(
        &mut self,
        task: &Task,
        output: &Output,
        consumer: &str,
    ) -> Result<(bool, Option<Claim>), Error> {
        let keys = script_keys(&task.job);
        let keys = keys.each_ref().map(String::as_str);
        let (number, parts) = (task.number.to_string(), output.parts.to_string());
        let mut args = [
            task.entry.as_bytes(),
            number.as_bytes(),
            &output.rest,
            output.prefix.as_bytes(),
            parts.as_bytes(),
            KEPT_SECONDS.as_bytes(),
            consumer.as_bytes(),
        ];
        let is_due = self
            .searched
            .is_none_or(|at| at.elapsed() >= TAKEOVER_INTERVAL);
        if is_due {
            // The next task may be one of a silent worker.
            args[6] = b"";
        }
        let words = scripts::eval_words(scripts::FINISH, "4", &keys, &args);
        let reply = match self.client.call(&words) {
            Err(error) if is_temporary(&error) => {
                self.is_uncertain = true;
                args[6] = b"";
                self.eval(scripts::FINISH, &keys, &args)?
            }
            reply => reply?,
        };
        let Value::Array(reply) = reply else {
            return Ok((false, None));
        };
        let next = reply.get(1).cloned().map(entries).unwrap_or_default();
        let next = next.into_iter().next();
        Ok((
            reply.first() == Some(&Value::Int(2)),
            next.map(Claim::first),
        ))
    }

    /// Records messages of a task that has succeeded.
    pub(super) fn log(&mut self, task: &Task, messages: &[u8]) -> Result<(), Error> {
        let (key, number) = (task.job.key("log"), task.number.to_string());
        let mut words = ["XADD", &key, "MAXLEN", "~", "10000", "*", "task", &number]
            .map(str::as_bytes)
            .to_vec();
        words.extend([b"reason".as_slice(), b"", b"messages", messages]);
        self.call(&words)?;
        self.call(&["EXPIRE", &key, KEPT_SECONDS]).map(drop)
    }

    /// Reports that a program has failed. `is_final`: it would fail again.
    pub(super) fn fail(
        &mut self,
        task: &Task,
        consumer: &str,
        reason: &str,
        messages: &[u8],
        is_final: bool,
    ) -> Result<(), Error> {
        let (number, silence) = (task.number.to_string(), SILENCE.as_millis().to_string());
        let attempts = if is_final { "1" } else { ATTEMPTS_MAX };
        let args = [
            task.entry.as_bytes(),
            consumer.as_bytes(),
            number.as_bytes(),
            attempts.as_bytes(),
            reason.as_bytes(),
            messages,
            KEPT_SECONDS.as_bytes(),
            silence.as_bytes(),
        ];
        let [tasks, job, results, inputs] = script_keys(&task.job);
        let log = task.job.key("log");
        self.eval(
            scripts::FAIL,
            &[&tasks, &job, &results, &inputs, &log],
            &args,
        )
        .map(drop)
    }

    /// Returns results after the entry `after`, and waits up to a second for one.
    pub(super) fn results(&mut self, job: &JobId, after: &str) -> Result<Vec<TaskResult>, Error> {
        let key = job.key("results");
        let reply = self.call(&[
            "XREAD", "COUNT", "10", "BLOCK", BLOCK_MS, "STREAMS", &key, after,
        ])?;
        Ok(entries(reply).into_iter().filter_map(result).collect())
    }

    /// Returns one result again.
    pub(super) fn result(&mut self, job: &JobId, entry: &str) -> Result<Option<TaskResult>, Error> {
        let reply = self.call(&["XRANGE", &job.key("results"), entry, entry])?;
        let mut found = resp::array(reply).unwrap_or_default();
        Ok(found.pop().and_then(entry_of).and_then(result))
    }

    /// Returns a part of an output, or `None` if it has expired.
    pub(super) fn part(
        &mut self,
        job: &JobId,
        output: &Output,
        number: u64,
    ) -> Result<Option<Vec<u8>>, Error> {
        let key = job.part_key(&output.prefix, number);
        self.call(&["GET", &key]).map(resp::string)
    }

    /// Returns the messages of all tasks or one: its number, a reason if an attempt has failed, and the text.
    pub(super) fn messages(
        &mut self,
        job: &JobId,
        task: Option<u64>,
    ) -> Result<Vec<(u64, String, Vec<u8>)>, Error> {
        let Value::Array(found) = self.call(&["XRANGE", &job.key("log"), "-", "+"])? else {
            return Ok(Vec::new());
        };
        let messages = found
            .into_iter()
            .filter_map(entry_of)
            .filter_map(|(_, mut fields)| {
                let number: u64 = number(&fields, "task")?;
                let text = fields.remove("messages")?;
                Some((number, lossy(fields.get("reason")?), text))
            });
        Ok(messages
            .filter(|(number, ..)| task.is_none_or(|task| task == *number))
            .collect())
    }

    /// Deletes the inputs and results of a job, and of the one that reduces it. Workers then end their programs and
    /// remove their entries, which the owner may not do: the stream has those of other users too.
    pub(super) fn cancel(&mut self, job: &JobId) -> Result<(), Error> {
        let reduce = self.job(job)?.and_then(|state| job.reduce(&state));
        for job in std::iter::once(job).chain(&reduce) {
            self.set(job, "state", "cancelled")?;
            self.call(&["DEL", &job.key("inputs")])?;
            self.delete_results(job)?;
        }
        Ok(())
    }

    /// Removes the entries of a job that has ended.
    pub(super) fn remove_tasks(&mut self, job: &JobId) -> Result<(), Error> {
        let (key, mut start) = (tasks_key(job.program()), "-".to_owned());
        while let Some(last) = self
            .eval(
                scripts::REMOVE,
                &[&key],
                &[job.as_str().as_bytes(), start.as_bytes()],
            )?
            .text()
        {
            start = format!("({last}");
        }
        Ok(())
    }

    /// Repeats the tasks that were set aside. Returns their number, or `None` if the job was cancelled.
    pub(super) fn retry(&mut self, job: &JobId) -> Result<Option<u64>, Error> {
        let keys = script_keys(job);
        let keys = keys.each_ref().map(String::as_str);
        let reply = self.eval(scripts::RETRY, &keys, &[job.as_str().as_bytes()])?;
        match reply {
            Value::Int(count) => Ok(u64::try_from(count).ok()),
            _ => Ok(None),
        }
    }

    /// Deletes the results of a job.
    pub(super) fn delete_results(&mut self, job: &JobId) -> Result<(), Error> {
        let (key, mut after) = (job.key("results"), "0".to_owned());
        loop {
            let reply = self.call(&["XREAD", "COUNT", "10", "STREAMS", &key, &after])?;
            let found: Vec<TaskResult> = entries(reply).into_iter().filter_map(result).collect();
            let Some(last) = found.last() else {
                break;
            };
            after.clone_from(&last.entry);
            for output in found
                .iter()
                .filter_map(|result| result.output.as_ref().ok())
            {
                self.discard(job, output)?;
            }
        }
        self.call(&["DEL", &key]).map(drop)
    }

    /// Marks a job as delivered, and deletes its results.
    pub(super) fn conclude(&mut self, job: &JobId) -> Result<(), Error> {
        self.set(job, "state", "done")?;
        self.call(&["EXPIRE", &job.key("job"), DELIVERED_KEPT_SECONDS])?;
        self.delete_results(job)
    }

    /// Removes the consumers of workers that were killed long ago.
    pub(super) fn remove_old_consumers(&mut self, program: &str) -> Result<(), Error> {
        for consumer in self.consumers(program)?.into_iter().map(fields) {
            let idle = number::<u128>(&consumer, "idle").unwrap_or_default();
            if idle > CONSUMER_IDLE_MAX.as_millis() {
                self.leave(program, &lossy(&consumer["name"]))?;
            }
        }
        Ok(())
    }

    /// Whether any worker offers a program: it has asked for tasks in the last seconds, or runs one.
    pub(super) fn has_workers(&mut self, program: &str) -> Result<bool, Error> {
        let consumers = self.consumers(program)?;
        let is_live = |fields: BTreeMap<String, Vec<u8>>| {
            let idle: Option<u128> = number(&fields, "idle");
            idle.is_some_and(|idle| idle < SILENCE.as_millis())
        };
        Ok(consumers.into_iter().map(fields).any(is_live))
    }

    /// What XINFO reports on each worker of the program.
    fn consumers(&mut self, program: &str) -> Result<Vec<Value>, Error> {
        let reply = self.call(&["XINFO", "CONSUMERS", &tasks_key(program), "workers"])?;
        Ok(resp::array(reply).unwrap_or_default())
    }

    /// Removes a consumer unless it has a task.
    pub(super) fn leave(&mut self, program: &str, consumer: &str) -> Result<(), Error> {
        let key = tasks_key(program);
        let words = scripts::eval_words(scripts::LEAVE, "1", &[&key], &[consumer.as_bytes()]);
        match self.client.call(&words) {
            // Other workers remove it later.
            Err(error) if is_temporary(&error) => Ok(()),
            result => result.map(drop),
        }
    }
}

fn result((entry, mut fields): Entry) -> Option<TaskResult> {
    let output = match fields.get("reason") {
        Some(reason) => Err(lossy(reason)),
        None => Ok(Output {
            parts: number(&fields, "parts")?,
            prefix: lossy(fields.get("prefix")?),
            rest: fields.remove("output")?,
        }),
    };
    Some(TaskResult {
        entry,
        task: number(&fields, "task")?,
        output,
    })
}
