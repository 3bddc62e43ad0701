//! Reads the fields of an X.509 certificate.

use rustls::pki_types::CertificateDer;
use std::net::IpAddr;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

fn parsed<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    parse_x509_certificate(certificate).ok().map(|(_, certificate)| certificate)
}

/// Its subject alternative names (hosts, IP addresses, email addresses, URIs), or its common name
/// if it has none.
pub(super) fn names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Some(certificate) = parsed(certificate) else { return Vec::new() };
    let alternative = certificate.subject_alternative_name().ok().flatten();
    let names: Vec<String> = alternative
        .iter()
        .flat_map(|extension| &extension.value.general_names)
        .filter_map(text)
        .collect();
    if !names.is_empty() {
        return names;
    }
    let common = certificate.subject().iter_common_name();
    common.filter_map(|name| name.as_str().ok()).map(str::to_owned).collect()
}

fn text(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) | GeneralName::URI(text) => {
            Some((*text).to_owned())
        }
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

/// Whether its extended key usage explicitly allows server use. A certificate without the extension
/// is valid for any use, including clients, so it does not count.
pub(super) fn is_for_servers(certificate: &CertificateDer<'_>) -> bool {
    let usage = parsed(certificate)
        .and_then(|certificate| Some(certificate.extended_key_usage().ok()??.value.server_auth));
    usage == Some(true)
}

/// Its issuer, in the form in which servers list the CAs that they accept.
pub(super) fn issuer(certificate: &CertificateDer<'_>) -> Option<Vec<u8>> {
    parsed(certificate).map(|certificate| certificate.issuer().as_raw().to_vec())
}

/// Its expiry time, for the log.
pub(super) fn end(certificate: &CertificateDer<'_>) -> Option<String> {
    parsed(certificate).map(|certificate| certificate.validity().not_after.to_string())
}
