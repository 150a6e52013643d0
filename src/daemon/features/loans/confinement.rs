//! Whether a script or function is *confined*: proved to use only the keys that it declares. Only such a program may
//! run beside the commands of its pipeline in other shards.
//!
//! [`flow`](crate::script::flow) finds the commands that it may call, and which of their arguments are declared keys.
//! The table of commands decides on the rest.
//!
//! A script is forwarded with its text, so the verdict of its client's node holds on the leader. A function is
//! forwarded by its name, and may be replaced meanwhile. So its call carries the verdict, and the leader checks it.

use crate::command::spec::{CommandSpec, Group, Keys};
use crate::command::table;
use crate::script::flow::rule::Declared;
use crate::script::{Program, Scripts};

/// The commands whose subcommands have no key but their second argument.
const CONTAINERS: [&str; 3] = ["object", "xgroup", "xinfo"];

/// Whether this node may rely on a program to use only its declared keys.
pub fn holds(scripts: &Scripts, program: &Program) -> bool {
    scripts.is_confined(program, is_confined)
}

/// Whether the command with this name uses only declared keys.
pub fn is_confined(name: &[u8], declared: Declared<'_>) -> bool {
    table::find(name).is_some_and(|spec| match spec.keys {
        _ if CONTAINERS.contains(&spec.name) => are_declared(Keys::SECOND, declared),
        Keys::NONE => needs_no_shard(spec),
        // Their options name further keys, and any argument may be an option.
        Keys::STREAMS | Keys::STORED | Keys::SORTED | Keys::MIGRATED => false,
        keys => !spec.has_key_patterns() && are_declared(keys, declared),
    })
}

fn needs_no_shard(spec: &CommandSpec) -> bool {
    matches!(spec.group, Group::Connection | Group::Pubsub) || spec.name == "time"
}

/// Whether all arguments that may be keys are declared ones, for any number and any values of the arguments.
fn are_declared(keys: Keys, declared: Declared<'_>) -> bool {
    let step = usize::from(keys.step.max(1).unsigned_abs());
    let between = |first: usize, last: usize| {
        let mut known = (first..=last.min(declared.first.len())).step_by(step);
        known.all(|at| declared.first[at - 1]) && (declared.rest || last <= declared.first.len())
    };
    let last = usize::try_from(keys.last).unwrap_or(usize::MAX);
    (keys.first == 0 || between(keys.first.unsigned_abs().into(), last))
        && (keys.count == 0 || between(usize::from(keys.count) + 1, usize::MAX))
}
