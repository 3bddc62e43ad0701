//! `quokka send`: sends the lines of a CSV or JSON file as idempotent commands.

use crate::tools::client::Trust;
use crate::tools::send::{self, Input, Link};
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;

pub(super) const EXAMPLES: &str = "\
Sent again, nothing happens twice: so goes on what was cut off. Lines that were refused go to
FILE.refused, to be mended and sent. Exits with 1 where one was refused, is unknown or was not sent.

Examples:
  quokka send customers.csv --command account.open --id-from customer_no
  quokka send rent.csv --command account.charge --id-from account --batch rent-2027-01
  quokka send paid.csv --command account.deposit --id-from account --command-id-from payment_no
  quokka send seed.jsonl                        whole commands and bundles, one a line";

/// The arguments of `quokka send`.
#[derive(Debug, Clone, Args)]
pub struct SendArgs {
    /// CSV with the names of its columns in the first line, or one JSON object a line
    pub file: PathBuf,
    /// The command that each line is a request for [default: each line is a whole command]
    #[arg(long, value_name = "TYPE.COMMAND")]
    pub command: Option<String>,
    /// The column with the id of the entity [default: entity_id]
    #[arg(long, value_name = "COLUMN", requires = "command")]
    pub id_from: Option<String>,
    /// The column with the id of the command [default: command_id]
    #[arg(long, value_name = "COLUMN", requires = "command")]
    pub command_id_from: Option<String>,
    /// What these lines are, such as rent-2027-01, where they have no command ids: each happens
    /// once under this name
    #[arg(long, value_name = "NAME", value_parser = batch)]
    pub batch: Option<String>,
    /// Columns to leave out
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',', requires = "command")]
    pub skip: Vec<String>,
    /// That of a file which is neither UTF-8 nor UTF-16, such as windows-1252
    #[arg(long, value_name = "NAME")]
    pub encoding: Option<String>,
    /// How long to try again while no line gets an answer
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = humantime_serde::re::humantime::parse_duration)]
    pub deadline: Duration,
    /// The server
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865")]
    pub url: String,
    /// Credentials
    #[command(flatten)]
    pub trust: Trust,
}

fn batch(text: &str) -> Result<String, &'static str> {
    let fits = (1..=100).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic());
    fits.then(|| text.to_owned()).ok_or("allowed: 1 to 100 ASCII characters without spaces")
}

impl SendArgs {
    pub(crate) fn input(&self) -> Input {
        let SendArgs { file, encoding, command, id_from, command_id_from, batch, skip, .. } =
            self.clone();
        Input { file, encoding, command, id_from, command_id_from, batch, skip }
    }
}

/// Sends the file and prints a summary. Fails unless every line was accepted.
pub async fn run(args: &SendArgs) -> anyhow::Result<()> {
    let link = Link::new(&args.url, args.trust.token.as_deref(), args.trust.ca.as_deref())?;
    send::send_file(&args.input(), link, args.deadline).await
}
