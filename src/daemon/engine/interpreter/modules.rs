//! The commands of [module types](crate::command::modules) that are not one operation.

use std::collections::BTreeMap;

use crate::command::modules::{Merge, ModuleCall, Planned};
use crate::command::op::{Action, Op};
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

    /// Plans the writes to all keys, and then applies them.
    pub(super) fn write_planned(
        &mut self,
        planned: Planned<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), Rejection> {
        let (mut plans, mut unread, mut bytes) = (Vec::new(), Vec::new(), BTreeMap::new());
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
            plans.extend(plan.map(|it| (key, it)));
        }
        for (key, plan) in plans {
            let whole = 0..plan.len();
            let call = planned.of.call(
                planned.operation,
                Args::new(&plan, std::slice::from_ref(&whole)),
            );
            self.change(key, Action::ModuleWrite { call });
        }
        if planned.width.is_some() {
            reply.ok();
        }
        Ok(())
    }
}
