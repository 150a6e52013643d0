//! Names, owners and states of jobs.
//!
//! A job belongs to the user that has started it. All its keys begin with the [prefix of that user](Owner::key), so one
//! ACL pattern gives a user its own jobs and no others.

use std::collections::BTreeMap;

use crate::access::user::DEFAULT;

/// Longest name of a program, in bytes.
const NAME_BYTES_MAX: usize = 64;

/// The user that has started a job: its name as a part of keys; `None` for the default user.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Owner(Option<String>);

impl Owner {
    /// The owner of the jobs of a user. Special characters are percent-encoded: with `:` one user's prefix could begin
    /// with that of another, and with `{` the keys would be in another shard.
    pub(super) fn of_user(user: &str) -> Owner {
        if user == DEFAULT {
            return Owner(None);
        }
        let encoded = user.bytes().map(|byte| match is_plain(byte) {
            true => char::from(byte).to_string(),
            false => format!("%{byte:02X}"),
        });
        Owner(Some(encoded.collect()))
    }

    /// Reads the owner in the id of a job.
    fn parse(text: &str) -> Option<Owner> {
        let is_valid = !text.is_empty() && text.bytes().all(|byte| is_plain(byte) || byte == b'%');
        is_valid.then(|| Owner(Some(text.to_owned())))
    }

    pub(super) fn is_default(&self) -> bool {
        self.0.is_none()
    }

    /// The key `marline:user:OWNER:NAME`, or `marline:NAME` for the default user.
    pub(super) fn key(&self, name: &str) -> String {
        match &self.0 {
            Some(user) => format!("marline:user:{user}:{name}"),
            None => format!("marline:{name}"),
        }
    }
}

/// Whether a byte of a user's name stands for itself in keys.
fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte)
}

/// The id of a job: `PROGRAM-SUFFIX@OWNER` with a random suffix; for the default user without `@OWNER`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct JobId {
    text: String,
    program: String,
    owner: Owner,
}

impl JobId {
    pub(super) fn new(program: &str, owner: &Owner) -> JobId {
        let suffix: String = (0..6).map(|_| fastrand::char('a'..='z')).collect();
        let text = match &owner.0 {
            Some(user) => format!("{program}-{suffix}@{user}"),
            None => format!("{program}-{suffix}"),
        };
        JobId {
            text,
            program: program.to_owned(),
            owner: owner.clone(),
        }
    }

    pub(super) fn parse(text: &str) -> Result<JobId, String> {
        let invalid = || format!("'{text}' is not the id of a job: marline jobs lists them");
        let (name, owner) = match text.split_once('@') {
            Some((name, user)) => (name, Owner::parse(user).ok_or_else(invalid)?),
            None => (text, Owner::default()),
        };
        let (program, suffix) = name.rsplit_once('-').ok_or_else(invalid)?;
        if check_name(program).is_err() || check_name(suffix).is_err() {
            return Err(invalid());
        }
        Ok(JobId {
            text: text.to_owned(),
            program: program.to_owned(),
            owner,
        })
    }

    pub(super) fn as_str(&self) -> &str {
        &self.text
    }

    /// The name of the program.
    pub(super) fn program(&self) -> &str {
        &self.program
    }

    pub(super) fn owner(&self) -> &Owner {
        &self.owner
    }

    /// The key with a part of the job: `job`, `inputs`, `results` or `log`.
    pub(super) fn key(&self, kind: &str) -> String {
        self.owner
            .key(&format!("{kind}:{{{}}}:{}", self.program, self.text))
    }

    /// The key with a part of a long output.
    pub(super) fn part_key(&self, prefix: &str, number: u64) -> String {
        self.owner
            .key(&format!("part:{{{}}}:{prefix}:{number}", self.program))
    }

    /// The job that gets the results of this one, according to its `state`. The owner can write that field, so a job of
    /// another user does not count.
    pub(super) fn reduce(&self, state: &Job) -> Option<JobId> {
        let reduce = JobId::parse(state.text("reduce")).ok()?;
        (reduce.owner == self.owner).then_some(reduce)
    }
}

/// Checks the name of a program.
pub(super) fn check_name(name: &str) -> Result<(), String> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    match (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_valid) {
        true => Ok(()),
        false => Err(format!(
            "'{name}' is not a name: use up to {NAME_BYTES_MAX} letters, digits, '-', '_' and '.'"
        )),
    }
}

/// The state of a job.
#[derive(Debug, Clone, Default)]
pub(super) struct Job {
    pub(super) fields: BTreeMap<String, String>,
}

impl Job {
    pub(super) fn text(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }

    pub(super) fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap_or_default()
    }

    /// Whether all tasks are known.
    pub(super) fn is_planned(&self) -> bool {
        self.fields.contains_key("planned")
    }

    /// Whether every task has a result.
    pub(super) fn is_complete(&self) -> bool {
        self.is_planned() && self.number("done") == self.number("tasks")
    }

    /// Whether it was neither cancelled nor delivered, and has not expired.
    pub(super) fn is_running(&self) -> bool {
        self.text("state") == "running"
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.text("state") == "cancelled"
    }
}
