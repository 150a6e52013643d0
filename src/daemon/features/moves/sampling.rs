//! Takes the [samples](super::samples) of the units that run in `main`.

use super::state::Moves;
use crate::command::ranges::MAIN;
use crate::exec::command::Step;
use crate::exec::unit::{Unit, Work};
use crate::features::loans::confinement;
use crate::node::Node;
use crate::script::Program;

/// Counts a unit that is about to run on the leader of a shard. In `main`, begins its sample if one is due.
#[inline]
pub fn begin(node: &mut Node, unit: &Unit<'_>, shard: u16) {
    if shard != MAIN {
        node.moves.spread_writes += u64::from(unit.needs.may_write);
        return;
    }
    match unit.work {
        Work::Command(args, _) => node.moves.count_listing(unit.spec, args, ""),
        Work::Transaction(exec) => {
            for part in &exec.parts {
                node.moves
                    .count_listing(part.spec, part.args, " in a transaction");
            }
        }
        Work::Watch(..) => {}
    }
    if node.moves.samples(unit.needs.may_write).is_due() {
        sample(node, unit);
    }
}

/// Follows that run. A unit that runs again, or has no reply yet, `is_unfinished`.
#[inline]
pub fn end(moves: &mut Moves, unit: &Unit<'_>, shard: u16, is_unfinished: bool) {
    if shard == MAIN {
        moves.samples(unit.needs.may_write).end(is_unfinished);
    }
}

/// Begins the sample of a unit, with the keys that it declares.
#[cold]
fn sample(node: &mut Node, unit: &Unit<'_>) {
    let (command, is_unproved) = match unit.work {
        Work::Command(_, Step::Script(Ok(call))) => {
            let command = match &call.program {
                Program::Script(hash) => format!("evalsha {hash}"),
                Program::Function(name) => format!("fcall {name}"),
            };
            (
                command.into(),
                !confinement::holds(&node.scripts, &call.program),
            )
        }
        Work::Transaction(_) => (unit.spec.name.into(), unit.has_script()),
        _ => (unit.spec.name.into(), false),
    };
    let databases = node.engine.keyspace.shard(MAIN).store();
    let sample = node.moves.samples(unit.needs.may_write).begin(command);
    match unit.work {
        Work::Command(_, Step::Script(Ok(call))) => sample.add(databases, call.keys.iter()),
        Work::Command(_, Step::Script(Err(_))) | Work::Watch(..) => {}
        Work::Command(args, _) => {
            sample.add(
                databases,
                unit.spec.keys.positions(args).map(|at| args.at(at)),
            );
        }
        Work::Transaction(exec) => {
            for part in &exec.parts {
                match &part.call {
                    Some(call) => sample.add(databases, call.iter().flat_map(|it| it.keys.iter())),
                    None => {
                        let positions = part.spec.keys.positions(part.args);
                        sample.add(databases, positions.map(|at| part.args.at(at)));
                    }
                }
            }
        }
    }
    (sample.declared, sample.is_unproved) = (sample.names.len(), is_unproved);
}
