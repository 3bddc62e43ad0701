//! `quokka serve`: runs the server until it gets a signal to stop.

use crate::tools::settings::{self, Settings};
use quokka_server::server::{self, Reread};
use std::sync::Arc;
use tokio::runtime::Runtime;

pub(super) const EXAMPLES: &str = "\
Every setting can be given in the file (config/quokka.toml shows all), as an environment variable QUOKKA_SECTION__KEY, and some
as a flag; the flag wins. A password given as a flag is seen by all users of the machine: give it in the file, by
QUOKKA_STORAGE__URL or by storage.url_file.

Examples:
  quokka serve
  quokka serve --listen 0.0.0.0:9865 --storage sqlite:/var/lib/quokka/quokka.sqlite --entities ./entities
  QUOKKA_COMMANDS__TIMEOUT=5s quokka serve --config quokka.toml";

pub(super) fn run(settings: Settings) -> anyhow::Result<()> {
    let config = settings.load()?;
    bound_driver_memory();
    settings::start_log(&config)?;
    if let Some(warning) = settings::ignored_entities_warning(&config) {
        tracing::warn!(target: "quokka", "{warning}");
    }
    let reread: Reread = Arc::new(move || settings.load());
    Ok(Runtime::new()?.block_on(server::serve_again(config, Some(reread)))?)
}

/// The MySQL driver keeps 128 buffers, and each grows to the largest statement that it has held.
/// Only environment variables can limit that.
#[allow(unsafe_code, reason = "no other thread exists yet that could read the environment")]
fn bound_driver_memory() {
    for (name, value) in
        [("MYSQL_ASYNC_BUFFER_POOL_CAP", "32"), ("MYSQL_ASYNC_BUFFER_SIZE_CAP", "524288")]
    {
        if std::env::var_os(name).is_none() {
            // SAFETY: this is the only thread.
            unsafe { std::env::set_var(name, value) };
        }
    }
}
