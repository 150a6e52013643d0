//! The cluster of a blocking client or a tool, which all of its connections must lead to; see [`identity`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::cluster_id::WrongCluster;
use super::identity::{self, Answer, Expected, Refusal};

/// What a program knows of its cluster. Clones share it.
#[derive(Debug, Clone)]
pub struct Membership(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    expected: Expected,
    /// Reports a refused address.
    warn: fn(&str),
    /// The last warning about each address.
    logged: BTreeMap<String, WrongCluster>,
    /// The addresses of the members, as a node has last listed them.
    members: Vec<String>,
}

impl State {
    fn check(&mut self, node: &str, answer: &Answer) -> Result<(), Refusal> {
        let result = self.expected.check(answer);
        if let Err(Refusal::Wrong(wrong)) = &result
            && self.logged.insert(node.to_owned(), wrong.clone()).as_ref() != Some(wrong)
        {
            (self.warn)(&format!(
                "refusing {node}: {wrong}. If the cluster was replaced on purpose, restart this program for the new cluster id"
            ));
        }
        result
    }
}

impl Membership {
    pub fn new(expected: Expected, warn: fn(&str)) -> Membership {
        let logged = BTreeMap::new();
        Membership(Arc::new(Mutex::new(State {
            expected,
            warn,
            logged,
            members: Vec::new(),
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn expected(&self) -> Expected {
        self.state().expected
    }

    pub(super) fn members(&self) -> Vec<String> {
        self.state().members.clone()
    }

    pub(super) fn set_members(&self, members: Vec<String>) {
        self.state().members = members;
    }

    /// Forgets the id, and takes the next one that a server reports.
    pub fn forget(&self) {
        self.state().expected = Expected::First;
    }

    /// Checks the answer on a connection to `node`. The first time, it also asks others of the given `nodes`
    /// through `probe`.
    ///
    /// Returns false if the connection may be used although its node has no id yet, because no cluster is known
    /// either. Such a connection should be checked again.
    pub fn check(
        &self,
        (nodes, probe): (&[String], impl Fn(&str) -> Answer),
        node: &str,
        answer: &Answer,
    ) -> Result<bool, Refusal> {
        let mut state = self.state();
        if state.expected == Expected::Undecided {
            let (expected, answers) = survey(nodes, probe, node, answer).map_err(Refusal::Wrong)?;
            state.expected = expected;
            for (other, answer) in &answers {
                // Only for the warning: that connection is closed.
                let _ = answer.as_ref().map(|answer| state.check(other, answer));
            }
        }
        match state.check(node, answer) {
            Err(_) if matches!(answer, Answer::NotReady(_)) && state.expected.id().is_none() => {
                Ok(false)
            }
            result => result.map(|()| true),
        }
    }
}

/// Each address of a program, and its answer if it was asked.
type Answers = Vec<(String, Option<Answer>)>;

/// Asks the nodes after `node`, which has sent `answer`, until they select a cluster.
fn survey(
    nodes: &[String],
    probe: impl Fn(&str) -> Answer,
    node: &str,
    answer: &Answer,
) -> Result<(Expected, Answers), WrongCluster> {
    if nodes.len() <= 1 {
        return Ok((Expected::First, Vec::new()));
    }
    let mut answers: Answers = nodes
        .iter()
        .map(|it| (it.clone(), (it == node).then(|| answer.clone())))
        .collect();
    // The nodes before this one have just failed.
    let own = answers.iter().position(|(_, answer)| answer.is_some());
    answers.rotate_left(own.unwrap_or(0));
    loop {
        let expected = identity::choose(&answers)?;
        match answers.iter_mut().find(|(_, answer)| answer.is_none()) {
            Some((other, answer)) if expected == Expected::Undecided => {
                *answer = Some(probe(other));
            }
            _ => return Ok((expected, answers)),
        }
    }
}
