//! A damaged value file in the [state](crate::node::Node::state) of a node, from which the other members learn of it.

use crate::disk::Damage;
use crate::disk::values::name::ValueFileName;

/// Has the shard if the file is corrupted.
const CORRUPTED: &str = "values_corrupted";
/// Has the shard if a read of the file has failed.
const UNREADABLE: &str = "values_unreadable";
/// Has the number of the file. Its whole name could make the state too long.
const FILE: &str = "value_file";

/// The worst damage of the value files of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValueDamage {
    /// The shard.
    pub shard: u16,
    /// The number of the file; `None` if no file covers the value.
    pub number: Option<u64>,
    /// Whether the file is corrupted. Otherwise its disk returns errors.
    pub is_corruption: bool,
}

impl ValueDamage {
    /// The fields of a state for the damage of a shard.
    pub(super) fn fields((shard, damage): &(u16, Damage)) -> [(&'static str, Option<i64>); 2] {
        let field = if damage.is_corruption {
            CORRUPTED
        } else {
            UNREADABLE
        };
        let number = ValueFileName::parse(&damage.file).map(|it| it.number.cast_signed());
        [(field, Some((*shard).into())), (FILE, number)]
    }

    /// The damage in a state.
    pub fn in_state(state: &str) -> Option<ValueDamage> {
        let number = |name: &str| {
            let mut fields = state.split(',').filter_map(|it| it.split_once('='));
            fields.find(|it| it.0 == name)?.1.parse::<u64>().ok()
        };
        let corrupted = number(CORRUPTED);
        Some(ValueDamage {
            shard: corrupted.or(number(UNREADABLE))?.try_into().ok()?,
            number: number(FILE),
            is_corruption: corrupted.is_some(),
        })
    }

    /// A pattern for the name of the file.
    pub(super) fn pattern(self) -> String {
        let number = self.number.map(|it| format!("{it:016x}-"));
        format!("values-{:04x}-{}*", self.shard, number.unwrap_or_default())
    }
}
