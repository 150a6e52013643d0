//! Which addresses lead to the balancer's cluster; see [`identity`].
//!
//! The [watch](super::watch) of a node asks for the id before anything else, and a node is used only while its watch is
//! admitted. Each [connection for clients](super::upstream) asks again, because the address may have changed hands.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use serde_json::{Value as Json, json};

use crate::client::choice::{Choice, RESTARTED, Vote};
use crate::client::cluster_id::{ClusterId, WrongCluster};
use crate::client::identity::{self, Answer, Expected, Refusal};
use crate::config::address::Address;

/// The cluster of the balancer, and which nodes belong to it.
#[derive(Debug, Default)]
pub struct Admission {
    /// All loops make this choice together.
    choice: Arc<Mutex<Choice>>,
    /// The id that the clients of this loop may have read.
    followed: Option<ClusterId>,
    /// Whether another loop logs the state of the nodes.
    pub(super) is_quiet: bool,
    /// The last answer on the watch of each node.
    answers: BTreeMap<usize, Answer>,
    /// Whether no node is admitted yet, because a given address that has not answered may report a recovery.
    is_surveying: bool,
    /// The addresses of `--nodes`. They are the first nodes.
    given: Vec<Address>,
    /// Why they select no cluster.
    ambiguity: Option<WrongCluster>,
    logged_failure: Option<String>,
    /// The nodes whose watch is admitted.
    admitted: BTreeSet<usize>,
    /// The nodes whose address has led to another cluster, until a later connection fails or has another result.
    foreign: BTreeMap<usize, (Address, WrongCluster)>,
}

impl Admission {
    /// Leaves the choice of the cluster to these addresses.
    pub fn new(given: &[Address]) -> Admission {
        Admission {
            given: given.to_vec(),
            is_surveying: true,
            ..Admission::default()
        }
    }

    /// Uses the choice of all loops. `is_first`: whether this one logs for them.
    pub(super) fn share(&mut self, choice: Arc<Mutex<Choice>>, is_first: bool) {
        (self.choice, self.is_quiet) = (choice, !is_first);
    }

