//! TLS for simulations: the code of production with one certificate, a fixed time, and random numbers from a seed.
//!
//! The certificate is signed with Ed25519, whose signatures are a function of the key and the message. The key exchange
//! is no secret: each side sends random bytes, and both together are the common key. So a run with TLS is a function
//! of its seed, too, and takes little longer. All nodes have the same certificate, which they trust under every name.

use std::cell::RefCell;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use fastrand::Rng;
use marline_net::reactor::transport::TlsConfig;
use marline_net::tls::{self, Environment};
use rcgen::{CertificateParams, KeyPair, PKCS_ED25519, SerialNumber, date_time_ymd};
use rustls::crypto::{ActiveKeyExchange, CryptoProvider, GetRandomFailed, SecureRandom};
use rustls::crypto::{SharedSecret, SupportedKxGroup};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{Error, NamedGroup, RootCertStore};

/// A private key in PKCS #8: this header, then the 32 bytes of an Ed25519 seed.
const KEY_HEADER: [u8; 16] = [
    0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20,
];
const KEY_SEED: [u8; 32] = [7; 32];
/// Within the simulated year.
const NOW: Duration = Duration::from_secs(1_700_000_000);
const GROUP: NamedGroup = NamedGroup::Unknown(0xfe07);

thread_local! {
    static RANDOM: RefCell<Rng> = const { RefCell::new(Rng::with_seed(0)) };
}

/// The configuration of all nodes of a simulation. `seed` also seeds the random numbers of this thread.
pub fn config(seed: u64) -> TlsConfig {
    static CONFIG: LazyLock<TlsConfig> = LazyLock::new(create);
    RANDOM.with_borrow_mut(|random| random.seed(seed));
    CONFIG.clone()
}

fn create() -> TlsConfig {
    let key = [&KEY_HEADER[..], &KEY_SEED].concat();
    let key = PrivateKeyDer::try_from(key).expect("a key");
    let pair = KeyPair::from_der_and_sign_algo(&key, &PKCS_ED25519).expect("a key");
    let mut params = CertificateParams::new(["localhost".to_owned()]).expect("a name");
    params.serial_number = Some(SerialNumber::from_slice(&[1]));
    (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2030, 1, 1));
    let certificate: CertificateDer<'static> =
        params.self_signed(&pair).expect("a certificate").into();
    let provider = CryptoProvider {
        kx_groups: vec![&Exchange],
        secure_random: &Seeded,
        ..tls::algorithms()
    };
    let environment = Environment {
        provider: Arc::new(provider),
        time: Arc::new(Fixed),
    };
    tls::configure(&environment, vec![certificate], key, RootCertStore::empty()).expect("valid")
}

#[derive(Debug)]
struct Fixed;

impl TimeProvider for Fixed {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(NOW))
    }
}

#[derive(Debug)]
struct Seeded;

impl SecureRandom for Seeded {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), GetRandomFailed> {
        RANDOM.with_borrow_mut(|random| random.fill(bytes));
        Ok(())
    }
}

/// A key exchange, or one side of it.
#[derive(Debug)]
struct Exchange;

struct Side([u8; 32]);

impl SupportedKxGroup for Exchange {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let mut public = [0; 32];
        RANDOM.with_borrow_mut(|random| random.fill(&mut public));
        Ok(Box::new(Side(public)))
    }

    fn name(&self) -> NamedGroup {
        GROUP
    }
}

impl ActiveKeyExchange for Side {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let both = self.0.iter().zip(peer).map(|(own, peer)| own ^ peer);
        Ok(SharedSecret::from(both.collect::<Vec<u8>>()))
    }

    fn pub_key(&self) -> &[u8] {
        &self.0
    }

    fn group(&self) -> NamedGroup {
        GROUP
    }
}
