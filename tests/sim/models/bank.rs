//! Transfers between accounts of several shards. Their sum is 0 in every transaction, backup and restored state.

use fastrand::Rng;

use super::super::world::World;
use super::{CLIENTS, Model, Outcome, Span};

/// The keys.
pub const ACCOUNTS: [&str; 6] = ["bank0", "bank1", "bank2", "bank3", "bank4", "bank5"];

#[derive(Default)]
pub struct Bank {
    is_reading: [bool; CLIENTS],
}

/// The balance in the value of an account.
pub fn balance(value: &[u8]) -> i64 {
    str::from_utf8(value).unwrap().parse().unwrap()
}

fn check_reply(reply: &str) {
    let balances = reply
        .split(' ')
        .filter_map(|it| it.trim_matches('"').parse::<i64>().ok());
    assert_eq!(
        balances.sum::<i64>(),
        0,
        "the accounts show a part of a transfer: {reply}"
    );
}

impl Model for Bank {
    fn next_command(&mut self, client: usize, rng: &mut Rng) -> String {
        self.is_reading[client] = rng.u8(..4) == 0;
        let ([from, to], amount) = (
            [(); 2].map(|()| ACCOUNTS[rng.usize(..ACCOUNTS.len())]),
            rng.u32(1..1000),
        );
        match self.is_reading[client] {
            true => format!("MULTI\nMGET {}\nEXEC", ACCOUNTS.join(" ")),
            false => format!("MULTI\nDECRBY {from} {amount}\nINCRBY {to} {amount}\nEXEC"),
        }
    }

    fn on_outcome(&mut self, client: usize, outcome: Outcome, _: Span) {
        if let (true, Outcome::Done(reply)) = (self.is_reading[client], outcome) {
            check_reply(&reply);
        }
    }

    fn check(&mut self, world: &mut World) {
        // The transfer of a client that has left may still run, and with `--shards` a plain MGET reads in parts.
        let (node, read) = (world.members()[0], format!("MGET {}", ACCOUNTS.join(" ")));
        let [_, _, reply] = ["MULTI", &read, "EXEC"].map(|it| world.request(node, it));
        assert!(reply.starts_with('*'), "{reply}");
        check_reply(&reply);
    }
}
