//! `quokka config`: prints the effective configuration.

use crate::tools::settings::Settings;
use crate::tools::terminal::print;

pub(super) const EXAMPLES: &str = "\
Examples:
  # Create a configuration file with the defaults
  quokka config > quokka.toml
  # Show the result of combining a file, the environment and the defaults
  quokka config --config quokka.toml";

pub(super) fn run(settings: &Settings) -> anyhow::Result<()> {
    let (config, extended) = settings.load_extended()?;
    print(config.to_toml_with(&extended)?.trim_end())
}
