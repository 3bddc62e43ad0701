//! `quokka cert`: makes certificates, and says which settings take them.

use super::print;
use quokka::cli::{CertArgs, CertHolder};
use quokka_platform::tls::issue::{self, Holder, Issued};

/// Makes what is asked for.
pub fn certificate(args: &CertArgs) -> anyhow::Result<()> {
    // As settings need it, which are read elsewhere.
    let folder = &std::path::absolute(&args.folder)?;
    let issued = match &args.holder {
        CertHolder::Ca => issue::authority(folder),
        CertHolder::Node { name, hosts } => {
            issue::certificate(folder, name, &Holder::Node(hosts.clone()))
        }
        CertHolder::Client { name } => issue::certificate(folder, name, &Holder::Client),
    };
    let Issued { certificate, key, until } = issued?;
    let (certificate, key) = (certificate.display(), key.display());
    let used = match &args.holder {
        CertHolder::Ca => format!(
            "It signs what `quokka cert node` and `quokka cert client` make. Settings that take {certificate}:
  cluster.ca       nodes know each other by certificates
  tls.client_ca    clients may show certificates
  --ca, QUOKKA_CA  for quokka's own commands, such as `quokka cluster --url https://...`
No server needs {key}: keep it where you make certificates."
        ),
        CertHolder::Node { .. } => format!(
            "The settings of the server that take them:
  [tls]
  certificate = \"{certificate}\"
  key = \"{key}\""
        ),
        CertHolder::Client { name } => format!(
            "The client shows them where the server's tls.client_ca is the authority, such as:
  curl --cert {certificate} --key {key} --cacert ca.pem https://...
What it may do then is in the configuration:
  [auth.certificates.{name:?}]
  roles = [\"service\"]"
        ),
    };
    print(&format!("{certificate} and {key} are written, valid until {until}.\n{used}"))
}
