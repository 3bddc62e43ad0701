//! Certificates for tests, and clients that trust them.

use super::quokka::{Setup, client_builder};
use quokka_platform::tls::Pair;
use quokka_platform::tls::issue::{self, Holder, Issued};
use std::path::PathBuf;
use std::time::Duration;

/// A temporary certificate authority, with the certificates that it has signed.
pub struct Authority(tempfile::TempDir);

impl Authority {
    pub fn new() -> Authority {
        let directory = tempfile::tempdir().unwrap();
        issue::authority(directory.path()).unwrap();
        Authority(directory)
    }

    /// The path of the CA certificate.
    pub fn ca(&self) -> PathBuf {
        self.0.path().join("ca.pem")
    }

    /// Issues a node certificate for the loopback address.
    pub fn node(&self, name: &str) -> Pair {
        self.sign(name, &Holder::Node(vec!["127.0.0.1".into(), "localhost".into()]))
    }

    pub fn client(&self, name: &str) -> Pair {
        self.sign(name, &Holder::Client)
    }

    pub fn sign(&self, name: &str, holder: &Holder) -> Pair {
        let Issued { certificate, key, .. } =
            issue::certificate(self.0.path(), name, holder).unwrap();
        Pair { certificate, key }
    }

    /// Issues a certificate that is valid only for server authentication, as many CAs do.
    pub fn server_alone(&self, name: &str) -> Pair {
        let read = |file: &str| std::fs::read_to_string(self.0.path().join(file)).unwrap();
        let key = rcgen::KeyPair::from_pem(&read("ca-key.pem")).unwrap();
        let issuer = rcgen::Issuer::from_ca_cert_pem(&read("ca.pem"), key).unwrap();
        let mut params = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth];
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &issuer).unwrap();
        let write = |ending: &str, text: String| {
            let path = self.0.path().join(format!("{name}{ending}"));
            std::fs::write(&path, text).unwrap();
            path
        };
        Pair {
            certificate: write(".pem", certificate.pem()),
            key: write("-key.pem", key.serialize_pem()),
        }
    }

    /// A client that trusts only this CA.
    pub fn trusting(&self) -> reqwest::ClientBuilder {
        let ca = std::fs::read(self.ca()).unwrap();
        client_builder()
            .timeout(Duration::from_secs(30))
            .add_root_certificate(reqwest::Certificate::from_pem(&ca).unwrap())
    }
}

/// Loads a client certificate and its key.
pub fn identity(pair: &Pair) -> reqwest::Identity {
    let files = [&pair.certificate, &pair.key].map(|file| std::fs::read(file).unwrap());
    reqwest::Identity::from_pem(&files.concat()).unwrap()
}

/// Enables TLS on a server.
pub fn with_tls(setup: Setup, pair: &Pair) -> Setup {
    setup
        .set("tls.certificate", &pair.certificate.display().to_string())
        .set("tls.key", &pair.key.display().to_string())
}
