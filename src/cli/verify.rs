//! The arguments of `quokka verify`.

use clap::{Arg, ArgAction, Args};
use std::path::PathBuf;

pub(super) const EXAMPLES: &str = "\
Checks the log, unique values and pending tasks. Reads the database and the archive directly, while
servers run or from a backup. Exits with 1 if it finds a fault. Changes nothing without --mend.

Examples:
  quokka verify --config quokka.toml
  quokka verify --views
  quokka verify --save monday.txt
  quokka verify --against monday.txt --save tuesday.txt
  quokka verify --mend";

/// `--views`. It is no field of [`VerifyArgs`], so that programs which construct those still compile.
pub(super) fn views_flag() -> Arg {
    let flag = Arg::new("views").long("views").action(ArgAction::SetTrue);
    flag.conflicts_with("sample").help("Also compare the rows of each view with the log")
}

/// What to verify.
#[derive(Debug, Clone, Args)]
pub struct VerifyArgs {
    /// The configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The database [default: sqlite:quokka-data/quokka.sqlite]
    #[arg(long, value_name = "URL")]
    pub storage: Option<String>,
    /// Write hashes of the log to this file
    #[arg(long, value_name = "FILE")]
    pub save: Option<PathBuf>,
    /// Prove that the log which was saved there is the beginning of today's
    #[arg(long, value_name = "FILE")]
    pub against: Option<PathBuf>,
    /// Read only so many of the partitions, drawn at random: 1%
    #[arg(long, value_name = "PERCENT", value_parser = share, conflicts_with_all = ["save", "mend"])]
    pub sample: Option<f64>,
    /// Close holes in the log, and repair unique values and pending tasks; asks first
    #[arg(long, conflicts_with_all = ["save", "against"])]
    pub mend: bool,
    /// Do not ask
    #[arg(long, requires = "mend")]
    pub yes: bool,
}

fn share(text: &str) -> Result<f64, &'static str> {
    let percent = text.strip_suffix('%').and_then(|number| number.parse::<f64>().ok());
    let percent = percent.filter(|percent| *percent > 0.0 && *percent <= 100.0);
    Ok(percent.ok_or("allowed: more than 0%, up to 100%")? / 100.0)
}
