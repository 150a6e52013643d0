//! Begins the scans of all shards at one moment, so that a query sees no half of a transaction.
//!
//! ```text
//!   until no leader takes another snapshot ─▶ REPL SQL CUT ─▶ Begin on all leaders ─▶ REPL SQL CUT token
//! ```
//!
//! Clients wait during a cut, so nothing is waited for within it. The engines record their scans like
//! [shares](crate::shares).

use std::time::Duration;

use datafusion::common::{Result, exec_datafusion_err};
use futures::future::try_join_all;
use serde_json::{Value as Json, json};
use tokio::sync::Mutex;
use tonic::Streaming;
use url::Url;

use crate::engine::Engine;
use crate::node::Connection;
use crate::shares;

/// The shortest and the longest time between two checks of the leaders.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Begins the scans of `request` on the engines beside the leaders. They exist until the result is dropped.
///
/// # Errors
/// A leader or an engine is lost: the query has to be planned again.
pub async fn begin(
    engine: &Engine,
    homes: &[(Url, Vec<u64>)],
    request: &Json,
) -> Result<Vec<Streaming<Json>>> {
    // A shard has one snapshot at a time, so further cuts would be in vain.
    static TURN: Mutex<()> = Mutex::const_new(());
    let _turn = TURN.lock().await;
    let (mut node, mut pause) = (Connection::open(&engine.config.socket).await?, PAUSE_MIN);
    loop {
        let states = try_join_all(
            homes
                .iter()
                .map(|(url, _)| call(engine, url, json!({"idle": true}))),
        );
        if states.await?.iter().all(|(is_idle, _)| *is_idle == true) {
            let token = node.call(&[b"REPL", b"SQL", b"CUT"]).await?;
            let token = token.map_err(|text| exec_datafusion_err!("TRYAGAIN {text}"))?;
            let scans = try_join_all(homes.iter().map(|(url, shards)| {
                let mut request = request.clone();
                (request["shard"], request["engine"]) = (json!(shards), url.as_str().into());
                call(engine, url, request)
            }));
            let scans = scans.await;
            let ended = node.call(&[b"REPL", b"SQL", b"CUT", &token]).await?;
            if !scans
                .as_ref()
                .is_err_and(|it| it.to_string().contains("TRYAGAIN a snapshot"))
            {
                ended.map_err(|text| exec_datafusion_err!("TRYAGAIN {text}"))?;
                return Ok(scans?.into_iter().map(|(_, response)| response).collect());
            }
        }
        tokio::time::sleep(pause).await;
        pause = PAUSE_MAX.min(pause * 2);
    }
}

async fn call(engine: &Engine, url: &Url, request: Json) -> Result<(Json, Streaming<Json>)> {
    let response = shares::call(&engine.channels, url, request).await;
    response.map_err(|cause| exec_datafusion_err!("TRYAGAIN {}", shares::reason(&cause)))
}
