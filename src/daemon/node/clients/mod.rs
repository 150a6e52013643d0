//! Clients: their records, what they wait for, and the way of their replies.

pub mod answer;
pub mod blocked;
pub mod client;
pub mod client_memory;
pub mod closing;
pub mod failures;
pub mod fences;
pub mod filter;
pub mod held;
pub mod marks;
pub mod message;
mod multiplexed;
pub mod output;
pub mod pending;
pub mod popped;
pub mod reads;
pub mod reply_queue;
pub mod spread;
pub mod ticket;
pub mod transaction;
pub mod written;
