//! `quokka config`: prints the effective configuration.

use crate::tools::settings::ServerFlags;
use crate::tools::terminal::print;

pub(super) const EXAMPLES: &str = "\
Examples:
  # Create a configuration file with the defaults
  quokka config > quokka.toml
  # Show the result of combining a file, the environment and the defaults
  quokka config --config quokka.toml";

pub(super) fn run(settings: &ServerFlags) -> anyhow::Result<()> {
    print(settings.load()?.to_toml()?.trim_end())
}
