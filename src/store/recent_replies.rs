//! Replies to transactions and to commands that have removed elements, in case the node that was to deliver one is
//! lost.
//!
//! The client's node, or the balancer, gives such a command an id and repeats it at the next leader. As every replica
//! keeps the reply, the client gets the element that was removed for it, and nothing is executed twice (Raft thesis,
//! 6.3). Snapshots do not contain replies: after a node has received one, it lacks those from before.

use std::collections::{BTreeMap, VecDeque};

use crate::command::encode::Transaction;
use crate::wire::reply::REPLY_TOO_LONG;

/// How long a reply is kept, in milliseconds: longer than any wait for a new leader.
const KEPT_MS: u64 = 60_000;
/// Bytes of the replies of a shard; beyond, the oldest are removed.
const BYTES_MAX: usize = 16 << 20;
/// Estimated bytes that a reply takes besides its own.
const OVERHEAD: usize = 100;

/// See the module.
#[derive(Default)]
pub(super) struct RecentReplies {
    by_id: BTreeMap<u64, Box<[u8]>>,
    /// Time and id of each, the oldest first.
    order: VecDeque<(u64, u64)>,
    bytes: usize,
    /// The transaction that is being applied, and its reply so far, unless that is too long.
    open: Option<(Transaction, Option<Vec<u8>>)>,
}

impl RecentReplies {
    /// An error is kept in place of a longer reply, which would displace all others.
    pub(super) const REPLY_BYTES_MAX: usize = BYTES_MAX / 2;

    fn add_too_long(&mut self, id: u64, at_ms: u64) {
        self.add(id, format!("-{REPLY_TOO_LONG}\r\n").as_bytes(), at_ms);
    }

    pub(super) fn add(&mut self, id: u64, reply: &[u8], at_ms: u64) {
        if reply.len() > Self::REPLY_BYTES_MAX {
            return self.add_too_long(id, at_ms);
        }
        self.bytes += reply.len() + OVERHEAD;
        self.order.push_back((at_ms, id));
        if let Some(old) = self.by_id.insert(id, reply.into()) {
            self.bytes -= old.len();
        }
        while let Some(&(oldest_ms, oldest)) = self.order.front()
            && (self.bytes > BYTES_MAX || oldest_ms + KEPT_MS < at_ms)
        {
            self.order.pop_front();
            let removed = self.by_id.remove(&oldest);
            self.bytes -= OVERHEAD + removed.map_or(0, |reply| reply.len());
        }
    }

    /// Replaces a reply that was added by the one before it; empty: there was none.
    pub(super) fn restore(&mut self, id: u64, old: Box<[u8]>) {
        if let Some(reply) = self.by_id.get_mut(&id) {
            self.bytes = self.bytes + old.len() - reply.len();
            *reply = old;
        }
    }

    pub(super) fn begin(&mut self, transaction: Transaction) {
        let text = format!("*{}\r\n", transaction.count).into_bytes();
        self.open = Some((transaction, Some(text)));
    }

    /// The transaction that is being applied, if its reply is to be kept.
    #[inline]
    pub(super) fn open(&self) -> Option<Transaction> {
        self.open.as_ref().map(|(transaction, _)| *transaction)
    }

    /// Adds the reply to the next operation of the transaction; `None`: it is too long.
    pub(super) fn add_part(&mut self, reply: Option<&[u8]>, at_ms: u64) {
        let Some((mut transaction, mut text)) = self.open.take() else {
            return;
        };
        match (&mut text, reply) {
            (Some(text), Some(reply)) if text.len() + reply.len() <= Self::REPLY_BYTES_MAX => {
                text.extend_from_slice(reply);
            }
            _ => text = None,
        }
        transaction.count = transaction.count.saturating_sub(1);
        match (transaction.count, text) {
            (0, Some(text)) => self.add(transaction.id, &text, at_ms),
            (0, None) => self.add_too_long(transaction.id, at_ms),
            (_, text) => self.open = Some((transaction, text)),
        }
    }

    /// `None` also if an empty reply has replaced it: the command was undone.
    pub(super) fn get(&self, id: u64) -> Option<&[u8]> {
        let reply = self.by_id.get(&id).map(AsRef::as_ref);
        reply.filter(|reply: &&[u8]| !reply.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_reply_is_kept_as_an_error_and_displaces_no_other() {
        let mut replies = RecentReplies::default();
        replies.add(1, b"one", 1);
        replies.add(2, &vec![0; BYTES_MAX], 1);
        assert_eq!(replies.get(1), Some(&b"one"[..]));
        assert!(replies.get(2).unwrap().starts_with(b"-ERR"));
    }

    #[test]
    fn old_replies_are_removed() {
        let mut replies = RecentReplies::default();
        replies.add(1, b"one", 1);
        replies.add(2, b"two", KEPT_MS);
        replies.add(2, b"2", KEPT_MS);
        assert_eq!(
            (replies.get(1), replies.get(2)),
            (Some(&b"one"[..]), Some(&b"2"[..]))
        );
        replies.add(3, b"three", KEPT_MS + 2);
        assert_eq!(
            (replies.get(1), replies.get(3)),
            (None, Some(&b"three"[..]))
        );
        for id in [4, 5] {
            replies.add(id, &vec![0; BYTES_MAX / 2], KEPT_MS + 2);
        }
        assert_eq!((replies.by_id.len(), replies.order.len()), (1, 1));
        assert_eq!(replies.bytes, BYTES_MAX / 2 + OVERHEAD);
    }

    #[test]
    fn the_reply_to_a_transaction_consists_of_those_to_its_operations() {
        let (mut replies, id) = (RecentReplies::default(), 5);
        replies.begin(Transaction {
            id,
            is_resp3: false,
            count: 2,
        });
        replies.add_part(Some(b":1\r\n"), 1);
        assert!(replies.open().is_some() && replies.get(id).is_none());
        replies.add_part(Some(b"+OK\r\n"), 1);
        assert!(replies.open().is_none());
        assert_eq!(replies.get(id), Some(&b"*2\r\n:1\r\n+OK\r\n"[..]));
    }
}
