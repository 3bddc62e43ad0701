//! `quokka explain`: prints the documentation of an error code.

use crate::tools::terminal::print;
use quokka_server_http as http;

pub(super) const EXAMPLES: &str = "\
A server shows the same text at /problems/CODE, which the `type` field of each error links to.

Examples:
  # List all error codes
  quokka explain
  # Explain one code
  quokka explain outcome-unknown";

pub(super) fn run(code: Option<&str>) -> anyhow::Result<()> {
    print(http::explain(code).map_err(anyhow::Error::msg)?)
}
