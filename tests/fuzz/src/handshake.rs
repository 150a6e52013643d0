//! Fuzzes both sides of the handshake between nodes: whatever a stranger without the cluster secret sends, it does not
//! become a peer.
//!
//! The first byte selects the side. In the rest, some bytes stand for what a stranger can have recorded:
//!
//! | byte | |
//! |---|---|
//! | 1 | a valid REPL HELLO, or a valid reply to it |
//! | 2 | a proof of the initiator in another handshake; in its own one, if the stranger answers |
//! | 3 | a proof of the responder in another handshake |
#![cfg_attr(not(test), no_main)]

#[cfg(test)]
use super::marline_fuzz;
#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::access::user::User;
use marline::config::Options;
use marline::config::values::{Origin, Values};
use marline::node::Node;
use marline::node::peers::handshake::{Initiator, Progress};
use marline::node::peers::identity::SelfIdentity;
use marline::node::peers::secrets::{ClusterSecrets, Transcript};
use marline::node::peers::{Peers, VERSION};
use marline_fuzz::sim::{Client, World};
use simulation::net::{Faults, SimNet};

const SECRET: &str = "a secret with more than 32 characters";
const NAME: &str = "0123456789012345678901234567890123456789";
const ADDRESS: &str = "127.0.0.1:8001";

fn secrets() -> ClusterSecrets {
    ClusterSecrets::parse(SECRET, || Box::new(|bytes| bytes.fill(7))).expect("a valid secret")
}

/// The words of a message that any node of the cluster could have sent.
fn identity() -> String {
    format!("11 - {NAME} {NAME}/{VERSION} {ADDRESS}")
}

/// Replaces the bytes that stand for recorded messages.
fn expand(script: &[u8], recorded: [&str; 3]) -> Vec<u8> {
    let mut text = Vec::new();
    for &byte in script {
        match recorded.get(usize::from(byte).wrapping_sub(1)) {
            Some(word) => text.extend_from_slice(word.as_bytes()),
            None => text.push(byte),
        }
    }
    text
}

/// Proofs of another handshake between the same nodes: only the nonces differ.
fn recorded_proofs() -> [String; 2] {
    let mut transcript = Transcript::new(None);
    let nonce = "1".repeat(64);
    let text = format!("{} {ADDRESS} 0 {nonce} {} {nonce}", identity(), identity());
    transcript.add(text.split(' ').map(str::as_bytes));
    let proof = secrets().prove(&transcript);
    let answer = secrets().answer(&transcript, proof.as_bytes());
    [proof, answer.expect("a valid proof")]
}

/// A stranger answers a node that connects to it.
fn answer(script: &[u8]) {
    let peers = Peers::new(SelfIdentity {
        name: NAME.to_owned(),
        address: ADDRESS.parse().expect("an address"),
        learns_address: false,
        node: 0,
        is_joining: false,
        may_be_copy: false,
        is_removed: false,
    });
    let secrets = secrets();
    let target = ADDRESS.parse().expect("an address");
    let (mut initiator, _) = Initiator::new(
        ("11", VERSION, NAME),
        (&peers.own, None),
        Some(&secrets),
        &target,
        None,
    );
    let hello = format!("{} {}", identity(), "1".repeat(64));
    let [mut own_proof, answer] = recorded_proofs();
    for line in script.split(|&byte| byte == b'\n') {
        let line = expand(line, [&hello, &own_proof, &answer]);
        match initiator.on_reply(&secrets, &line) {
            Ok(Progress::Send(prove)) => {
                own_proof = prove.rsplit(' ').next().unwrap_or_default().to_owned();
            }
            Ok(Progress::Complete) => panic!("a stranger was accepted"),
            Err(_) => break,
        }
        assert!(initiator.identity().is_none());
    }
}

/// A stranger connects to a node.
fn connect(script: &[u8]) {
    let mut values = Values::default();
    for (name, text) in [
        ("port", "0"),
        ("data", "none"),
        ("cluster", "127.0.0.1:8001,127.0.0.1:8002,127.0.0.1:8003"),
    ] {
        values.set(name, text, Origin::Flag).expect(name);
    }
    let options = Options::read(&values).expect("valid options");
    let net = SimNet::new(1, Faults::calm());
    let default = User::parse("default", "off").expect("valid rules");
    let node = Node::new(values, options, 1)
        .with_cluster_secrets(secrets())
        .with_users(vec![default]);
    let mut world = World::start(&net, node);
    let mut client = Client::new(&mut world);
    (0..5).for_each(|_| world.step());
    let hello = format!(
        "REPL HELLO {} {} 0 {}",
        identity(),
        world.address,
        "1".repeat(64)
    );
    let [proof, answer] = recorded_proofs();
    client.send(&expand(script, [&hello, &proof, &answer]), &mut world);
    // Only nodes get the empty reply to a ping.
    client.send(b"\r\nREPL FORWARD ''\r\n", &mut world);
    (0..5).for_each(|_| world.step());
    client.receive(&mut world);
    let has_pong = client.received.windows(6).any(|it| it == b"$0\r\n\r\n");
    assert!(!has_pong, "a stranger was accepted");
}

fuzz_target!(|data: &[u8]| match data {
    [0, script @ ..] => connect(script),
    [_, script @ ..] => answer(script),
    [] => {}
});
