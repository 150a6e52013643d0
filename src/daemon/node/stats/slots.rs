//! The CPU time and the network traffic of commands by hash slot, if `cluster-slot-stats-enabled` selects them.

use crate::command::id::CommandId;
use crate::command::spec::CommandSpec;
use crate::config::values::Values;
use crate::slot::{self, SLOTS};
use crate::wire::request::Args;

/// Nanoseconds of CPU time, bytes of requests, and bytes of replies.
pub type SlotCost = [u64; 3];

/// The selected metrics, and what was measured.
#[derive(Debug, Default)]
pub struct SlotStats {
    /// Whether the memory of keys is reported.
    pub has_memory: bool,
    /// Whether CPU time is measured.
    pub has_cpu: bool,
    /// Whether network traffic is measured.
    pub has_network: bool,
    /// By slot; empty until a command is measured.
    costs: Vec<SlotCost>,
}

impl SlotStats {
    /// Applies the option. If it selects other measurements than before, they start at 0.
    pub fn configure(&mut self, values: &Values) {
        let words = values.get("cluster-slot-stats-enabled");
        let has = |metric| words.split(' ').any(|word| word == metric || word == "yes");
        if (self.has_cpu, self.has_network) != (has("cpu"), has("net")) {
            self.reset();
        }
        (self.has_memory, self.has_cpu, self.has_network) = (has("mem"), has("cpu"), has("net"));
    }

    /// Sets all measurements to 0.
    pub fn reset(&mut self) {
        self.costs = Vec::new();
    }

    /// Whether commands are measured.
    #[inline]
    pub fn is_measuring(&self) -> bool {
        self.has_cpu || self.has_network
    }

    /// Adds a command to the slot of its first key or of its shard channel, if it has one.
    pub fn add(&mut self, spec: &CommandSpec, args: Args<'_>, cost: SlotCost) {
        let channel = (spec.id == CommandId::Spublish).then_some(1);
        let first = spec.keys.positions(args).next().or(channel);
        if let Some(key) = first.and_then(|at| args.get(at)) {
            self.costs.resize(SLOTS.into(), SlotCost::default());
            let sums = &mut self.costs[usize::from(slot::of_key(key))];
            sums.iter_mut()
                .zip(cost)
                .for_each(|(sum, part)| *sum += part);
        }
    }

    /// The measurements of a slot.
    pub fn of(&self, slot: u16) -> SlotCost {
        self.costs
            .get(usize::from(slot))
            .copied()
            .unwrap_or_default()
    }
}
