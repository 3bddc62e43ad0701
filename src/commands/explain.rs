//! `quokka explain`: prints the documentation of an error code.

use crate::tools::terminal::print;
use quokka_server::http;

pub(super) const EXAMPLES: &str = "\
A server shows the same at /problems/CODE, where the `type` of each error leads.

Examples:
  quokka explain
  quokka explain outcome-unknown";

pub(super) fn run(code: Option<&str>) -> anyhow::Result<()> {
    print(http::explain(code).map_err(anyhow::Error::msg)?)
}
