//! Begins the scans of all shards at one moment, so that a query sees no half of a transaction.
//!
//! ```text
//!   until no leader scans for another query ─▶ REPL SQL CUT ─▶ Begin on all leaders ─▶ REPL SQL CUT token
//! ```
//!
//! Clients wait during a cut, so nothing is waited for within it. The engines record their scans like
//! [shares](crate::shares).
//!
//! A plan names only the engines that read. Their shards are chosen within the cut: during a rolling restart, leaders
//! change more often than a query can be planned.

use std::sync::Arc;
use std::time::Duration;

use datafusion::common::{Result, exec_datafusion_err};
use futures::future::try_join_all;
use serde_json::{Value as Json, json};
use tokio::sync::Mutex;
use tonic::Streaming;
use url::Url;

use crate::channels::Channels;
use crate::cluster::Cluster;
use crate::engine::Engine;
use crate::node::Connection;
use crate::shares;

/// The shortest and the longest time between two checks of the leaders.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Cuts that are repeated at once because a leader has changed within them.
const TRANSFERS_MAX: usize = 3;

/// Begins the scans of `request` on the engines beside the leaders. They exist until the result is dropped.
///
/// # Errors
/// A leader or an engine is lost: the query has to be planned again.
pub async fn begin(
    engine: &Arc<Engine>,
    homes: &[(Url, Vec<u64>)],
    request: &Json,
) -> Result<Vec<Streaming<Json>>> {
    // A shard has one scan at a time, so further cuts would be in vain.
    static TURN: Mutex<()> = Mutex::const_new(());
    let _turn = TURN.lock().await;
    let (mut pause, mut transfers) = (PAUSE_MIN, 0);
    loop {
        let states = try_join_all(
            homes
                .iter()
                .map(|(url, _)| call(&engine.channels, url, json!({"idle": true}))),
        );
        if states.await?.iter().all(|(is_idle, _)| *is_idle == true) {
            let node = Connection::open(&engine.config.socket).await?;
            // It ends the cut also if the query is cancelled.
            let task = tokio::spawn(attempt(
                node,
                Arc::clone(engine),
                homes.iter().map(|it| it.0.clone()).collect(),
                request.clone(),
            ));
            match task
                .await
                .map_err(|cause| exec_datafusion_err!("{cause}"))?
            {
                Err(error) if error.to_string().contains("TRYAGAIN a snapshot") => {}
                Err(error)
                    if error.to_string().contains("another node leads")
                        && transfers < TRANSFERS_MAX =>
                {
                    transfers += 1
                }
                scans => return scans,
            }
        }
        tokio::time::sleep(pause).await;
        pause = PAUSE_MAX.min(pause * 2);
    }
}

async fn attempt(
    mut node: Connection,
    engine: Arc<Engine>,
    readers: Vec<Url>,
    request: Json,
) -> Result<Vec<Streaming<Json>>> {
    let again = |text| exec_datafusion_err!("TRYAGAIN {text}");
    let token = node
        .call(&[b"REPL", b"SQL", b"CUT"])
        .await?
        .map_err(again)?;
    let scans = async {
        let homes = Cluster::read(&engine).await?.homes;
        if homes.is_empty() || homes.iter().any(|it| !readers.contains(&it.0)) {
            return Err(again(
                "the shards have other leaders than the query was planned for".to_owned(),
            ));
        }
        let scans = try_join_all(readers.iter().map(|url| {
            let shards = homes.iter().filter(|it| it.0 == *url).flat_map(|it| &it.1);
            let mut request = request.clone();
            request["shard"] = json!(Vec::from_iter(shards));
            request["engine"] = url.as_str().into();
            call(&engine.channels, url, request)
        }));
        Ok((scans.await?, homes))
    };
    let scans = scans.await;
    let cluster = node.call(&[b"REPL", b"SQL", b"CLUSTER"]).await?;
    let (ended, (scans, homes)) = (node.call(&[b"REPL", b"SQL", b"CUT", &token]).await?, scans?);
    ended.map_err(again)?;
    let cluster: Json = serde_json::from_slice(&cluster.map_err(again)?).unwrap_or_default();
    let planned: usize = homes.iter().map(|(_, shards)| shards.len()).sum();
    if cluster["leaders"]
        .as_array()
        .is_some_and(|all| all.len() > planned)
    {
        return Err(exec_datafusion_err!(
            "TRYAGAIN the cluster has got further shards"
        ));
    }
    Ok(scans.into_iter().map(|(_, response)| response).collect())
}

async fn call(channels: &Channels, url: &Url, request: Json) -> Result<(Json, Streaming<Json>)> {
    let response = shares::call(channels, url, request).await;
    response.map_err(|cause| exec_datafusion_err!("TRYAGAIN {}", shares::reason(&cause)))
}
