//! The service that a promotion runs itself if none answers, so that a source which runs loses no write.
//!
//! It takes the addresses of the source from the record, and logs in as at the standby: both have the same users. Its
//! threads may be blocked in a connection, so they are not joined, and end with the process.

use std::net::{TcpStream, ToSocketAddrs};
use std::thread;

use super::fencer::{self, Fencer};
use super::service::Service;
use super::site::Site;
use crate::catalog::standby::{Phase, Record};
use crate::client::cluster_id::ClusterId;
use crate::client::identity::Expected;
use crate::config::address::Address;
use crate::tools::failure::ConnectionError;
use crate::tools::members;
use crate::tools::options::standby::{DEFAULT_BUFFER_MIB, Serving};
use crate::tools::options::{Mode, Options};

/// The result of an attempt to start a stand-in.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Start {
    Running,
    /// The source is lost, as far as this machine can tell.
    Unreachable,
    /// The source runs, but does not accept the login of the standby: why.
    Refused(String),
}

/// Starts a stand-in if the source accepts the login of `standby`, which has the `options` and the `record`.
pub(super) fn start(options: &Options, standby: &Site<'_>, record: &Record) -> Start {
    let source = match find_source(options, standby, record) {
        Ok(source) => source,
        Err(start) => return start,
    };
    let target = standby.with_options(with_nodes(options, options.nodes.clone(), options.cluster));
    // Other keys are promoted only by force, as they are.
    if record.phase == Phase::Following && record.mismatch.is_none() {
        let serving = Serving {
            replaced: None,
            is_forced: false,
            allows_loss: record.allows_loss,
            lag_s_max: record.lag_s_max,
            buffer_bytes: (DEFAULT_BUFFER_MIB as usize) << 20,
        };
        let sites = (source.clone(), target.clone());
        // The promotion reads all results from the record.
        thread::spawn(move || {
            drop(Service::new(&serving, sites.0, sites.1, true).repeat_attempts());
        });
    }
    thread::spawn(move || Fencer::default().run(source, target, &|| {}));
    Start::Running
}

/// The source, if it accepts the login. No other cluster gets the password, because the id is checked first.
fn find_source(
    options: &Options,
    standby: &Site<'_>,
    record: &Record,
) -> Result<Site<'static>, Start> {
    let addresses = record
        .source_nodes
        .split(',')
        .filter_map(|it| it.parse().ok());
    let nodes = Vec::from_iter(addresses.map(|it: Address| (it.host().to_owned(), it.port())));
    let Ok(id) = record.source.parse::<ClusterId>() else {
        return Err(Start::Unreachable);
    };
    if record.source_has_tls && !standby.has_tls() {
        // The password would cross the network in plain text. Without one, a listening source is all that shows.
        return Err(match nodes.iter().any(is_listening) {
            true => Start::Refused("it needs TLS, which this command does not use".to_owned()),
            false => Start::Unreachable,
        });
    }
    let connect = |id| {
        let source = standby.with_options(with_nodes(options, nodes.clone(), Expected::Id(id)));
        (fencer::reach(&source, record), source)
    };
    let (mut result, mut source) = connect(id);
    // A node without a data directory reports its id only after the login.
    if id.is_standalone() && result.as_ref().is_err_and(ConnectionError::is_foreign) {
        (result, source) = connect(ClusterId::of_standalone(None));
    }
    match result {
        Ok(()) => Ok(source),
        Err(error) if fencer::is_refusal(&error) => {
            Err(Start::Refused(error.message(&record.source_nodes)))
        }
        Err(_) => Err(Start::Unreachable),
    }
}

fn is_listening((host, port): &(String, u16)) -> bool {
    let mut addresses = (host.as_str(), *port)
        .to_socket_addrs()
        .into_iter()
        .flatten();
    addresses.any(|it| TcpStream::connect_timeout(&it, members::TIMEOUT).is_ok())
}

/// The same login for other nodes, until the end of the process.
fn with_nodes(options: &Options, nodes: Vec<(String, u16)>, cluster: Expected) -> &'static Options {
    Box::leak(Box::new(Options {
        nodes,
        cluster,
        socket: None,
        user: options.user.clone(),
        password_file: options.password_file.clone(),
        password: options.password.clone(),
        tls: options.tls.clone(),
        certificate: options.certificate.clone(),
        mode: Mode::Session,
        ..*options
    }))
}
