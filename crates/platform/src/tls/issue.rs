//! Creates a certificate authority (CA) and certificates, for operators who have no CA yet.
//!
//! Keys are readable only by their owner. No file is ever overwritten.

use super::pem::FileError;
use crate::xid;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, date_time_ymd,
};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The base name of the CA's files.
const AUTHORITY: &str = "ca";
/// How long certificates are valid, in days.
const AUTHORITY_DAYS: i64 = 3650;
const DAYS: i64 = 730;

/// The subject of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Holder {
    /// A node, with its host names and addresses. It is a server to clients and a client to other
    /// nodes.
    Node(Vec<String>),
    /// A client, identified by its name.
    Client,
}

/// The files that were written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issued {
    /// The certificate.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The last day on which it is valid.
    pub until: Date,
}

/// Creates a CA: `ca.pem` and `ca-key.pem` in this directory.
pub fn authority(directory: &Path) -> Result<Issued, FileError> {
    // The name must be unique, because TLS libraries look up a certificate's issuer by name.
    let (mut params, until) = params(&format!("quokka CA {}", xid::new()), AUTHORITY_DAYS);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let paths = Paths::of(directory, AUTHORITY);
    let made = key().and_then(|key| Ok((params.self_signed(&key)?, key)));
    let (certificate, key) = made.map_err(|error| FileError::new(&paths.certificate, error))?;
    paths.write(&certificate.pem(), &key.serialize_pem(), until)
}

/// Creates `NAME.pem` and `NAME-key.pem`, signed by the CA in the same directory.
pub fn certificate(directory: &Path, name: &str, holder: &Holder) -> Result<Issued, FileError> {
    let (paths, authority) = (Paths::of(directory, name), Paths::of(directory, AUTHORITY));
    let refused = |error| FileError::new(&paths.certificate, error);
    let (mut params, until) = params(name, DAYS);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if let Holder::Node(hosts) = holder {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        params.subject_alt_names =
            CertificateParams::new(hosts.as_slice()).map_err(refused)?.subject_alt_names;
    }
    let issuer_key = KeyPair::from_pem(&read(&authority.key)?)
        .map_err(|error| FileError::new(&authority.key, error))?;
    let issuer = Issuer::from_ca_cert_pem(&read(&authority.certificate)?, issuer_key)
        .map_err(|error| FileError::new(&authority.certificate, error))?;
    let made = key().and_then(|key| Ok((params.signed_by(&key, &issuer)?, key)));
    let (certificate, key) = made.map_err(refused)?;
    paths.write(&certificate.pem(), &key.serialize_pem(), until)
}

fn key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

/// Valid for this many days, and from yesterday to allow for clock skew.
fn params(name: &str, days: i64) -> (CertificateParams, Date) {
    let today = Timestamp::now().to_zoned(TimeZone::UTC).date();
    let (from, until) =
        (today.saturating_sub(Span::new().days(1)), today.saturating_add(Span::new().days(days)));
    let midnight =
        |date: Date| date_time_ymd(date.year().into(), date.month() as u8, date.day() as u8);
    let mut params = CertificateParams::default();
    (params.not_before, params.not_after) = (midnight(from), midnight(until));
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    (params, until.saturating_sub(Span::new().days(1)))
}

fn read(path: &Path) -> Result<String, FileError> {
    std::fs::read_to_string(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => FileError::new(
            path,
            "does not exist; create a certificate authority with `quokka cert ca`",
        ),
        _ => FileError::new(path, format!("cannot be read: {error}")),
    })
}

/// The two files of a certificate.
struct Paths {
    certificate: PathBuf,
    key: PathBuf,
}

impl Paths {
    fn of(directory: &Path, name: &str) -> Paths {
        Paths {
            certificate: directory.join(format!("{name}.pem")),
            key: directory.join(format!("{name}-key.pem")),
        }
    }

    fn write(self, certificate: &str, key: &str, until: Date) -> Result<Issued, FileError> {
        if self.certificate.exists() {
            return Err(FileError::new(&self.certificate, EXISTS));
        }
        write_new(&self.key, 0o600, key)?;
        write_new(&self.certificate, 0o644, certificate)?;
        Ok(Issued { certificate: self.certificate, key: self.key, until })
    }
}

const EXISTS: &str = "already exists and is not overwritten";

fn write_new(path: &Path, mode: u32, text: &str) -> Result<(), FileError> {
    let written = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(path)
        .and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => FileError::new(path, EXISTS),
        _ => FileError::new(path, format!("cannot be written: {error}")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn keys_are_private_and_nothing_is_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        let node = Holder::Node(vec!["localhost".into(), "127.0.0.1".into()]);
        let missing = certificate(directory.path(), "n1", &node).unwrap_err().to_string();
        assert!(missing.contains("ca-key.pem: does not exist"), "{missing}");
        let made = authority(directory.path()).unwrap();
        assert_eq!((made.certificate, made.key), (at("ca.pem"), at("ca-key.pem")));
        certificate(directory.path(), "n1", &node).unwrap();
        certificate(directory.path(), "till", &Holder::Client).unwrap();
        for name in ["ca-key.pem", "n1-key.pem", "till-key.pem"] {
            assert_eq!(std::fs::metadata(at(name)).unwrap().permissions().mode() & 0o777, 0o600);
        }
        let before = std::fs::read(at("n1-key.pem")).unwrap();
        for again in
            [authority(directory.path()), certificate(directory.path(), "n1", &Holder::Client)]
        {
            assert!(again.unwrap_err().reason.contains("not overwritten"));
        }
        std::fs::remove_file(at("n1.pem")).unwrap();
        assert!(certificate(directory.path(), "n1", &node).is_err(), "its key is still there");
        assert_eq!(std::fs::read(at("n1-key.pem")).unwrap(), before);
    }
}
