//! Units that append their own number to some lists and read the lengths of others, in any shards.
//!
//! The final lists show the order of all units on each key. Together with the order in real time, these orders must
//! have no cycle: the history is then strictly serializable (Kingsbury and Alvaro, "Elle", VLDB 2020). A unit is in all
//! of its lists once, or in none.

use std::collections::BTreeSet;

use fastrand::Rng;

use super::super::world::World;
use super::{CLIENTS, Model, Outcome, Span, numbers};

const LISTS: usize = 6;
/// Its arguments are pairs of a key and the number to append, or 0 to read.
const SCRIPT: &str = "local r = {} for i = 1, #ARGV, 2 do r[#r + 1] = ARGV[i + 1] == '0' and \
                      redis.call('LLEN', ARGV[i]) or redis.call('RPUSH', ARGV[i], ARGV[i + 1]) end return r";

#[derive(Debug)]
struct Unit {
    /// Its lists, and whether it appends to each.
    accesses: Vec<(usize, bool)>,
    outcome: Option<(Outcome, Span)>,
}

#[derive(Default)]
pub struct Appends {
    /// The unit at index `n` appends the number `n + 1`.
    units: Vec<Unit>,
    pending: [usize; CLIENTS],
}

fn key(list: usize) -> String {
    format!("appends{list}")
}

impl Model for Appends {
    fn next_command(&mut self, client: usize, rng: &mut Rng) -> String {
        let mut lists: Vec<usize> = (0..LISTS).collect();
        rng.shuffle(&mut lists);
        lists.truncate(rng.usize(1..=3));
        let accesses: Vec<(usize, bool)> = lists.iter().map(|&it| (it, rng.u8(..3) > 0)).collect();
        self.pending[client] = self.units.len();
        let number = self.units.len() + 1;
        let line = |&(list, appends): &(usize, bool)| match appends {
            true => format!("RPUSH {} {number}\n", key(list)),
            false => format!("LLEN {}\n", key(list)),
        };
        let lines: String = accesses.iter().map(line).collect();
        let declared = rng.usize(..=lists.len());
        let name = ["EVAL_RO", "EVAL"][usize::from(accesses.iter().any(|it| it.1))];
        let mut script = format!("{name} \"{SCRIPT}\" {declared}");
        script.extend(lists[..declared].iter().map(|&it| format!(" {}", key(it))));
        script.extend(
            accesses
                .iter()
                .map(|it| format!(" {} {}", key(it.0), number * usize::from(it.1))),
        );
        self.units.push(Unit {
            accesses,
            outcome: None,
        });
        match rng.u8(..6) {
            0..4 if lists.len() == 1 => lines.trim_end().to_owned(),
            0 | 1 => format!("MULTI\n{lines}EXEC"),
            2 => format!(
                "WATCH {} {}\nMULTI\n{script}\nEXEC",
                key(lists[0]),
                key(rng.usize(..LISTS))
            ),
            _ => script,
        }
    }

    fn on_outcome(&mut self, client: usize, outcome: Outcome, span: Span) {
        let outcome = match outcome {
            // A watch is broken, or the first write of the script within a transaction has failed.
            Outcome::Done(reply)
                if ["(nil)", "-OOM", "-NOSPACE"]
                    .iter()
                    .any(|it| reply.contains(it)) =>
            {
                Outcome::Rejected
            }
            outcome => outcome,
        };
        self.units[self.pending[client]].outcome = Some((outcome, span));
    }

    fn check(&mut self, world: &mut World) {
        let node = world.members()[0];
        let read = |list| {
            let reply = world.request(node, &format!("LRANGE {} 0 -1", key(list)));
            numbers(&reply)
                .into_iter()
                .map(|it| it as usize - 1)
                .collect()
        };
        let lists: Vec<Vec<usize>> = (0..LISTS).map(read).collect();
        // By unit: those that must precede it.
        let mut earlier = vec![BTreeSet::new(); self.units.len()];
        for pair in lists.iter().flat_map(|list| list.windows(2)) {
            earlier[pair[1]].insert(pair[0]);
        }
        for at in 0..self.units.len() {
            self.check_unit(at, &lists, &mut earlier);
        }
        let mut left: BTreeSet<usize> = (0..self.units.len()).collect();
        while let Some(&next) = left.iter().find(|&&it| earlier[it].is_disjoint(&left)) {
            left.remove(&next);
        }
        let first: Vec<_> = left
            .iter()
            .take(6)
            .map(|&it| (it + 1, &self.units[it]))
            .collect();
        assert!(
            first.is_empty(),
            "units have no serial order, from these on: {first:?}"
        );
    }
}

impl Appends {
    /// Compares the reply of a unit with the lists, and adds the order that follows from its reads and its time.
    fn check_unit(&self, at: usize, lists: &[Vec<usize>], earlier: &mut [BTreeSet<usize>]) {
        let (unit, number) = (&self.units[at], at + 1);
        let (outcome, span) = unit.outcome.as_ref().unwrap();
        let copies =
            |&(list, _): &(usize, bool)| lists[list].iter().filter(|&&it| it == at).count();
        let copies: Vec<usize> = unit.accesses.iter().filter(|it| it.1).map(copies).collect();
        let allowed: &[usize] = match outcome {
            Outcome::Done(_) => &[1],
            Outcome::Rejected => &[0],
            Outcome::Unknown => &[0, 1],
        };
        let is_whole = allowed
            .iter()
            .any(|count| copies.iter().all(|it| it == count));
        assert!(
            is_whole,
            "unit {number} is in its lists {copies:?} times: {unit:?}"
        );
        let Outcome::Done(reply) = outcome else {
            return;
        };
        let lengths = numbers(reply);
        assert_eq!(
            lengths.len(),
            unit.accesses.len(),
            "unit {number}: {unit:?}"
        );
        for (&(list, appends), length) in unit.accesses.iter().zip(lengths) {
            let parts = lists[list].split_at_checked(length as usize);
            let (seen, rest) =
                parts.unwrap_or_else(|| panic!("unit {number} has seen lost elements: {unit:?}"));
            assert!(
                !appends || seen.last() == Some(&at),
                "unit {number} has another place: {unit:?}"
            );
            earlier[at].extend(seen.last().filter(|_| !appends));
            if let Some(&next) = rest.first() {
                earlier[next].insert(at);
            }
        }
        for (other, of_other) in self.units.iter().zip(earlier) {
            if other
                .outcome
                .as_ref()
                .is_some_and(|(_, it)| it.called_at > span.returned_at)
            {
                of_other.insert(at);
            }
        }
    }
}
