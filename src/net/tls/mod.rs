//! Certificates: from PEM files to the TLS configuration of nodes and clients.
//!
//! Nodes and clients trust the certificate authorities of one file, for the host name or address that they connect to.
//! A node also has a link to itself, by an address that its certificate need not contain. Therefore it trusts its own
//! certificate under every name: only this node has the key.
//!
//! - [`create`]: a private certificate authority, and the certificates of nodes.
//! - [`expiry`]: when a certificate ends; [`hosts`]: for which hosts it is valid.
//! - [`watch`]: notices renewed files.
//!
//! A client certificate admits a connection, but names no user. Clients authenticate with a password, nodes with the
//! cluster secret. Its proof is bound to the TLS connection, for which nodes use TLS 1.3 among themselves.

#[doc(hidden)]
pub mod create;
#[doc(hidden)]
pub mod expiry;
#[doc(hidden)]
pub mod hosts;
#[doc(hidden)]
pub mod watch;

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::time_provider::{DefaultTimeProvider, TimeProvider};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig};
use rustls::{DistinguishedName, SignatureScheme, SupportedProtocolVersion};

use crate::config::TlsFiles;
use crate::config::tls::{ClientAuth, TlsPolicy};
use crate::reactor::transport::{TlsConfig, TlsError};
use crate::secrets::require_private;
use crate::text;

/// Reply to a client or node that does not use TLS.
const PLAINTEXT_REPLY: &[u8] =
    b"-ERR this port requires TLS: connect with --tls or rediss://; nodes of a cluster need \
    --tls-cert, --tls-key and --tls-ca\r\n";

/// The error of a certificate without extensions.
const VERSION_1: &str = "the certificate has version 1, and version 3 is required: create it with marline tls init, or \
    give openssl x509 a subjectAltName in -extfile";

static ALL_VERSIONS: &[&SupportedProtocolVersion] = &[&TLS13, &TLS12];
static ONLY_TLS13: &[&SupportedProtocolVersion] = &[&TLS13];

/// A certificate with those between it and the authority, and its key.
type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// The configuration of a server, and the facts of its certificates.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct Loaded {
    /// The configuration.
    pub config: TlsConfig,
    /// When its certificates expire.
    pub expiry: expiry::Expiry,
    /// The hosts of its own certificate.
    pub hosts: Option<hosts::Hosts>,
}

/// Algorithms, random numbers and time for TLS.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct Environment {
    /// The algorithms and the source of random numbers.
    pub provider: Arc<CryptoProvider>,
    /// The time at which certificates must be valid.
    pub time: Arc<dyn TimeProvider>,
}

impl Default for Environment {
    /// The algorithms of `ring`, and the system's clock.
    fn default() -> Environment {
        Environment {
            provider: Arc::new(algorithms()),
            time: Arc::new(DefaultTimeProvider),
        }
    }
}

/// The algorithms of `ring`.
#[expect(
    deprecated,
    reason = "it lacks post-quantum algorithms, whose library takes minutes to build"
)]
#[doc(hidden)]
pub fn algorithms() -> CryptoProvider {
    use ring::kx_group::{SECP256R1, SECP384R1, X25519};
    CryptoProvider {
        // The cheapest first. Rustls begins with P-384, which would take most of the CPU time of a handshake.
        kx_groups: vec![X25519, SECP256R1, SECP384R1],
        ..ring::default_provider()
    }
}

/// Reads the files of a server with the default policy.
///
/// # Errors
/// As [`load`].
#[doc(hidden)]
pub fn read(files: &TlsFiles) -> Result<TlsConfig, String> {
    load(files, TlsPolicy::default(), true).map(|loaded| loaded.config)
}

/// Reads the files of a server. `has_peers`: servers with the same authorities and policy must accept its certificate.
///
/// # Errors
/// A file cannot be read or is invalid, others can access the key, or the certificate is not valid now. The text begins
/// with the path.
#[doc(hidden)]
pub fn load(files: &TlsFiles, policy: TlsPolicy, has_peers: bool) -> Result<Loaded, String> {
    let identity = read_identity(&files.certificate, &files.key)?;
    let authorities = files.authorities.as_deref().map(read_certificates);
    let authorities = authorities.transpose()?.unwrap_or_default();
    let expiry = expiry::Expiry::of(&identity.0, &authorities);
    let authorities = trust(authorities);
    let shown = files.certificate.display();
    let environment = Environment::default();
    // Without peers, authorities that verify clients need not have issued the certificate.
    if !authorities.is_empty() && (has_peers || policy.client_auth == ClientAuth::No) {
        check_own(&environment, &identity.0, &authorities, policy)
            .map_err(|error| format!("{shown}: {error}"))?;
    }
    if expiry.first_end_ms().is_none() {
        return Err(format!("{shown}: the certificate is malformed"));
    }
    let hosts = identity.0.first().cloned().map(hosts::Hosts::of);
    let config = configure_with(&environment, identity, authorities, policy);
    let config =
        config.map_err(|error| identity_problem(&error, &files.certificate, &files.key))?;
    Ok(Loaded {
        config,
        expiry,
        hosts,
    })
}

