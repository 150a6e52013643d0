//! The tips of `COMMAND INFO`, in Redis's notation.
//!
//! A client sends commands with a request policy to several nodes and combines the replies. Commands on keys have none,
//! because each node of Marline answers for the whole cluster.

/// A tip for clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tip {
    /// The same data may give different replies.
    Varying,
    /// The same data may give the elements of the reply in different orders.
    AnyOrder,
    /// The client should send it to all nodes.
    ToNodes,
    /// The client should send it to the leaders of all shards.
    ToShards,
    /// It has succeeded if it has on all of them.
    AllSucceeded,
    /// The replies are to be added up.
    Sum,
    /// The replies cannot be combined by a general rule.
    Special,
}

impl Tip {
    /// The name in `COMMAND INFO`.
    pub fn name(self) -> &'static str {
        match self {
            Tip::Varying => "nondeterministic_output",
            Tip::AnyOrder => "nondeterministic_output_order",
            Tip::ToNodes => "request_policy:all_nodes",
            Tip::ToShards => "request_policy:all_shards",
            Tip::AllSucceeded => "response_policy:all_succeeded",
            Tip::Sum => "response_policy:agg_sum",
            Tip::Special => "response_policy:special",
        }
    }
}
