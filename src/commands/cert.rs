//! `quokka cert`: creates certificates, and prints the settings that use them.

use crate::tools::terminal::print;
use clap::{Args, Subcommand};
use quokka_core::NodeId;
use quokka_platform::tls::issue::{self, Holder, Issued};
use std::path::PathBuf;

pub(super) const EXAMPLES: &str = "\
A certificate is written as NAME.pem, its key as NAME-key.pem, which only its owner can read. Nothing is overwritten. An authority is valid for ten
years, all else for two. Keep ca-key.pem where no server is: whoever has it can make nodes.

Examples:
  quokka cert ca
  quokka cert node node-1 --host 10.0.0.1 --host node-1.internal
  quokka cert client till-3";

/// The arguments of `quokka cert`.
#[derive(Debug, Clone, Args)]
pub struct CertArgs {
    /// The holder
    #[command(subcommand)]
    pub holder: CertHolder,
    /// The folder of the authority, to which all files are written
    #[arg(long, value_name = "DIR", default_value = ".", global = true)]
    pub folder: PathBuf,
}

/// The kinds of certificates.
#[derive(Debug, Clone, Subcommand)]
pub enum CertHolder {
    /// An authority, which signs all others: ca.pem
    Ca,
    /// A server, which may also be a node of a cluster
    Node {
        /// The name of the files, such as that of the node
        #[arg(value_parser = name)]
        name: String,
        /// A name or address by which clients and other nodes reach it; may be given several times
        #[arg(long = "host", value_name = "HOST", required = true)]
        hosts: Vec<String>,
    },
    /// A client, which servers with this authority as tls.client_ca know by its name
    Client {
        /// The client's name, and that of the files
        #[arg(value_parser = name)]
        name: String,
    },
}

fn name(text: &str) -> Result<String, String> {
    NodeId::new(text)
        .map(|name| name.as_str().to_owned())
        .map_err(|_| "a name has 1 to 64 letters, digits, '.', '_' and '-'".to_owned())
}

pub(super) fn run(args: &CertArgs) -> anyhow::Result<()> {
    // The printed settings must work from any directory.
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
    print(format!("{certificate} and {key} are written, valid until {until}.\n{used}"))
}
