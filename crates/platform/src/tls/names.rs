//! What a certificate says of itself.

use rustls::pki_types::CertificateDer;
use std::net::IpAddr;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

fn parsed<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    parse_x509_certificate(certificate).ok().map(|(_, certificate)| certificate)
}

/// Whom it names: its alternative names (hosts, addresses, e-mail addresses, URIs), else its common
/// name.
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

/// Whether it says itself that it is for servers. One that says nothing of its use is for everything,
/// also for clients.
pub(super) fn is_for_servers(certificate: &CertificateDer<'_>) -> bool {
    let usage = parsed(certificate)
        .and_then(|certificate| Some(certificate.extended_key_usage().ok()??.value.server_auth));
    usage == Some(true)
}

/// Who signed it, as servers name the authorities whose certificates they want to see.
pub(super) fn issuer(certificate: &CertificateDer<'_>) -> Option<Vec<u8>> {
    parsed(certificate).map(|certificate| certificate.issuer().as_raw().to_vec())
}

/// When it ends, for people.
pub(super) fn end(certificate: &CertificateDer<'_>) -> Option<String> {
    parsed(certificate).map(|certificate| certificate.validity().not_after.to_string())
}
