//! The engines of a cluster, and the shards that their nodes lead.

use std::collections::BTreeMap;

use datafusion::common::{DataFusionError, Result, exec_datafusion_err};
use serde_json::Value as Json;
use url::Url;

use crate::engine::Engine;
use crate::{node, workers};

/// Keys from which the replicas of a single shard share a scan.
const SHARED_KEYS_MIN: u64 = 10_000;

/// The engines that take part, and those beside the leaders of the shards.
pub struct Cluster {
    /// This engine.
    pub own: Url,
    /// The engines that take part.
    pub members: Vec<Url>,
    /// Empty if a shard has no leader with an engine: then no keys can be read.
    pub homes: Vec<(Url, Vec<u64>)>,
    /// The engines beside the followers of the only shard, if it has enough keys to share a scan.
    pub followers: Vec<Url>,
    /// Whether the scans of the shards begin in a [cut](crate::cut).
    pub needs_cut: bool,
}

impl Cluster {
    /// Requests the members and the leaders from the node.
    ///
    /// # Errors
    /// The node cannot be reached, or has not joined its cluster.
    pub async fn read(engine: &Engine) -> Result<Cluster> {
        let mut node = node::Connection::open(&engine.config.socket).await?;
        let text = node.call(&[b"REPL", b"SQL", b"CLUSTER"]).await?;
        let text = text.map_err(|text| exec_datafusion_err!("{text}"))?;
        let json: Json = serde_json::from_slice(&text)
            .map_err(|error| DataFusionError::External(error.into()))?;
        let nodes = json["nodes"].as_array().into_iter().flatten();
        let url = |node: &Json| {
            Some((
                node["id"].as_u64()?,
                workers::url(&engine.config, node["address"].as_str()?)?,
            ))
        };
        let urls: BTreeMap<u64, Url> = nodes.filter_map(url).collect();
        let own = json["own"].as_u64().and_then(|own| urls.get(&own));
        let own = own
            .cloned()
            .ok_or_else(|| exec_datafusion_err!("the node does not belong to its cluster yet"))?;
        let mut homes: BTreeMap<Url, Vec<u64>> = BTreeMap::new();
        for (shard, leader) in (0..).zip(json["leaders"].as_array().into_iter().flatten()) {
            let home = leader.as_u64().and_then(|leader| urls.get(&leader));
            let Some(home) = home else {
                homes.clear();
                break;
            };
            homes.entry(home.clone()).or_default().push(shard);
        }
        let followers = json["followers"].as_array().into_iter().flatten();
        let followers = followers.filter_map(|it| urls.get(&it.as_u64()?).cloned());
        let is_large = json["keys"].as_u64() >= Some(SHARED_KEYS_MIN);
        Ok(Cluster {
            own,
            needs_cut: json["cuts"] == true,
            followers: followers.filter(|_| is_large).collect(),
            members: urls.into_values().collect(),
            homes: homes.into_iter().collect(),
        })
    }

    /// After a failure: leaves out all other engines than these. Each gets a task, in case it leads shards by the time
    /// of the cut.
    pub fn retain(&mut self, members: Vec<Url>) {
        if !self.homes.iter().all(|(url, _)| members.contains(url)) || !members.contains(&self.own)
        {
            self.homes.clear();
        }
        if self.needs_cut && !self.homes.is_empty() {
            let idle = members
                .iter()
                .filter(|url| self.homes.iter().all(|it| it.0 != **url));
            let idle = Vec::from_iter(idle.map(|url| (url.clone(), Vec::new())));
            self.homes.extend(idle);
        }
        self.followers.clear();
        self.members = members;
    }
}
