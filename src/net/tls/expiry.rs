//! When certificates expire, and how urgent their renewal is. The TLS library verifies certificates, but does not
//! show their fields.
//!
//! Source: RFC 5280, section 4.1, in DER:
//!
//! ```text
//!   certificate = { { [version] serial signature issuer { not-before not-after } … } … }
//! ```

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode, Tag, Tagged};

const DAY_MS: i64 = 86_400_000;
/// The time before the expiry at which a warning and a danger begin: so many days, but at most the lifetime divided by
/// this number. Issuers that renew automatically do so earlier, usually when a third of the lifetime is left.
const MARGINS: [(i64, i64); 2] = [(30, 5), (7, 10)];

/// The whole days from `now_ms` until `expires_ms`; negative afterwards.
pub fn days_left(expires_ms: u64, now_ms: u64) -> i64 {
    (expires_ms.cast_signed() - now_ms.cast_signed()).div_euclid(DAY_MS)
}

/// The period in which a certificate is valid, in Unix milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Validity {
    begin_ms: u64,
    end_ms: u64,
}

/// How urgent the renewal of a certificate is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Renewal {
    /// 0: not due; 1: a warning; 2: a danger.
    pub level: u8,
    /// Seconds until the certificate expires; negative afterwards.
    pub left_s: i64,
}

/// The validity periods of all certificates that connections depend on.
#[derive(Debug, Clone, Default)]
pub struct Expiry(Vec<Validity>);

impl Expiry {
    /// That of `chain` and its authority. Of several authorities with its name, or of all if none has it, the last one
    /// to expire counts: a file keeps old ones while they are replaced.
    pub(super) fn of<C: AsRef<[u8]>>(chain: &[C], authorities: &[C]) -> Expiry {
        let name =
            |it: &C, at: usize| fields(it.as_ref()).map(|fields| fields[at].value().to_vec());
        let issuer = chain.last().and_then(|it| name(it, 0));
        let issuers = authorities.iter().filter(|it| name(it, 2) == issuer);
        let (period, end) = (|it: &C| validity(it.as_ref()), |it: &Validity| it.end_ms);
        let of_authority = issuers.filter_map(period).max_by_key(end);
        let of_authority =
            of_authority.or_else(|| authorities.iter().filter_map(period).max_by_key(end));
        Expiry(
            chain
                .iter()
                .filter_map(period)
                .chain(of_authority)
                .collect(),
        )
    }

    /// Adds the certificates of `other`.
    pub fn extend(&mut self, other: &Expiry) {
        self.0.extend(&other.0);
    }

    /// When the first certificate expires, in Unix milliseconds.
    pub fn first_end_ms(&self) -> Option<u64> {
        self.0.iter().map(|it| it.end_ms).min()
    }

    /// The most urgent renewal. It need not be the next one: an authority takes longer to replace than a certificate
    /// that is issued daily.
    pub fn renewal(&self, now_ms: u64) -> Option<Renewal> {
        let renewal = |it: &Validity| {
            let left_ms = it.end_ms.cast_signed() - now_ms.cast_signed();
            let lifetime_ms = it.end_ms.saturating_sub(it.begin_ms).cast_signed();
            let is_within =
                |(days, divisor): (i64, i64)| left_ms <= (days * DAY_MS).min(lifetime_ms / divisor);
            Renewal {
                level: MARGINS.into_iter().map(is_within).map(u8::from).sum(),
                left_s: left_ms.div_euclid(1000),
            }
        };
        let all = self.0.iter().map(renewal);
        all.max_by_key(|it| (it.level, -it.left_s))
    }
}

/// The signed fields of a certificate.
fn signed_fields(certificate: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    let parts = Vec::<AnyRef<'_>>::from_der(certificate).ok()?;
    parts.first()?.decode_as().ok()
}