/// When the certificates in these files expire that a client depends on.
#[doc(hidden)]
pub fn expiry_in(chain: Option<&Path>, authorities: Option<&Path>) -> expiry::Expiry {
    let read = |path: Option<&Path>| read_certificates(path.filter(|it| it.is_file())?).ok();
    expiry::Expiry::of(
        &read(chain).unwrap_or_default(),
        &read(authorities).unwrap_or_default(),
    )
}

fn read_identity(certificate: &Path, key: &Path) -> Result<Identity, String> {
    require_private(key)?;
    let chain = read_certificates(certificate)?;
    if chain.first().is_some_and(|own| expiry::is_version_1(own)) {
        return Err(format!("{}: {VERSION_1}", certificate.display()));
    }
    let key = PrivateKeyDer::from_pem_slice(&text::read_bytes(key)?)
        .map_err(|error| format!("{}: {}", key.display(), pem_problem(&error, "private key")))?;
    Ok((chain, key))
}

fn identity_problem(error: &Error, certificate: &Path, key: &Path) -> String {
    let shown = certificate.display();
    match error {
        Error::InconsistentKeys(_) => {
            format!("{shown} does not belong to the key {}", key.display())
        }
        error => format!("{shown}: {error}"),
    }
}

/// The configuration of a node with this certificate `chain` and the default policy, which trusts these authorities.
///
/// # Errors
/// The certificate or the key is invalid, or they do not belong together.
#[doc(hidden)]
pub fn configure(
    environment: &Environment,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    authorities: RootCertStore,
) -> Result<TlsConfig, Error> {
    configure_with(environment, (chain, key), authorities, TlsPolicy::default())
}

fn configure_with(
    environment: &Environment,
    (chain, key): Identity,
    authorities: RootCertStore,
    policy: TlsPolicy,
) -> Result<TlsConfig, Error> {
    let own = chain.first().cloned();
    let Environment { provider, time } = environment.clone();
    let versions = if policy.requires_tls13 {
        ONLY_TLS13
    } else {
        ALL_VERSIONS
    };
    let server = ServerConfig::builder_with_details(provider, time)
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(client_verifier(environment, &authorities, policy)?);
    let mut server = server.with_single_cert(chain.clone(), key.clone_key())?;
    server.send_tls13_tickets = 0;
    server.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(TlsConfig {
        server: Arc::new(server),
        client: client(
            environment,
            authorities,
            own,
            ONLY_TLS13,
            Some((chain, key)),
        )?,
        plaintext_reply: PLAINTEXT_REPLY,
    })
}

fn client_verifier(
    environment: &Environment,
    authorities: &RootCertStore,
    policy: TlsPolicy,
) -> Result<Arc<dyn ClientCertVerifier>, Error> {
    let (authorities, provider) = (Arc::new(authorities.clone()), environment.provider.clone());
    let builder = WebPkiClientVerifier::builder_with_provider(authorities, provider);
    let verifier = match policy.client_auth {
        ClientAuth::No => return Ok(WebPkiClientVerifier::no_client_auth()),
        ClientAuth::Optional => builder.allow_unauthenticated().build(),
        ClientAuth::Required => builder.build(),
    };
    verifier.map_err(|error| Error::General(error.to_string()))
}

/// The configuration of a client that trusts the authorities of a file, or of the system.
///
/// # Errors
/// The file cannot be read or contains no certificate. The text begins with the path.
pub fn read_client(authorities: Option<&Path>) -> Result<Arc<ClientConfig>, String> {
    let authorities = read_authorities(authorities)?;
    let client = client(
        &Environment::default(),
        authorities,
        None,
        ALL_VERSIONS,
        None,
    );
    client.map_err(|error| error.to_string())
}

/// As [`read_client`], for a client that presents the certificate in a PEM file if the server requests one.
///
/// # Errors
/// A file cannot be read or is invalid, or other users can access the key. The text begins with the path.
pub fn read_client_with_certificate(
    authorities: Option<&Path>,
    certificate: &Path,
    key: &Path,
) -> Result<Arc<ClientConfig>, String> {
    let authorities = read_authorities(authorities)?;
    let identity = Some(read_identity(certificate, key)?);
    let client = client(
        &Environment::default(),
        authorities,
        None,
        ALL_VERSIONS,
        identity,
    );
    client.map_err(|error| identity_problem(&error, certificate, key))
}

