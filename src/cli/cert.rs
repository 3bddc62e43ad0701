//! `quokka cert`: certificates for whoever has none.

use clap::{Args, Subcommand};
use quokka_core::NodeId;
use std::path::PathBuf;

pub(super) const EXAMPLES: &str = "\
A certificate is written as NAME.pem, its key as NAME-key.pem, which only its owner can read. Nothing is overwritten. An authority is valid for ten
years, all else for two. Keep ca-key.pem where no server is: whoever has it can make nodes.

Examples:
  quokka cert ca
  quokka cert node node-1 --host 10.0.0.1 --host node-1.internal
  quokka cert client till-3";

/// Which certificate to make, and where.
#[derive(Debug, Clone, Args)]
pub struct CertArgs {
    /// For whom
    #[command(subcommand)]
    pub holder: CertHolder,
    /// The folder of the authority, to which all files are written
    #[arg(long, value_name = "DIR", default_value = ".", global = true)]
    pub folder: PathBuf,
}

/// Who needs a certificate.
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
