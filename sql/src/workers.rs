//! The engines of the nodes: each runs parts of the queries of the others.
//!
//! They speak gRPC. Every request has the secret of the cluster; with TLS, connections are encrypted with the
//! certificates of the nodes.

use std::error::Error;
use std::sync::Arc;

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, exec_datafusion_err, internal_err};
use datafusion::error::DataFusionError;
use datafusion::execution::{SessionState, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion_distributed::{
    DistributedExt, DistributedLeafExec, Worker, WorkerPlanRewriteEvent,
    WorkerPlanRewriteEventResponse, WorkerQueryContext, WorkerResolver,
};
use datafusion_proto::physical_plan::{PhysicalExtensionCodec, PhysicalProtoConverterExtension};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Identity, Server, ServerTlsConfig};
use tonic::{Request, Status};
use url::Url;

use crate::channels::{KEEP_ALIVE, TOKEN, VERSION, read_pem};
use crate::config::Config;
use crate::engine::Engine;
use crate::functions;
use crate::guard::Guard;
use crate::keys::KeysExec;
use crate::parquet;
use crate::shards::Local;
use crate::shares;
use crate::text::scan::{self, TextExec};

/// The address of an engine.
pub fn url(config: &Config, address: &str) -> Option<Url> {
    let scheme = if config.tls.is_some() {
        "https"
    } else {
        "http"
    };
    Url::parse(&format!("{scheme}://{address}")).ok()
}

/// The engines that take part in a query.
pub struct Members(pub Vec<Url>);

impl WorkerResolver for Members {
    fn get_urls(&self) -> Result<Vec<Url>> {
        Ok(self.0.clone())
    }
}

/// The part of this engine that runs tasks.
pub fn worker(engine: &Arc<Engine>) -> &Worker {
    engine.worker.get_or_init(|| new_worker(engine))
}

fn new_worker(engine: &Arc<Engine>) -> Worker {
    let of_session = Arc::clone(engine);
    let build = move |context: WorkerQueryContext| {
        let engine = Arc::clone(&of_session);
        async move {
            let mut builder = context.builder;
            let config = builder.config().get_or_insert_default();
            config.set_extension(Arc::new(Local(
                engine.config.socket.clone(),
                engine.config.directory.clone(),
            )));
            let channels = engine.channels.clone();
            let check = move |event: WorkerPlanRewriteEvent<'_>| check_files(&engine.config, event);
            let builder = builder
                .with_distributed_user_codec(Codec)
                .with_distributed_channel_resolver(channels)
                .with_distributed_worker_plan_rewrite_handler(check);
            let mut state = builder.build();
            functions::register(&mut state)?;
            Ok::<SessionState, DataFusionError>(state)
        }
    };
    Worker::from_session_builder(build)
        .with_runtime_env(Arc::clone(&engine.runtime))
        .with_version(VERSION)
}

/// Checks that this node has the files of a task, and may read them.
fn check_files(
    config: &Config,
    event: WorkerPlanRewriteEvent,
) -> Result<WorkerPlanRewriteEventResponse> {
    let guard = Guard::new(config);
    let checked = event.plan.apply(|plan| {
        let leaf = plan.downcast_ref::<DistributedLeafExec>();
        for plan in leaf.map_or(std::slice::from_ref(plan), |leaf| leaf.variants()) {
            scan::check_files(&guard, plan)?;
            parquet::check_files(&guard, plan)?;
        }
        Ok(TreeNodeRecursion::Continue)
    });
    checked.map_err(|error| {
        exec_datafusion_err!(
            "on the node with the engine {}: {}",
            config.listen,
            error.message()
        )
    })?;
    Ok(WorkerPlanRewriteEventResponse::new(event.plan))
}

/// Sends Marline's own plan nodes to other engines, each after a byte for its kind. `T` was an earlier scan of files.
#[derive(Debug)]
pub struct Codec;

impl PhysicalExtensionCodec for Codec {
    fn try_decode(
        &self,
        bytes: &[u8],
        _: &[Arc<dyn ExecutionPlan>],
        _: &TaskContext,
        _: &dyn PhysicalProtoConverterExtension,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        match bytes {
            [b'K', rest @ ..] => KeysExec::decode(rest),
            [b'F', rest @ ..] => TextExec::decode(rest),
            _ => internal_err!("an unknown plan node"),
        }
    }

