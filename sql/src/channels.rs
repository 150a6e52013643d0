//! Connections to the other engines.

use std::collections::HashMap;
use std::error::Error;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use async_trait::async_trait;
use datafusion::common::{Result, exec_datafusion_err};
use datafusion_distributed::{ChannelResolver, GetWorkerInfoRequest, WorkerChannel, grpc};
use tonic::codegen::http::HeaderValue;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tower::ServiceBuilder;
use url::Url;

use crate::config::Config;

/// The header with the secret and the version.
pub(super) const TOKEN: &str = "x-marline-token";

/// Engines of other versions do not take part: their plans may have another meaning.
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Half of the time after which a silent engine counts as lost.
pub(super) const KEEP_ALIVE: Duration = Duration::from_secs(4);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Connections to other engines.
#[derive(Clone)]
pub struct Channels {
    open: Arc<Mutex<Open>>,
    pub(super) token: HeaderValue,
}

/// The connections, and the authorities that they trust.
#[derive(Default)]
struct Open {
    channels: HashMap<Url, Channel>,
    tls: Option<ClientTlsConfig>,
}

/// A PEM file, which is ASCII, without a byte order mark and the zeros of UTF-16: the node accepts both.
pub(super) fn read_pem(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let mut pem = fs::read(path)?;
    pem.retain(|byte| byte.is_ascii() && *byte != 0);
    Ok(pem)
}

impl Channels {
    /// No connection yet.
    ///
    /// # Errors
    /// A file for TLS cannot be read.
    pub fn new(config: &Config) -> Result<Channels, Box<dyn Error>> {
        let channels = Channels {
            open: Arc::default(),
            token: HeaderValue::from_str(&format!("{} {VERSION}", config.token))?,
        };
        channels.trust(config)?;
        Ok(channels)
    }

    /// Lets later queries use new connections, which trust the authorities of this configuration.
    pub(super) fn trust(&self, config: &Config) -> io::Result<()> {
        let authorities = config.tls.as_ref().and_then(|tls| tls.authorities.as_ref());
        let authorities = authorities.map(read_pem).transpose()?;
        *self.open.lock().expect("no thread panics with this lock") = Open {
            channels: HashMap::new(),
            tls: authorities
                .map(|pem| ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem))),
        };
        Ok(())
    }

    /// The connection to an engine, without the secret.
    pub(super) fn channel(&self, url: &Url) -> Result<Channel> {
        let mut open = self.open.lock().expect("no thread panics with this lock");
        if let Some(channel) = open.channels.get(url) {
            return Ok(channel.clone());
        }
        let invalid = |error: tonic::transport::Error| exec_datafusion_err!("{url}: {error}");
        let mut endpoint = Endpoint::from_shared(url.to_string())
            .map_err(invalid)?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE);
        if let Some(tls) = &open.tls {
            endpoint = endpoint.tls_config(tls.clone()).map_err(invalid)?;
        }
        let channel = endpoint.connect_lazy();
        open.channels.insert(url.clone(), channel.clone());
        Ok(channel)
    }

    /// Those of `members` that answer within a second.
    pub async fn answering(&self, members: &[Url]) -> Vec<Url> {
        let asked = members.iter().cloned().map(|url| async move {
            let ask = async {
                let mut client = self.get_worker_client_for_url(&url).await.ok()?;
                client.get_worker_info(GetWorkerInfoRequest {}).await.ok()
            };
            let info = tokio::time::timeout(CONNECT_TIMEOUT, ask)
                .await
                .ok()
                .flatten();
            info.is_some_and(|info| info.version == VERSION)
                .then_some(url)
        });
        futures::future::join_all(asked)
            .await
            .into_iter()
            .flatten()
            .collect()
    }
}

#[async_trait]
impl ChannelResolver for Channels {
    async fn get_worker_client_for_url(&self, url: &Url) -> Result<Box<dyn WorkerChannel>> {
        let token = self.token.clone();
        let channel = ServiceBuilder::new()
            .map_request(
                move |mut request: tonic::codegen::http::Request<tonic::body::Body>| {
                    request.headers_mut().insert(TOKEN, token.clone());
                    request
                },
            )
            .service(self.channel(url)?);
        Ok(grpc::create_worker_client(grpc::BoxCloneSyncChannel::new(
            channel,
        )))
    }
}