fn has_version(fields: &[AnyRef<'_>]) -> bool {
    fields
        .first()
        .is_some_and(|it| it.tag().is_context_specific())
}

/// Whether a certificate has no field for its version.
pub(super) fn is_version_1(certificate: &[u8]) -> bool {
    signed_fields(certificate).is_some_and(|it| !has_version(&it))
}

/// The issuer, the validity and the subject of a certificate.
fn fields(certificate: &[u8]) -> Option<[AnyRef<'_>; 3]> {
    let all = signed_fields(certificate)?;
    let issuer = usize::from(has_version(&all)) + 2;
    all.get(issuer..)?.first_chunk().copied()
}

/// The validity period of a certificate; `None` if it is malformed.
fn validity(certificate: &[u8]) -> Option<Validity> {
    let [_, period, _] = fields(certificate)?;
    let times: Vec<AnyRef<'_>> = period.decode_as().ok()?;
    let [not_before, not_after] = *times.first_chunk()?;
    Some(Validity {
        // A time before 1970 has no Unix time.
        begin_ms: time_ms(not_before).unwrap_or(0),
        end_ms: time_ms(not_after)?,
    })
}

/// A time of either form, in Unix milliseconds.
///
/// The TLS library accepts an authority whatever its times are. So a fraction or an offset is ignored, not rejected.
fn time_ms(time: AnyRef<'_>) -> Option<u64> {
    let digits = if time.tag() == Tag::UtcTime { 12 } else { 14 };
    let strict = [time.value().get(..digits)?, b"Z"].concat();
    let time = AnyRef::new(time.tag(), &strict).ok()?;
    let since_epoch = match time.decode_as::<UtcTime>() {
        Ok(short) => short.to_unix_duration(),
        Err(_) => time.decode_as::<GeneralizedTime>().ok()?.to_unix_duration(),
    };
    Some(since_epoch.as_secs() * 1000)
}

#[cfg(test)]
mod tests {
    use super::*;
    use marline_base::date;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    #[test]
    fn intermediate_certificates_and_the_issuing_authority_end_too() {
        let key = KeyPair::generate().unwrap();
        let named = |name: &str, year| {
            let mut params = CertificateParams::default();
            params
                .distinguished_name
                .push(rcgen::DnType::CommonName, name);
            params.not_after = date_time_ymd(year, 1, 1);
            params.self_signed(&key).unwrap().der().to_vec()
        };
        let year = |chain: &[Vec<u8>], authorities: &[Vec<u8>]| {
            1970 + Expiry::of(chain, authorities).first_end_ms().unwrap() / 31_536_000_000
        };
        let chain = [named("node", 2040), named("root", 2035)];
        assert_eq!(year(&chain, &[]), 2035);
        assert_eq!(
            year(&chain, &[named("root", 2031), named("next", 2050)]),
            2031
        );
        assert_eq!(
            year(
                &chain,
                &[named("root", 2031), named("root", 2033), named("old", 2020)]
            ),
            2033
        );
        assert_eq!(
            year(&[], &[named("old", 2020), named("clients", 2032)]),
            2032
        );
    }

    #[test]
    fn a_renewal_is_due_by_the_lifetime_of_each_certificate() {
        const HOUR_MS: u64 = 3_600_000;
        let now_ms = 100_000 * HOUR_MS;
        let period = |&(lifetime_h, left_h): &(u64, u64)| Validity {
            begin_ms: now_ms + left_h * HOUR_MS - lifetime_h * HOUR_MS,
            end_ms: now_ms + left_h * HOUR_MS,
        };
        for (hours, level, left_h) in [
            (&[(24, 8)][..], 0, 8),
            (&[(24, 4)], 1, 4),
            (&[(24, 2)], 2, 2),
            (&[(24, 0)], 2, 0),
            (&[(90 * 24, 30 * 24)], 0, 30 * 24),
            (&[(90 * 24, 18 * 24)], 1, 18 * 24),
            (&[(825 * 24, 31 * 24)], 0, 31 * 24),
            (&[(825 * 24, 30 * 24)], 1, 30 * 24),
            (&[(825 * 24, 7 * 24)], 2, 7 * 24),
            (&[(24, 20), (3650 * 24, 20 * 24)], 1, 20 * 24),
        ] {
            let renewal = Expiry(hours.iter().map(period).collect()).renewal(now_ms);
            let left_s = left_h * 3600;
            assert_eq!(renewal, Some(Renewal { level, left_s }), "{hours:?}");
        }
    }

    #[test]
    fn a_time_with_an_offset_or_a_fraction_is_read() {
        for (tag, text) in [
            (Tag::UtcTime, "310203040506+0000"),
            (Tag::UtcTime, "310203040506"),
            (Tag::GeneralizedTime, "20310203040506.5Z"),
        ] {
            let time = AnyRef::new(tag, text.as_bytes()).unwrap();
            assert_eq!(time_ms(time), Some(1_927_857_906_000), "{text}");
        }
    }

    #[test]
    fn the_end_of_a_certificate_is_read_before_and_after_2050() {
        let end = |certificate: &[u8]| validity(certificate).map(|it| it.end_ms);
        let key = KeyPair::generate().unwrap();
        for (year, text) in [
            (2031, "2031-02-03T00:00:00Z"),
            (2051, "2051-02-03T00:00:00Z"),
        ] {
            let mut params = CertificateParams::default();
            params.not_after = date_time_ymd(year, 2, 3);
            let certificate = params.self_signed(&key).unwrap();
            assert_eq!(end(certificate.der()), date::parse(text));
            for length in 0..certificate.der().len() {
                assert_eq!(end(&certificate.der()[..length]), None);
            }
        }
    }
}