    fn choice(&self) -> MutexGuard<'_, Choice> {
        super::lock(&self.choice)
    }

    /// Whether this loop still watches members of a cluster that a recovery has replaced.
    pub(super) fn has_admitted_replaced(&self) -> bool {
        !self.admitted.is_empty() && self.is_replaced()
    }

    /// The id of the cluster, once it is known.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.choice().expected().id()
    }

    /// Whether a recovery has replaced the cluster. No node is admitted from then on.
    pub fn is_replaced(&self) -> bool {
        self.choice().replaced().is_some()
    }

    /// False with `--cluster-id any`.
    pub fn is_enabled(&self) -> bool {
        self.choice().expected() != Expected::Any
    }

    /// Whether the given addresses have selected the cluster, or `--cluster-id` has.
    pub fn is_decided(&self) -> bool {
        !self.is_surveying && self.choice().expected() != Expected::Undecided
    }

    /// Each address that leads to another cluster, and the reason of its refusal.
    pub fn foreign(&self) -> impl Iterator<Item = &(Address, WrongCluster)> {
        self.foreign.values()
    }

    /// Why the balancer has no cluster, and the remedy.
    fn failure(&self) -> Option<String> {
        let replaced = self.choice().replaced();
        if let Some(replaced) = replaced {
            return Some(format!(
                "{replaced}. Restart the balancer with that --cluster-id"
            ));
        }
        if let Some(ambiguity) = &self.ambiguity {
            return Some(format!(
                "{ambiguity}. Correct --nodes, or name one with --cluster-id"
            ));
        }
        let mut ids = self.answers.values().filter_map(Answer::id);
        let is_unconfirmed = !self.is_decided()
            && self.answers.len() == self.given.len()
            && ids.any(ClusterId::is_standalone);
        is_unconfirmed.then(|| identity::UNCONFIRMED.to_owned())
    }

    /// Adds the id and the refused addresses to the health of the nodes.
    pub fn complete(&self, is_healthy: bool, mut state: Json) -> (bool, Json) {
        let foreign = self.foreign().map(|(address, reason)| {
            json!({ "address": address.to_string(), "reason": reason.to_string() })
        });
        state["foreign"] = foreign.collect();
        state["cluster_id"] = json!(self.cluster_id().map(|id| id.to_string()));
        if let Some(reason) = self.failure() {
            state["verdict"] = json!(format!("Failing: {reason}"));
            return (false, state);
        }
        if let Json::String(verdict) = &mut state["verdict"] {
            let reasons = self.foreign().filter(|_| !is_healthy);
            verdict.extend(reasons.map(|(address, reason)| format!("; {address}: {reason}")));
        }
        (is_healthy, state)
    }

    /// Checks the answer on the watch of a node.
    pub(super) fn on_watch_answer(
        &mut self,
        (node, address): (usize, &Address),
        answer: &Answer,
    ) -> Result<(), Refusal> {
        self.vote(node, answer);
        self.check(node, address, answer)?;
        self.admitted.insert(node);
        Ok(())
    }

    /// Takes the id in the answer on the watch of `node`, if the whole cluster has restarted with `--data none`.
    /// Returns whether it has. `members`: those before the restart.
    pub(super) fn follow_restart<'a>(
        &mut self,
        members: impl Iterator<Item = (usize, &'a Address)>,
        node: usize,
        answer: &Answer,
    ) -> bool {
        self.vote(node, answer);
        let given = self.votes(self.given.iter().enumerate());
        let members = self.votes(members);
        let has_restarted = self.choice().follow_restart(answer, &given, &members);
        if has_restarted {
            log::warn!("{RESTARTED}");
        }
        // Another loop may have followed it first.
        let id = self.cluster_id();
        let has_restarted = has_restarted || self.has_missed_restart(id);
        self.followed = id;
        has_restarted
    }

    /// Whether the chosen `id` is another one than this loop has followed. A standalone node may have grown.
    fn has_missed_restart(&self, id: Option<ClusterId>) -> bool {
        (self.followed.zip(id)).is_some_and(|(followed, id)| !followed.matches(id))
    }

    /// The watch of a node has no connection.
    pub(super) fn on_watch_lost(&mut self, node: usize) {
        self.admitted.remove(&node);
        self.foreign.remove(&node);
        self.vote(node, &Answer::Unreachable);
    }

    /// Checks the answer on a connection for clients.
    pub(super) fn admits_connection(
        &mut self,
        (node, address): (usize, &Address),
        answer: &Answer,
    ) -> bool {
        self.check(node, address, answer).is_ok()
    }

    fn check(&mut self, node: usize, address: &Address, answer: &Answer) -> Result<(), Refusal> {
        let before = self.cluster_id();
        if self.is_surveying || self.has_missed_restart(before) {
            return Err(Refusal::NotReady(identity::UNDECIDED.into()));
        }
        let result = self.choice().check(answer);
        self.followed = before.or(self.cluster_id());
        if let Some(id) = self.cluster_id().filter(|&id| Some(id) != before) {
            log::info!("the cluster id is {id}");
        }
        let Err(Refusal::Wrong(wrong)) = &result else {
            self.foreign.remove(&node);
            return result;
        };
        let before = self.foreign.insert(node, (address.clone(), wrong.clone()));
        if !self.is_quiet && before.is_none_or(|(_, before)| before != *wrong) {
            log::warn!(
                "refusing {address}: {wrong}. If the cluster was replaced on purpose, restart the balancer"
            );
        }
        result
    }

    fn votes<'a>(&self, nodes: impl Iterator<Item = (usize, &'a Address)>) -> Vec<Vote> {
        let votes =
            nodes.map(|(node, address)| (address.to_string(), self.answers.get(&node).cloned()));
        votes.collect()
    }

    /// Counts the answer on the watch of a node.
    fn vote(&mut self, node: usize, answer: &Answer) {
        self.answers.insert(node, answer.clone());
        if !self.is_surveying || self.answers.len() == self.given.len() {
            self.choose();
        }
    }

    /// Chooses the cluster by the answers so far, unless one is chosen.
    pub(super) fn choose(&mut self) {
        self.is_surveying = false;
        let before = self.cluster_id();
        let given = self.votes(self.given.iter().enumerate());
        let chosen = self.choice().choose(&given);
        self.ambiguity = chosen.err();
        if let Some(id) = self.cluster_id().filter(|&id| Some(id) != before) {
            log::info!("the cluster id is {id}");
        }
        let failure = self.failure();
        if failure != self.logged_failure
            && !self.is_quiet
            && let Some(text) = &failure
        {
            log::error!("{text}");
        }
        self.logged_failure = failure;
    }
}
