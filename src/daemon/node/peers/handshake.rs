//! The handshake on a link between two nodes, without I/O: see [`secrets`](super::secrets) for the proofs.
//!
//! Without `--cluster-secret-file`, only nodes of one machine accept each other. While every client may do everything,
//! the handshake ends with the responder's identity. Otherwise both nodes prove the members' secret. Either of them
//! can demand that with a nonce, because the other one may have an earlier catalog.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::config::address::Address;
use crate::reactor::id::ConnId;
use crate::topology::map::Map;

use super::secrets::{ClusterSecrets, Role, Transcript};

use super::identity::SelfIdentity;
use super::missed::Caller;
use super::protections::Protection;
use super::{OLDEST_VERSION, VERSION};

/// The beginning of a handshake. It never changes: the version follows the run.
pub const GREETING: &str = "11";

/// The reason if another program answers.
pub const NO_NODE: &str = "the answer is not that of a Marline node";
/// The reason if the version of the other node is below the [lowest one](lowest_version).
pub const EARLIER_RELEASE: &str = "the cluster is too old for an upgrade node by node: stop all nodes, and start the \
    new binary on their directories";
/// The reason if the proofs of two nodes do not match.
pub const WRONG_SECRET: &str =
    "cluster secret rejected: start all nodes with the same --cluster-secret-file";
/// The reason if only the responder has a secret.
pub const SECRET_REQUIRED: &str =
    "cluster secret required: start all nodes with the same --cluster-secret-file";
/// The reason if only the initiator has a secret.
pub const NO_SECRET: &str =
    "the node there has no cluster secret: start all nodes with the same --cluster-secret-file";
/// The reason if two nodes on different machines have no secret.
pub const REMOTE_WITHOUT_SECRET: &str = "nodes on other machines need a cluster secret: start all nodes with the same --cluster-secret-file";
/// The reason if a cluster without a secret restricts its clients, and one of the two nodes is not its member.
pub const MEMBERS_ONLY: &str = "a cluster with a password or a restricted default user admits no new node without a \
    cluster secret: start all nodes with the same --cluster-secret-file";

/// The word after the initiator's nonce if it demands a proof of the members' secret.
pub const MEMBERS_WORD: &str = "members";

/// The reason if the initiator was a member and was removed.
pub const REMOVED: &str =
    "removed from the cluster: start the node with an empty data directory and --join";
/// The word after the responder's proof in that case.
pub const REMOVED_WORD: &str = "removed";

/// The word in place of the epoch with which a node asks a standalone one to become a cluster.
pub const JOIN_WORD: &str = "join";
/// Follows the epoch if the initiator expects no other member at the address, as at a former one of `--join`.
pub const PROBE_SUFFIX: &str = "/probe";

/// The node at the other end of a link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// Version of the protocol between nodes that it speaks.
    pub version: u32,
    /// Its name.
    pub name: String,
    /// The cluster that it belongs to.
    pub cluster: Option<u64>,
    /// Its run: new at every start.
    pub run: String,
    /// The address that it announces.
    pub address: Address,
    /// The protections that it lacks, if it waits for a cluster.
    pub missing: Vec<Protection>,
}

/// Whether a link with this host needs no secret.
pub fn is_same_machine(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

/// The reason if the other node has not proven one of these secrets.
pub fn unproven_reason(secrets: &ClusterSecrets) -> &'static str {
    match secrets.is_of_members() {
        true => MEMBERS_ONLY,
        false => WRONG_SECRET,
    }
}

/// A cluster id as the messages of a handshake contain it; `-` without one.
pub fn cluster_text(cluster: Option<u64>) -> String {
    cluster.map_or_else(|| "-".to_owned(), |id| format!("{id:016x}"))
}

/// The lowest version with which a node that has this map can work.
pub fn lowest_version(map: Option<&Map>) -> u32 {
    // With such a map, the last release would still send the messages of the map's version.
    let is_map_older = map.is_some_and(|map| map.version < OLDEST_VERSION);
    if is_map_older {
        VERSION
    } else {
        OLDEST_VERSION
    }
}