fn read_authorities(path: Option<&Path>) -> Result<RootCertStore, String> {
    let authorities = match path {
        Some(path) => trust(read_certificates(path)?),
        None => trust(rustls_native_certs::load_native_certs().certs),
    };
    match authorities.is_empty() {
        true => Err("this system trusts no certificate authority: use --tls-ca FILE".to_owned()),
        false => Ok(authorities),
    }
}

/// `own` is trusted under every name.
fn client(
    environment: &Environment,
    authorities: RootCertStore,
    own: Option<CertificateDer<'static>>,
    versions: &[&'static SupportedProtocolVersion],
    identity: Option<Identity>,
) -> Result<Arc<ClientConfig>, Error> {
    let Environment { provider, time } = environment.clone();
    let authorities = match authorities.is_empty() {
        true => None,
        false => {
            let authorities = Arc::new(authorities);
            let inner = WebPkiServerVerifier::builder_with_provider(authorities, provider.clone());
            Some(
                inner
                    .build()
                    .map_err(|error| Error::General(error.to_string()))?,
            )
        }
    };
    let verifier = Verifier {
        provider: provider.clone(),
        authorities,
        own,
    };
    let client =
        ClientConfig::builder_with_details(provider, time).with_protocol_versions(versions)?;
    let client = client.dangerous();
    let client = client.with_custom_certificate_verifier(Arc::new(verifier));
    let mut client = match identity {
        Some((chain, key)) => client.with_client_auth_cert(chain, key)?,
        None => client.with_no_client_auth(),
    };
    client.resumption = Resumption::disabled();
    Ok(Arc::new(client))
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let shown = path.display();
    let problem = |error: pem::Error| format!("{shown}: {}", pem_problem(&error, "certificate"));
    let content = text::read_bytes(path)?;
    let certificates = CertificateDer::pem_slice_iter(&content);
    let certificates: Vec<_> = certificates.collect::<Result<_, _>>().map_err(problem)?;
    match certificates.is_empty() {
        true => Err(problem(pem::Error::NoItemsFound)),
        false => Ok(certificates),
    }
}

fn pem_problem(error: &pem::Error, item: &str) -> String {
    match error {
        pem::Error::NoItemsFound => format!("the file contains no {item} in PEM format"),
        error => error.to_string(),
    }
}

fn trust(certificates: Vec<CertificateDer<'static>>) -> RootCertStore {
    let mut authorities = RootCertStore::empty();
    // A bundle of the system may contain some that rustls does not support.
    authorities.add_parsable_certificates(certificates);
    authorities
}

/// Checks that the other nodes will accept the own certificate, apart from its names.
fn check_own(
    environment: &Environment,
    chain: &[CertificateDer<'static>],
    authorities: &RootCertStore,
    policy: TlsPolicy,
) -> Result<(), String> {
    let algorithms = environment.provider.signature_verification_algorithms.all;
    let now = environment.time.current_time();
    let now = now.ok_or("the system has no valid time")?;
    let (own, intermediates) = chain.split_first().ok_or("there is no certificate")?;
    let checked = ParsedCertificate::try_from(own).and_then(|own| {
        let intermediates = intermediates.to_vec();
        verify_server_cert_signed_by_trust_anchor(
            &own,
            authorities,
            &intermediates,
            now,
            algorithms,
        )
    });
    checked.map_err(|error| match TlsError::from(&error) {
        TlsError::Expired => "the certificate has expired".to_owned(),
        TlsError::NotYetValid => "the certificate is not valid yet: check the clock".to_owned(),
        TlsError::UnknownIssuer => {
            "the certificate was not issued by an authority in the file of --tls-ca".to_owned()
        }
        _ => error.to_string(),
    })?;
    if policy.client_auth == ClientAuth::No {
        return Ok(());
    }
    let verifier = client_verifier(environment, authorities, policy);
    let checked = verifier.and_then(|it| it.verify_client_cert(own, intermediates, now));
    checked.map(drop).map_err(|error| {
        format!("with --tls-auth-clients, the certificate of a node must be valid for clients too: {error}")
    })
}

/// Verifies the certificates of nodes.
#[derive(Debug)]
struct Verifier {
    provider: Arc<CryptoProvider>,
    /// `None`: no authority is trusted.
    authorities: Option<Arc<WebPkiServerVerifier>>,
    own: Option<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.own.as_ref().is_some_and(|own| own == certificate) {
            return Ok(ServerCertVerified::assertion());
        }
        match &self.authorities {
            Some(inner) => inner.verify_server_cert(certificate, intermediates, name, ocsp, now),
            None => Err(rustls::CertificateError::UnknownIssuer.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        None
    }
}
