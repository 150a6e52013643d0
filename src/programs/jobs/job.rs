//! Names and states of jobs.

use std::collections::BTreeMap;

/// Longest name of a program, in bytes.
const NAME_BYTES_MAX: usize = 64;

/// The id of a job: the name of its program, `-`, and a random suffix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct JobId(String);

impl JobId {
    pub(super) fn new(program: &str) -> JobId {
        let suffix = (0..6).map(|_| fastrand::char('a'..='z'));
        JobId(format!("{program}-{}", suffix.collect::<String>()))
    }

    pub(super) fn parse(text: &str) -> Result<JobId, String> {
        let program = text.rsplit_once('-').map(|(program, _)| program);
        match program.map(check_name) {
            Some(Ok(())) => Ok(JobId(text.to_owned())),
            _ => Err(format!(
                "'{text}' is not the id of a job: marline jobs lists them"
            )),
        }
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    /// The name of the program.
    pub(super) fn program(&self) -> &str {
        self.0.rsplit_once('-').map_or("", |(program, _)| program)
    }

    /// The key with a part of the job: `job`, `results` or `log`.
    pub(super) fn key(&self, kind: &str) -> String {
        format!("marline:{kind}:{{{}}}:{}", self.program(), self.0)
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

    pub(super) fn is_cancelled(&self) -> bool {
        self.text("state") == "cancelled"
    }
}
