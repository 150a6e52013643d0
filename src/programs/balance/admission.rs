//! Which addresses lead to the balancer's cluster; see [`identity`].
//!
//! The [watch](super::watch) of a node asks for the id before anything else, and a node is used only while its watch is
//! admitted. Each [connection for clients](super::upstream) asks again, because the address may have changed hands.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use crate::client::cluster_id::{ClusterId, WrongCluster};
use crate::client::identity::{self, Answer, Expected, Refusal};
use crate::config::address::Address;

/// The cluster of the balancer, and which nodes belong to it.
#[derive(Debug, Default)]
pub struct Admission {
    expected: Expected,
    /// The addresses of `--nodes` and their answers, until the cluster is chosen. They are the first nodes.
    given: Vec<(String, Option<Answer>)>,
    /// Why they select no cluster.
    ambiguity: Option<WrongCluster>,
    /// The nodes whose watch is admitted. True: the node does not know `CLUSTER ID`, so its other connections cannot be
    /// checked before a login.
    admitted: BTreeMap<usize, bool>,
    /// The nodes whose address has led to another cluster, until a later connection fails or has another result.
    foreign: BTreeMap<usize, (Address, WrongCluster)>,
}

impl Admission {
    /// Leaves the choice of the cluster to these addresses.
    pub fn new(given: &[Address]) -> Admission {
        Admission {
            given: given.iter().map(|it| (it.to_string(), None)).collect(),
            ..Admission::default()
        }
    }

    /// Takes the value of `--cluster-id`.
    pub(super) fn expect(&mut self, expected: Expected) {
        self.expected = expected;
    }

    /// The id of the cluster, once it is known.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.expected.id()
    }

    /// False with `--cluster-id any`.
    pub fn is_enabled(&self) -> bool {
        self.expected != Expected::Any
    }

    /// Whether the given addresses have selected the cluster, or `--cluster-id` has.
    pub fn is_decided(&self) -> bool {
        self.expected != Expected::Undecided
    }

    /// Each address that leads to another cluster, and the reason of its refusal.
    pub fn foreign(&self) -> impl Iterator<Item = &(Address, WrongCluster)> {
        self.foreign.values()
    }

    /// Why the given addresses select no cluster.
    fn ambiguity(&self) -> Option<String> {
        let ambiguity = self.ambiguity.as_ref()?;
        Some(format!(
            "{ambiguity}. Correct --nodes, or name one with --cluster-id"
        ))
    }

    /// Adds the id and the refused addresses to the health of the nodes.
    pub fn complete(&self, is_healthy: bool, mut state: Json) -> (bool, Json) {
        let foreign = self.foreign().map(|(address, reason)| {
            json!({ "address": address.to_string(), "reason": reason.to_string() })
        });
        state["foreign"] = foreign.collect();
        state["cluster_id"] = json!(self.cluster_id().map(|id| id.to_string()));
        if let Some(reason) = self.ambiguity() {
            state["verdict"] = json!(format!("Failing: {reason}"));
            return (false, state);
        }
        if let Json::String(verdict) = &mut state["verdict"] {
            let reasons = self.foreign().filter(|_| !is_healthy);
            verdict.extend(reasons.map(|(address, reason)| format!("; {address}: {reason}")));
        }
        (is_healthy, state)
    }

    /// Checks the answer on the watch of a node. `is_old`: the node is of an earlier release.
    pub(super) fn on_watch_answer(
        &mut self,
        (node, address): (usize, &Address),
        answer: &Answer,
        is_old: bool,
    ) -> Result<(), Refusal> {
        self.vote(node, answer);
        self.check(node, address, answer)?;
        self.admitted.insert(node, is_old);
        Ok(())
    }

    /// The watch of a node has no connection.
    pub(super) fn on_watch_lost(&mut self, node: usize) {
        self.admitted.remove(&node);
        self.foreign.remove(&node);
        self.vote(node, &Answer::Unreachable);
    }

    /// Checks the answer on a connection for clients; `None`: the server does not know the question.
    pub(super) fn admits_connection(
        &mut self,
        (node, address): (usize, &Address),
        answer: Option<Answer>,
    ) -> bool {
        let answer = answer.unwrap_or_else(|| match self.admitted.get(&node) {
            Some(true) => Answer::Hidden,
            Some(false) => Answer::Anonymous,
            None => Answer::Unreachable,
        });
        self.check(node, address, &answer).is_ok()
    }

    fn check(&mut self, node: usize, address: &Address, answer: &Answer) -> Result<(), Refusal> {
        let before = self.expected;
        let result = self.expected.check(answer);
        if let Some(id) = self.expected.id().filter(|_| self.expected != before) {
            log::info!("the cluster id is {id}");
        }
        let Err(Refusal::Wrong(wrong)) = &result else {
            self.foreign.remove(&node);
            return result;
        };
        let before = self.foreign.insert(node, (address.clone(), wrong.clone()));
        if before.is_none_or(|(_, before)| before != *wrong) {
            log::warn!(
                "refusing {address}: {wrong}. If the cluster was replaced on purpose, restart the balancer"
            );
        }
        result
    }

    /// Counts the answer of a given address, while the cluster is not chosen.
    fn vote(&mut self, node: usize, answer: &Answer) {
        let is_open = self.expected == Expected::Undecided;
        let Some((_, vote)) = self.given.get_mut(node).filter(|_| is_open) else {
            return;
        };
        *vote = Some(answer.clone());
        let (chosen, before) = (identity::choose(&self.given), self.ambiguity.take());
        match chosen {
            Ok(expected) => self.expected = expected,
            Err(ambiguity) => self.ambiguity = Some(ambiguity),
        }
        if let Some(id) = self.expected.id() {
            log::info!("the cluster id is {id}");
        } else if let Some(text) = self.ambiguity().filter(|_| self.ambiguity != before) {
            log::error!("{text}");
        }
    }
}
