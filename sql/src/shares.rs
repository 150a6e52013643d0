//! The replicas of a single shard divide its keys, and each reads its share at the same index of the log.
//!
//! ```text
//!   engine of the query ─▶ Begin ─▶ engine of the leader    ─▶ REPL SQL SHARE: index and time of its snapshot
//!                       ─▶ Begin ─▶ engines of the followers ─▶ REPL SQL SHARE at that index and time
//!                       ─▶ tasks ─▶ each reads what its engine has recorded
//! ```
//!
//! All snapshots have begun before the query returns a row. No write waits for this. So if a follower lags, has applied
//! a later entry or does not know `Begin`, the query is planned again for the leader alone.
//!
//! The response to `Begin` stays open. An engine drops its share when that response is cancelled.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, BufMut};
use datafusion::common::{DataFusionError, Result, exec_datafusion_err};
use futures::future::{BoxFuture, try_join_all};
use futures::{FutureExt, StreamExt, stream};
use serde_json::{Value as Json, json};
use tokio::sync::mpsc::UnboundedSender;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http;
use tonic::server::NamedService;
use tonic::{Request, Response, Status, Streaming};
use url::Url;

use crate::channels::{Channels, TOKEN};
use crate::node::Connection;
use crate::shards::{Chunk, Local, Replay};

const PATH: &str = "/marline.Shares/Begin";
const MARK: &str = "the replicas cannot share the scan";
/// Time between two attempts while a follower lags or the leader renews its lease, and their number.
const RETRY_PAUSE: Duration = Duration::from_millis(5);
const ATTEMPTS: usize = 40;
/// Time in which all engines must have begun.
const BEGIN_TIME: Duration = Duration::from_secs(2);

/// The query, and the engine as that query addresses it.
type Key = (u64, Url);

fn recordings() -> MutexGuard<'static, HashMap<Key, Replay>> {
    static ALL: LazyLock<Mutex<HashMap<Key, Replay>>> = LazyLock::new(Mutex::default);
    ALL.lock().expect("no thread panics with this lock")
}

/// Removes a recording when it is dropped, unless a later attempt of its query has replaced that.
struct Registration(Key, Replay);

impl Drop for Registration {
    fn drop(&mut self) {
        recordings().retain(|key, it| *key != self.0 || !it.is(&self.1));
    }
}

fn failure(cause: impl std::fmt::Display) -> DataFusionError {
    exec_datafusion_err!("{MARK}: {cause}")
}

/// Whether the leader must read the shard alone after this error.
pub fn is_failure(error: &DataFusionError) -> bool {
    error.to_string().contains(MARK)
}

/// The cause of such an error.
pub fn reason(error: &DataFusionError) -> String {
    let text = error.to_string();
    text.rsplit(&format!("{MARK}: "))
        .next()
        .unwrap_or_default()
        .to_owned()
}

/// Begins the scans of `request` on `replicas`, the first of which leads.
/// The shares exist until the result is dropped.
///
/// # Errors
/// One of them cannot begin: see [`is_failure`].
pub async fn begin(
    channels: &Channels,
    replicas: &[&Url],
    request: &Json,
) -> Result<Vec<Streaming<Json>>> {
    let share = |number: usize, moment: &Json| {
        let mut request = request.clone();
        request["share"] = json!([number, replicas.len()]);
        request["engine"] = replicas[number].as_str().into();
        request["moment"] = moment.clone();
        call(channels, replicas[number], request)
    };
    let all = async {
        let (moment, leader) = share(0, &Json::Null).await?;
        let followers = try_join_all((1..replicas.len()).map(|it| share(it, &moment))).await?;
        Ok(followers
            .into_iter()
            .map(|it| it.1)
            .chain([leader])
            .collect())
    };
    tokio::time::timeout(BEGIN_TIME, all)
        .await
        .map_err(failure)?
}

/// Returns the moment of the engine's snapshot, and the open response.
///
/// # Errors
/// The engine cannot be reached, or its node has refused.
pub async fn call(
    channels: &Channels,
    url: &Url,
    request: Json,
) -> Result<(Json, Streaming<Json>)> {
    let mut client = tonic::client::Grpc::new(channels.channel(url)?);
    let mut request = Request::new(request);
    let token = channels.token.as_bytes().try_into().map_err(failure)?;
    request.metadata_mut().insert(TOKEN, token);
    client.ready().await.map_err(failure)?;
    let path = http::uri::PathAndQuery::from_static(PATH);
    let response = client.server_streaming(request, path, JsonCodec).await;
    let mut messages = response.map_err(failure)?.into_inner();
    let moment = messages.message().await.map_err(failure)?;
    Ok((moment.ok_or_else(|| failure("no response"))?, messages))
}

