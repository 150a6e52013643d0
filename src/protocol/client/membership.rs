//! The cluster of a blocking client or a tool, which all of its connections must lead to; see [`Choice`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::choice::{Choice, RESTARTED, Vote};
use super::cluster_id::WrongCluster;
use super::identity::{Answer, Expected, Refusal};

/// How another address is asked for its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// The choice of the cluster depends on its answer.
    Full,
    /// It is asked only about a recovery or a restart. It gets no login, and delays the program little if it is frozen.
    Brief,
}

/// What a program knows of its cluster. Clones share it.
#[derive(Debug, Clone)]
pub struct Membership(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    choice: Choice,
    /// Whether all given addresses have been asked, and a cluster is chosen.
    has_surveyed: bool,
    /// Reports a refused address.
    warn: fn(&str),
    /// The last warning about each address.
    logged: BTreeMap<String, WrongCluster>,
    /// The addresses of the members, as a node has last listed them.
    members: Vec<String>,
}

impl State {
    fn check(&mut self, node: &str, answer: &Answer) -> Result<(), Refusal> {
        let result = self.choice.check(answer);
        if let Err(Refusal::Wrong(wrong)) = &result
            && self.logged.insert(node.to_owned(), wrong.clone()).as_ref() != Some(wrong)
        {
            (self.warn)(&format!(
                "refusing {node}: {wrong}. If the cluster was replaced on purpose, restart this program for the new cluster id"
            ));
        }
        result
    }

    /// Asks the given `nodes` other than `node`, which has sent `answer`, and chooses their cluster.
    fn survey(
        &mut self,
        nodes: &[String],
        probe: impl Fn(&str, Probe) -> Answer,
        node: &str,
        answer: &Answer,
    ) -> Result<(), WrongCluster> {
        let expected = self.choice.expected();
        if nodes.len() <= 1 || expected == Expected::Any {
            if expected == Expected::Undecided {
                self.choice.forget();
            }
            return Ok(());
        }
        let mut votes: Vec<Vote> = nodes
            .iter()
            .map(|it| (it.clone(), (it == node).then(|| answer.clone())))
            .collect();
        // The nodes before this one have just failed.
        let own = votes.iter().position(|(_, answer)| answer.is_some());
        votes.rotate_left(own.unwrap_or(0));
        // A majority does not end the survey: it may consist of former members.
        while let Some(next) = votes.iter().position(|(_, answer)| answer.is_none()) {
            let mut so_far = Choice::new(expected);
            so_far.choose(&votes)?;
            let kind = match so_far.expected() {
                Expected::Undecided => Probe::Full,
                _ => Probe::Brief,
            };
            votes[next].1 = Some(probe(&votes[next].0, kind));
        }
        self.choice.choose(&votes)?;
        if expected == Expected::Undecided {
            for (other, answer) in &votes {
                // The result is not needed: that connection is closed.
                let _ = answer.as_ref().map(|answer| self.check(other, answer));
            }
        }
        Ok(())
    }

    /// Takes the id of `answer`, if the given `nodes` and the members confirm that the whole cluster has restarted.
    fn follow_restart(
        &mut self,
        nodes: &[String],
        probe: impl Fn(&str, Probe) -> Answer,
        answer: &Answer,
    ) {
        let mut answers = BTreeMap::new();
        let mut vote = |node: &String| {
            let answer = answers
                .entry(node.clone())
                .or_insert_with(|| probe(node, Probe::Brief));
            (node.clone(), Some(answer.clone()))
        };
        let given: Vec<Vote> = nodes.iter().map(&mut vote).collect();
        let members: Vec<Vote> = self.members.iter().map(vote).collect();
        if self.choice.follow_restart(answer, &given, &members) {
            (self.warn)(RESTARTED);
        }
    }
}

impl Membership {
    pub fn new(expected: Expected, warn: fn(&str)) -> Membership {
        let logged = BTreeMap::new();
        Membership(Arc::new(Mutex::new(State {
            choice: Choice::new(expected),
            has_surveyed: false,
            warn,
            logged,
            members: Vec::new(),
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn expected(&self) -> Expected {
        self.state().choice.expected()
    }

    /// Lets the program follow a cluster with `--data none` through its restarts. A tool that copies data must not.
    pub fn allow_restarts(&self) {
        self.state().choice.allow_restarts();
    }

    /// Whether a recovery has replaced the cluster.
    pub(super) fn is_replaced(&self) -> bool {
        self.state().choice.replaced().is_some()
    }

    pub(super) fn members(&self) -> Vec<String> {
        self.state().members.clone()
    }

    pub(super) fn set_members(&self, members: Vec<String>) {
        self.state().members = members;
    }

    /// Forgets the id, and takes the next one that a server reports.
    pub fn forget(&self) {
        self.state().choice.forget();
    }

    /// Checks the answer on a connection to `node`. The first time, it also asks the others of the given `nodes`
    /// through `probe`.
    ///
    /// Returns false if the connection may be used although its node has no id yet, because no cluster is known
    /// either. Such a connection should be checked again.
    pub fn check(
        &self,
        (nodes, probe): (&[String], impl Fn(&str, Probe) -> Answer),
        node: &str,
        answer: &Answer,
    ) -> Result<bool, Refusal> {
        let mut state = self.state();
        if !state.has_surveyed {
            state
                .survey(nodes, &probe, node, answer)
                .map_err(Refusal::Wrong)?;
            state.has_surveyed = state.choice.expected() != Expected::Undecided;
        } else if state.choice.may_have_restarted(answer) {
            state.follow_restart(nodes, probe, answer);
        }
        match state.check(node, answer) {
            Err(_)
                if matches!(answer, Answer::NotReady(_))
                    && state.choice.expected().id().is_none() =>
            {
                Ok(false)
            }
            result => result.map(|()| true),
        }
    }
}
