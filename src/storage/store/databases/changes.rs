//! The changes of the log, applied to the databases of a shard.

use super::Databases;
use crate::command::codec::Encoded;
use crate::command::encode::{Change, Transfer};
use crate::command::loan::Record;
use crate::command::op::Effect;
use crate::store::Stamp;
use crate::store::undo::undo_log::COMMITTED;
use crate::wire::reply::Reply;

impl Databases {
    /// Applies a change whose reply is not needed, and passes each key and its effect to `touched`. Memory of removed
    /// keys follows from [`take_deferred_free`](Self::take_deferred_free).
    pub fn change(
        &mut self,
        change: &Change<'_>,
        at: Stamp,
        touched: &mut dyn FnMut(u8, &[u8], Effect),
    ) {
        let is_committed = at.mark == COMMITTED;
        match *change {
            Change::One(ref op) => {
                let mut unread = Vec::new();
                let mut reply = Reply::discarded(&mut unread);
                let effect = match self.keeps_next_reply() {
                    true => self.apply_kept(op, at.at_ms, &mut reply),
                    false => self.run(self.hash(op.key), op, None, at, &mut reply).0,
                };
                touched(op.db, op.key, effect);
            }
            Change::Transfer(ref transfer) => self.transfer(transfer, at, touched),
            Change::Flush => self
                .stores
                .iter_mut()
                .for_each(|store| store.flush(at.mark)),
            Change::FlushDatabase(db) => self.get_mut(db).flush(at.mark),
            Change::SwapDatabases(one, other) => {
                self.swap(one, other);
                self.swaps
                    .extend((!is_committed).then_some((at.mark, one, other)));
            }
            Change::Reply(id, reply) => self.sessions.add_single(id, reply, at.mark, at.at_ms),
            Change::Transaction(transaction) => self.transaction.begin(transaction),
            Change::Replies(ref replies) => self.sessions.add(replies, at.mark, at.at_ms),
            Change::Finished(id, numbers) => self.sessions.finish(id, numbers, at.at_ms),
            Change::Index(db, command) => self
                .define(db, command, at.mark)
                .unwrap_or_else(|reason| log::warn!("{reason}")),
            Change::Loan(record) => {
                let record = Record::decode(record).expect("a decoded change is valid");
                self.apply_record(record, at);
            }
        }
        if self.sender.is_some() && !matches!(change, Change::One(_)) && !change.is_bookkeeping() {
            self.follow(change, at);
        }
    }

    /// Gives a key the value of another one, in constant time.
    fn transfer(
        &mut self,
        transfer: &Transfer<'_>,
        at: Stamp,
        touched: &mut dyn FnMut(u8, &[u8], Effect),
    ) {
        let ((from_db, from), (to_db, to)) = (transfer.from, transfer.to);
        let (removed, added) = transfer.kind.events();
        let mut source = self.get_mut(from_db).visit(from, at);
        let content = source.content();
        match removed {
            Some(event) => source.remove(event),
            None => source.pin(),
        }
        touched(from_db, from, source.effect);
        if let Some(content) = content {
            let mut destination = self.get_mut(to_db).visit(to, at);
            destination.put_content(&content, added);
            touched(to_db, to, destination.effect);
        }
    }
}
