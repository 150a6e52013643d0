//! The commands of [module types](crate::command::modules) that are not one operation.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use crate::command::modules::{Merge, ModuleCall, ModuleType, Planned, json};
use crate::command::op::{Action, Op};
use crate::store::modules::json::detached::{Detached, Part, Version};
use crate::store::modules::{self, Rejection};
use crate::wire::reply::Reply;
use crate::wire::request::Args;

use super::{Failure, Interpreter};

impl Interpreter<'_> {
    /// JSON.MGET.
    pub(super) fn read_modules(
        &mut self,
        keys: Args<'_>,
        call: ModuleCall<'_>,
        reply: &mut Reply<'_>,
    ) {
        reply.array(keys.len());
        for key in keys.iter() {
            self.prepare([key]);
            let (db, action) = (self.db, Action::ModuleRead { call });
            match modules::fits(self.outline(key), call) {
                true => drop(self.operate(&Op { db, key, action }, reply)),
                false => reply.nil(),
            }
        }
    }

    /// Computes the result of a merge, and stores it.
    pub(super) fn merge_modules(&mut self, merge: &Merge<'_>) -> Result<(), Failure> {
        let sources = merge.sources.iter().map(|key| self.lookup(key));
        let result = modules::merged(self.lookup(merge.destination), sources, merge.call)?;
        let whole = 0..result.len();
        let args = Args::new(&result, std::slice::from_ref(&whole)).into();
        let call = ModuleCall { args, ..merge.call };
        self.change(merge.destination, Action::ModuleWrite { call });
        Ok(())
    }

    /// The part of a JSON command for a key, with the value that the present unit sees.
    pub fn detach(&mut self, key: &[u8]) -> Part {
        self.prepare([key]);
        let is_flat = self.lookup(key).is_some_and(Version::is_flat);
        let bytes = is_flat.then(|| self.keyspace.share(self.db, key, self.time.at_ms));
        let version = Version::of(self.lookup(key), bytes.flatten());
        self.keyspace.forward();
        Part::new(key, version)
    }

    /// Whether a JSON command would have the same result now.
    pub fn is_unchanged(&mut self, command: &Detached) -> bool {
        self.prepare(command.parts.iter().map(|it| &*it.key));
        let holds = command
            .parts
            .iter()
            .all(|it| command.holds_for(it, self.lookup(&it.key)));
        self.keyspace.forward();
        holds
    }

    /// Applies the patches of a JSON command.
    pub fn apply_detached(&mut self, command: &Detached) {
        for part in &command.parts {
            part.with_patch(|patch| {
                self.apply_plan((&json::TYPE, command.operation), &part.key, patch);
            });
        }
    }

    fn apply_plan(&mut self, (of, operation): (&ModuleType, u8), key: &[u8], plan: &[u8]) {
        let whole = 0..plan.len();
        let call = of.call(operation, Args::new(plan, std::slice::from_ref(&whole)));
        self.change(key, Action::ModuleWrite { call });
    }

    /// Plans the writes to all keys, and then applies them.
    pub(super) fn write_planned(
        &mut self,
        planned: Planned<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        let (mut plans, mut unread, mut bytes) =
            (SmallVec::<[_; 1]>::new(), Vec::new(), BTreeMap::new());
        for (key, call) in planned.calls() {
            let plan = match planned.width {
                None => modules::plan((self.lookup(key), 0), call, reply)?,
                Some(_) => {
                    let (bytes, reply) = (
                        bytes.entry(key).or_default(),
                        &mut Reply::discarded(&mut unread),
                    );
                    modules::plan((self.lookup(key), *bytes), call, reply)?
                        .inspect(|it| *bytes += it.len())
                }
            };
            if modules::json::is_cut_short() {
                return Ok(());
            }
            plans.extend(plan.map(|it| (key, it)));
        }
        for (key, plan) in &plans {
            self.apply_plan((planned.of, planned.operation), key, plan);
        }
        if planned.width.is_some() {
            reply.ok();
        }
        Ok(())
    }
}