/// Sends the chunks of one of a query's scans to `out`, from the shares of these engines.
///
/// # Errors
/// This engine does not have them, or its node has failed.
pub async fn read(
    query: u64,
    engines: &[&Url],
    part: &Json,
    out: &UnboundedSender<Arc<Chunk>>,
) -> Result<()> {
    let find = |url: &&Url| recordings().get(&(query, (*url).clone())).cloned();
    let shares: Option<Vec<_>> = engines.iter().map(find).collect();
    for share in shares.ok_or_else(|| failure("a task runs beside another replica"))? {
        share.send(part, out).await?;
    }
    Ok(())
}

/// Whether the node beside this process could begin its scans now.
async fn is_idle(local: &Local) -> Result<bool> {
    let reply = Connection::open(&local.0)
        .await?
        .call(&[b"REPL", b"SQL", b"IDLE"])
        .await?;
    Ok(reply.map_err(|text| exec_datafusion_err!("{text}"))? == b"1")
}

/// Begins this node's share, and records it.
async fn record(local: Local, request: Json) -> Result<(Json, Option<Registration>)> {
    if request["idle"] == true {
        return Ok((is_idle(&local).await?.into(), None));
    }
    let url = request["engine"]
        .as_str()
        .and_then(|it| Url::parse(it).ok());
    let key = request["query"]
        .as_u64()
        .zip(url)
        .ok_or_else(|| failure("an invalid request"))?;
    let (mut node, text) = (Connection::open(&local.0).await?, request.to_string());
    let mut attempts = 0;
    let moment = loop {
        match node
            .call(&[b"REPL", b"SQL", b"SHARE", text.as_bytes()])
            .await?
        {
            Ok(moment) => break serde_json::from_slice(&moment).map_err(failure)?,
            Err(text) if text.starts_with("TRYAGAIN a snapshot") && request["shard"].is_array() => {
                return Err(failure(text));
            }
            Err(text) if text.starts_with("TRYAGAIN") && attempts < ATTEMPTS => attempts += 1,
            Err(text) => return Err(failure(text)),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    };
    let replay = Replay::start(local, request, Some(node));
    recordings().insert(key.clone(), replay.clone());
    Ok((moment, Some(Registration(key, replay))))
}

/// The gRPC service with the method `Begin`.
#[derive(Clone)]
pub struct Service(pub Local);

impl NamedService for Service {
    const NAME: &'static str = "marline.Shares";
}

impl tower::Service<http::Request<Body>> for Service {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let local = self.0.clone();
        let method = tower::service_fn(move |request: Request<Json>| {
            let recorded = record(local.clone(), request.into_inner());
            recorded.map(|result| {
                let (moment, registration) = result.map_err(|it| Status::aborted(it.message()))?;
                let messages = stream::iter([moment]).chain(stream::pending());
                let messages = messages.map(move |message| {
                    let _kept = &registration;
                    Ok::<_, Status>(message)
                });
                Ok::<_, Status>(Response::new(messages.boxed()))
            })
        });
        let mut server = tonic::server::Grpc::new(JsonCodec);
        async move { Ok(server.server_streaming(method, request).await) }.boxed()
    }
}

/// Messages of gRPC in JSON.
struct JsonCodec;

impl Codec for JsonCodec {
    type Encode = Json;
    type Decode = Json;
    type Encoder = JsonCodec;
    type Decoder = JsonCodec;

    fn encoder(&mut self) -> JsonCodec {
        JsonCodec
    }

    fn decoder(&mut self) -> JsonCodec {
        JsonCodec
    }
}

impl Encoder for JsonCodec {
    type Item = Json;
    type Error = Status;

    fn encode(&mut self, message: Json, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(message.to_string().as_bytes());
        Ok(())
    }
}

impl Decoder for JsonCodec {
    type Item = Json;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<Json>, Status> {
        serde_json::from_reader(bytes.reader())
            .map(Some)
            .map_err(|cause| Status::invalid_argument(cause.to_string()))
    }
}
