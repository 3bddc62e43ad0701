//! `quokka token`: creates a token and prints the configuration for it. The token is not stored.

use crate::tools::terminal::print;
use clap::{Args, Subcommand};
use quokka_platform::access::token;

pub(super) const EXAMPLES: &str = "\
The section for the configuration goes to the standard output, and the token to the standard error, once. Servers take the section without a restart:
send them SIGHUP.

Examples:
  quokka token new admin --role admin >> quokka.toml
  quokka token new shop --role service";

/// The arguments of `quokka token`.
#[derive(Debug, Clone, Args)]
pub struct TokenArgs {
    /// The action
    #[command(subcommand)]
    pub action: TokenAction,
}

/// The actions of `quokka token`.
#[derive(Debug, Clone, Subcommand)]
pub enum TokenAction {
    /// Make a token, and the section of the configuration that lets it in
    New {
        /// What the caller is called
        name: String,
        /// What the caller may do: admin, service, monitor or a role of the configuration; can be
        /// given several times
        #[arg(long = "role", value_name = "ROLE", required = true)]
        roles: Vec<String>,
    },
}

pub(super) fn run(args: &TokenArgs) -> anyhow::Result<()> {
    let TokenAction::New { name, roles } = &args.action;
    let secret = token::make();
    let section = token::section(name, &token::hash(secret.as_bytes()), roles)?;
    eprintln!(
        "This is the token of {name}. It is shown only now, and kept nowhere:\n\n  {secret}\n\n\
         Requests show it as `Authorization: Bearer TOKEN`. The configuration gets its hash:\n"
    );
    print(section)
}
