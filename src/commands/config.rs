//! `quokka config`: prints the effective configuration.

use crate::tools::settings::Settings;
use crate::tools::terminal::print;

pub(super) const EXAMPLES: &str = "\
Examples:
  quokka config > quokka.toml                   a file to start from
  quokka config --config quokka.toml            what the file, the environment and the defaults come to";

pub(super) fn run(settings: &Settings) -> anyhow::Result<()> {
    print(settings.load()?.to_toml()?.trim_end())
}