/// The version and the run in the word `run/version`. A node that sends no version gets 0.
pub fn parse_version_and_run(word: &str) -> Option<(u32, &str)> {
    match word.split_once('/') {
        Some((run, version)) => Some((version.parse().ok()?, run)),
        None => Some((0, word)),
    }
}

/// Parses the reply to REPL HELLO: greeting, cluster, name, run, address. The nonce, if there is one, follows.
fn parse_identity(text: &[u8]) -> Option<(Identity, Option<&str>)> {
    let text = str::from_utf8(text).ok()?;
    let mut words = text.split(' ');
    let greeting = words.next()?;
    greeting.split(',').next()?.parse::<u32>().ok()?;
    let cluster = match words.next()? {
        "-" => None,
        id => Some(u64::from_str_radix(id, 16).ok()?),
    };
    let name = words.next()?.to_owned();
    let (version, run) = parse_version_and_run(words.next()?)?;
    let identity = Identity {
        version,
        cluster,
        name,
        run: run.to_owned(),
        address: words.next()?.parse().ok()?,
        missing: Protection::missing_in(greeting),
    };
    Some((identity, words.next()))
}

/// What the initiator does next.
#[derive(Debug, PartialEq, Eq)]
pub enum Progress {
    /// It sends this line, and waits for another reply.
    Send(String),
    /// The handshake is complete.
    Complete,
}

/// The handshake of the node that has opened the link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Initiator {
    transcript: Transcript,
    /// Whether this node has sent a nonce.
    demands_proof: bool,
    /// The lowest version that the responder may have.
    lowest_version: u32,
    /// The responder, once it has replied to REPL HELLO.
    responder: Option<Identity>,
    /// The responder's latest proof.
    proof: Vec<u8>,
    is_complete: bool,
}

impl Initiator {
    /// Starts a handshake with the node at `target`. Returns the first line to send. `secrets`: those that the
    /// responder must prove. `binding` identifies the connection if it is encrypted.
    pub fn new(
        (greeting, version, run): (&str, u32, &str),
        (own, map): (&SelfIdentity, Option<&Map>),
        secrets: Option<&ClusterSecrets>,
        target: &Address,
        binding: Option<[u8; 32]>,
    ) -> (Initiator, String) {
        let SelfIdentity { name, address, .. } = own;
        let cluster = cluster_text(map.map(|map| map.cluster));
        let epoch = match map {
            None if own.is_joining => JOIN_WORD.to_owned(),
            None => 0.to_string(),
            Some(map) if map.version >= VERSION && !expects_member(own, map, target) => {
                format!("{}{PROBE_SUFFIX}", map.epoch)
            }
            Some(map) => map.epoch.to_string(),
        };
        let mut line =
            format!("{greeting} {cluster} {name} {run}/{version} {address} {target} {epoch}");
        if let Some(secrets) = secrets {
            line = format!("{line} {}", secrets.nonce());
            if secrets.is_of_members() {
                line = format!("{line} {MEMBERS_WORD}");
            }
        }
        let mut transcript = Transcript::new(binding);
        transcript.add(line.split(' ').map(str::as_bytes));
        let initiator = Initiator {
            transcript,
            demands_proof: secrets.is_some(),
            lowest_version: lowest_version(map),
            responder: None,
            proof: Vec::new(),
            is_complete: false,
        };
        (initiator, format!("REPL HELLO {line}"))
    }

