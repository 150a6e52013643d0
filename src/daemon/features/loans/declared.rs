//! The keys of a forwarded unit that has not run yet.

use crate::command::loan::Claim;
use crate::command::spec::flag;
use crate::exec::admit::Needs;
use crate::exec::command::Step;
use crate::exec::unit::{Exec, Part, Unit, Work};
use crate::loan::shared::Declared;
use crate::node::peers::messages::{self, Message};
use crate::wire::request::{Args, OwnedArgs};

/// The keys that a unit declares; `None` if it may need all keys of a shard.
pub(super) fn of_unit(unit: &Unit<'_>) -> Option<Declared> {
    let claim = Some(unit.claim(Claim::of_access)).filter(|it| !it.is_whole())?;
    Some(Declared {
        read: match unit.has_script() {
            true => claim.keys.clone(),
            false => unit.claim(Claim::of_values).keys,
        },
        keys: claim.keys,
    })
}

/// The keys of the message in a request with these flags, and whether it only reads. `None` if it is no unit, blocks,
/// has watches, or may need all keys of a shard.
pub(super) fn of_message(args: Args<'_>, flags: u8) -> Option<(Declared, bool)> {
    let (spec, message) = Message::decode(args, flags).ok()?;
    let declared = |work: Work<'_>| {
        let needs = Needs::default();
        of_unit(&Unit { spec, needs, work })
    };
    match message {
        Message::Command(args) if spec.parser.is_some() && spec.takes(args.len()) => {
            let declared = declared(Work::Command(args, &Step::Server))?;
            (!spec.is(flag::BLOCKING)).then_some((declared, !spec.is(flag::WRITE)))
        }
        Message::Script(Ok(call)) => {
            let [keys, read] = [(); 2].map(|()| call.keys.iter().map(Into::into).collect());
            Some((Declared { keys, read }, call.is_readonly))
        }
        Message::Transaction {
            client: None,
            parts,
            ..
        } => {
            let commands: Option<Vec<OwnedArgs>> = parts.iter().map(messages::arguments).collect();
            let parts = commands.as_ref()?.iter().map(OwnedArgs::args);
            let exec = Exec {
                parts: parts.map(Part::decode).collect::<Option<_>>()?,
                watched: None,
                queued: None,
            };
            let is_read = |part: &Part<'_>| part.spec.effect.is_read();
            let only_reads = exec.parts.iter().all(is_read);
            Some((declared(Work::Transaction(&exec))?, only_reads))
        }
        _ => None,
    }
}