    fn try_encode(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        bytes: &mut Vec<u8>,
        _: &dyn PhysicalProtoConverterExtension,
    ) -> Result<()> {
        if let Some(keys) = plan.downcast_ref::<KeysExec>() {
            bytes.push(b'K');
            keys.encode(bytes);
            Ok(())
        } else if let Some(text) = plan.downcast_ref::<TextExec>() {
            bytes.push(b'F');
            text.encode(bytes)
        } else {
            internal_err!("{} cannot be sent to other engines", plan.name())
        }
    }
}

/// Accepts tasks of the other engines until the process ends. A renewed certificate gets a new server on the same port.
///
/// # Errors
/// The port is in use, or a file for TLS is invalid.
pub async fn serve(engine: Arc<Engine>) -> Result<(), Box<dyn Error>> {
    let config = &engine.config;
    let token = engine.channels.token.clone();
    let check = move |request: Request<()>| {
        let given = request.metadata().get(TOKEN).map(|value| value.as_bytes());
        // Of equal length, and compared completely: the time says nothing about the secret.
        let is_equal = given.is_some_and(|given| {
            given.len() == token.len()
                && given
                    .iter()
                    .zip(token.as_bytes())
                    .fold(0, |sum, (a, b)| sum | (a ^ b))
                    == 0
        });
        match is_equal {
            true => Ok(request),
            false => Err(Status::unauthenticated(
                "this engine belongs to another cluster or release",
            )),
        }
    };
    let listener = TcpListener::bind(config.listen).await;
    let listener = listener.map_err(|error| {
        format!(
            "cannot listen on {}: {error}; see --sql-port",
            config.listen
        )
    })?;
    let (listener, mut lines) = (Arc::new(listener), input_lines());
    let mut server = server_for(config)?;
    loop {
        let tasks =
            InterceptedService::new(worker(&engine).clone().into_worker_server(), check.clone());
        let local = Local(config.socket.clone(), config.directory.clone());
        let shares = InterceptedService::new(shares::Service(local), check.clone());
        // When `_serving` is dropped, this server accepts no more connections, and completes its tasks.
        let (_serving, replaced) = oneshot::channel::<()>();
        let incoming = futures::stream::unfold(Arc::clone(&listener), |listener| async {
            let accepted = listener.accept().await;
            let stream = accepted.and_then(|(stream, _)| stream.set_nodelay(true).map(|()| stream));
            Some((stream, listener))
        });
        // The end of the stream or of the server would reset the connections that are in their TLS handshake.
        let replaced = futures::FutureExt::shared(replaced);
        let incoming = futures::StreamExt::take_until(incoming, replaced.clone());
        let incoming = futures::StreamExt::chain(incoming, futures::stream::pending());
        let ended = async {
            drop(replaced.await);
            tokio::time::sleep(KEEP_ALIVE).await;
        };
        let router = server.add_service(tasks).add_service(shares);
        tokio::spawn(router.serve_with_incoming_shutdown(incoming, ended));
        server = loop {
            let line = lines.recv().await.ok_or("the node has ended")?;
            match renewed_server(&engine, &line) {
                Ok(server) => break server,
                Err(error) => eprintln!("marline-sql: the certificates are unchanged: {error}"),
            }
        };
    }
}

/// A server with the certificate of this configuration.
fn server_for(config: &Config) -> Result<Server, Box<dyn Error>> {
    let server = Server::builder().http2_keepalive_interval(Some(KEEP_ALIVE));
    let Some(tls) = &config.tls else {
        return Ok(server);
    };
    let identity = Identity::from_pem(read_pem(&tls.certificate)?, read_pem(&tls.key)?);
    Ok(server.tls_config(ServerTlsConfig::new().identity(identity))?)
}

/// A server for a configuration that the node has sent later. Its authorities are trusted from now on, and its
/// files are protected.
fn renewed_server(engine: &Engine, configuration: &str) -> Result<Server, Box<dyn Error>> {
    let config = Config::parse(configuration)?;
    engine.config.protect_as(&config);
    let server = server_for(&config)?;
    engine.channels.trust(&config)?;
    engine.certificates.load(&config)?;
    Ok(server)
}

/// The lines of the standard input.
fn input_lines() -> mpsc::UnboundedReceiver<String> {
    let (sender, lines) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        let mut lines = std::io::stdin().lines().map_while(Result::ok);
        lines.try_for_each(|line| sender.send(line))
    });
    lines
}