    /// Processes the next reply. `secrets`: those for the proofs, if either node demands them.
    ///
    /// # Errors
    /// The reason to close the connection.
    pub fn on_reply(
        &mut self,
        secrets: &ClusterSecrets,
        text: &[u8],
    ) -> Result<Progress, &'static str> {
        if self.responder.is_some() {
            let end = text.iter().position(|&byte| byte == b' ');
            let (proof, rest) = text.split_at(end.unwrap_or(text.len()));
            self.on_proof(secrets, proof)?;
            self.is_complete = rest.is_empty();
            return match self.is_complete {
                true => Ok(Progress::Complete),
                false => Err(REMOVED),
            };
        }
        let (identity, nonce) = parse_identity(text).ok_or(NO_NODE)?;
        if identity.version < self.lowest_version {
            return Err(EARLIER_RELEASE);
        }
        self.responder = Some(identity);
        match nonce {
            Some(_) => {
                self.transcript.add(text.split(|&byte| byte == b' '));
                Ok(Progress::Send(self.prove(secrets)))
            }
            None if self.demands_proof && secrets.is_of_members() => Err(MEMBERS_ONLY),
            None if self.demands_proof => Err(NO_SECRET),
            None => {
                self.is_complete = true;
                Ok(Progress::Complete)
            }
        }
    }

    /// The responder, after the handshake.
    pub fn identity(&self) -> Option<&Identity> {
        self.responder.as_ref().filter(|_| self.is_complete)
    }

    /// The line that proves that this node knows the first of the secrets: during the handshake, and again when the
    /// secrets have changed.
    pub fn prove(&self, secrets: &ClusterSecrets) -> String {
        format!("REPL PROVE {}", secrets.prove(&self.transcript))
    }

    /// Processes the reply to [`prove`](Self::prove).
    ///
    /// # Errors
    /// The proof is invalid.
    pub fn on_proof(&mut self, secrets: &ClusterSecrets, proof: &[u8]) -> Result<(), &'static str> {
        self.proof = proof.to_vec();
        match self.is_valid(secrets) {
            true => Ok(()),
            false => Err(unproven_reason(secrets)),
        }
    }

    /// Whether the responder's latest proof is valid with these secrets.
    pub fn is_valid(&self, secrets: &ClusterSecrets) -> bool {
        secrets.accepts(Role::Responder, &self.transcript, &self.proof)
    }
}

/// Whether this node is a member, and another one that has been neither replaced nor removed has this address.
fn expects_member(own: &SelfIdentity, map: &Map, address: &Address) -> bool {
    let mut others = map.nodes.values().filter(|it| it.name != own.name);
    !own.is_removed && others.any(|it| it.is_active() && it.address == *address)
}

/// A node that has connected, before its proof.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// Its name.
    pub name: String,
    /// Its run: new at every start.
    pub run: String,
    /// The address that it announces.
    pub address: Address,
    /// Whether that has the host from which it has connected, because it has announced none.
    pub is_host_unknown: bool,
    /// The address that it has connected to.
    pub target: Address,
    /// What both nodes have sent.
    pub transcript: Transcript,
    /// Whether it has to prove a secret.
    pub needs_proof: bool,
    /// Whether it was a member and was removed. It gets to know that after its proof, with the one of this node.
    pub is_removed: bool,
    /// Its cluster, if that expects a member here whose data this node [may have lost](super::missed).
    pub missing_in: Option<u64>,
    /// The reason to refuse it after its proof, if it lacks a [protection](super::protections) of this node.
    pub weakness: Option<&'static str>,
}

/// Which nodes this one accepts.
#[derive(Debug, Default)]
pub struct Admission {
    /// The secrets of `--cluster-secret-file`; `None`: only nodes of this machine are accepted.
    pub secrets: Option<ClusterSecrets>,
    /// Nodes that have not proven it yet, by connection.
    pub candidates: BTreeMap<ConnId, Candidate>,
    /// Why nodes were refused, by their address, as it was last logged.
    pub refusals: BTreeMap<Address, String>,
    /// Whether this node has loaded its data, and found no keys.
    pub has_started_empty: bool,
    /// The member that has [expected another one](super::missed) at the address of this node since then.
    pub caller: Option<Caller>,
}

/// Whether a node that connects was removed from the cluster: it names the cluster of `map`, but is not a member, and
/// `epoch`, that of its own map, is no later one.
pub fn is_removed(map: &Map, cluster: &str, name: &str, epoch: Option<u64>) -> bool {
    let is_older = epoch.is_some_and(|epoch| epoch <= map.epoch);
    is_older && cluster == cluster_text(Some(map.cluster)) && map.node_by_name(name).is_none()
}
