//! Transactions as version 10 has logged them: each replica composes the reply from those to the operations.

use crate::command::encode::Transaction;
use crate::wire::reply::REPLY_TOO_LONG;

/// The transaction that is being applied, if its reply is to be kept.
#[derive(Default)]
pub(in crate::store) struct OpenTransaction {
    /// It, and its reply so far, unless that is too long.
    open: Option<(Transaction, Option<Vec<u8>>)>,
}

impl OpenTransaction {
    /// An error is kept in place of a longer reply.
    pub(in crate::store) const REPLY_BYTES_MAX: usize = 8 << 20;

    pub(in crate::store) fn begin(&mut self, transaction: Transaction) {
        let text = format!("*{}\r\n", transaction.count).into_bytes();
        self.open = Some((transaction, Some(text)));
    }

    #[inline]
    pub(in crate::store) fn get(&self) -> Option<Transaction> {
        self.open.as_ref().map(|(transaction, _)| *transaction)
    }

    /// Adds the reply to the next operation; `None`: it is too long. After the last one, returns the id of the
    /// transaction and its reply.
    pub(in crate::store) fn add_part(&mut self, reply: Option<&[u8]>) -> Option<(u64, Vec<u8>)> {
        let (mut transaction, mut text) = self.open.take()?;
        match (&mut text, reply) {
            (Some(text), Some(reply)) if text.len() + reply.len() <= Self::REPLY_BYTES_MAX => {
                text.extend_from_slice(reply);
            }
            _ => text = None,
        }
        transaction.count = transaction.count.saturating_sub(1);
        if transaction.count > 0 {
            self.open = Some((transaction, text));
            return None;
        }
        let error = || format!("-{REPLY_TOO_LONG}\r\n").into_bytes();
        Some((transaction.id, text.unwrap_or_else(error)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reply_to_a_transaction_consists_of_those_to_its_operations() {
        let mut open = OpenTransaction::default();
        open.begin(Transaction {
            id: 5,
            is_resp3: false,
            count: 2,
        });
        assert_eq!(open.add_part(Some(b":1\r\n")), None);
        let reply = b"*2\r\n:1\r\n+OK\r\n".to_vec();
        assert_eq!(open.add_part(Some(b"+OK\r\n")), Some((5, reply)));
        assert!(open.get().is_none());
    }
}
