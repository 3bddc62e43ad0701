//! Keeps one fault from filling the log: warnings and errors that say the same are counted, and the
//! count is logged once a minute.
//!
//! The first few get through, so that whoever tries something again by hand sees it fail again.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::fmt::{self, Write};
use std::sync::Arc;
use std::time::Duration;
use tracing::callsite::Identifier;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

const SUMMED_UP_EVERY: Duration = Duration::from_secs(60);
/// How often the same is said before it is only counted.
const SHOWN_MAX: u64 = 3;
/// How many different things one place in the code may say meanwhile.
const KINDS_MAX: usize = 100;
/// The counts themselves, and the lines that say where events were lost.
const ALWAYS_SHOWN: [&str; 2] = [module_path!(), "quokka::log::went_back"];
/// Fields that tell whom a fault has met, not what it is.
const WHOM: [&str; 7] =
    ["request_id", "trace_id", "command_id", "entity", "entity_id", "partition", "shard"];

/// How often each thing was said lately, by the place in the code. A clone shares it.
#[derive(Clone, Default)]
pub(super) struct Repeats(Arc<Mutex<HashMap<Identifier, HashMap<String, u64>>>>);

impl Repeats {
    /// Runs for ever.
    pub(super) fn follow(&self) {
        loop {
            std::thread::sleep(SUMMED_UP_EVERY);
            self.sum_up();
        }
    }

    /// Logs what was left out. That stays left out while it goes on; the rest is forgotten.
    pub(super) fn sum_up(&self) {
        let mut left_out = Vec::new();
        for said in self.0.lock().values_mut() {
            said.retain(|_, times| *times > SHOWN_MAX);
            for (line, times) in said {
                left_out.push((line.clone(), std::mem::replace(times, SHOWN_MAX) - SHOWN_MAX));
            }
        }
        for (line, times) in left_out {
            tracing::warn!(times, line, "repeated");
        }
    }
}

impl<S: Subscriber> Layer<S> for Repeats {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::WARN || ALWAYS_SHOWN.contains(&metadata.target()) {
            return true;
        }
        let mut gist = Gist::default();
        event.record(&mut gist);
        let mut all = self.0.lock();
        let said = all.entry(metadata.callsite()).or_default();
        let mut line = gist.message.clone() + &gist.fields;
        if said.len() >= KINDS_MAX && !said.contains_key(&line) {
            line = gist.message;
        }
        let times = said.entry(line).or_default();
        *times += 1;
        *times <= SHOWN_MAX
    }
}

/// What a line says, without numbers and without whom it has met.
#[derive(Default)]
struct Gist {
    message: String,
    fields: String,
}

impl Visit for Gist {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let _ = match field.name() {
            "message" if self.message.is_empty() => write!(self.message, "{value:?}"),
            name if WHOM.contains(&name) => Ok(()),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_u64(&mut self, _: &Field, _: u64) {}

    fn record_i64(&mut self, _: &Field, _: i64) {}

    fn record_f64(&mut self, _: &Field, _: f64) {}
}
