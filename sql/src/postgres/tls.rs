//! TLS with the certificate and the policy of the node.

use std::error::Error;
use std::sync::{Arc, PoisonError, RwLock};

use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ALL_VERSIONS, RootCertStore, ServerConfig, version};

use crate::channels::read_pem;
use crate::config::Config;

/// The algorithms, which are those of the node.
#[expect(deprecated, reason = "post-quantum algorithms take minutes to build")]
pub fn algorithms() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// The current certificate, if the node has one.
pub struct Certificates(RwLock<Option<TlsAcceptor>>);

impl Certificates {
    /// Reads the files of a configuration.
    ///
    /// # Errors
    /// One is invalid.
    pub fn new(config: &Config) -> Result<Certificates, Box<dyn Error>> {
        let certificates = Certificates(RwLock::default());
        certificates.load(config).map(|()| certificates)
    }

    /// Reads the files again, for later connections.
    ///
    /// # Errors
    /// One is invalid.
    pub fn load(&self, config: &Config) -> Result<(), Box<dyn Error>> {
        let (Some(tls), Some(_)) = (&config.tls, &config.postgres) else {
            return Ok(());
        };
        let read = |path| -> Result<Vec<_>, Box<dyn Error>> {
            Ok(CertificateDer::pem_slice_iter(&read_pem(path)?).collect::<Result<_, _>>()?)
        };
        let mut verifier = WebPkiClientVerifier::no_client_auth();
        if tls.verifies_clients {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(read(
                tls.authorities.as_ref().ok_or("tls-ca is missing")?,
            )?);
            let builder =
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots), algorithms());
            verifier = match tls.requires_clients {
                true => builder.build()?,
                false => builder.allow_unauthenticated().build()?,
            };
        }
        let versions = if tls.requires_tls13 {
            &[&version::TLS13]
        } else {
            ALL_VERSIONS
        };
        let server = ServerConfig::builder_with_provider(algorithms())
            .with_protocol_versions(versions)?
            .with_client_cert_verifier(verifier)
            .with_single_cert(
                read(&tls.certificate)?,
                PrivateKeyDer::from_pem_slice(&read_pem(&tls.key)?)?,
            )?;
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(server).into());
        Ok(())
    }

    /// What encrypts a new connection; `None`: the node does not use TLS.
    pub fn acceptor(&self) -> Option<TlsAcceptor> {
        self.0
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}
