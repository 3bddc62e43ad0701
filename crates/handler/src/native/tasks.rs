//! Timers and calls, for handlers written in Rust. They make the same options as those in
//! JavaScript, and are checked by the same rules when the handler has returned.

use quokka_core::Json;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The members of an object, or why one is no JSON.
#[derive(Debug, Clone, Default)]
pub(super) struct Members(BTreeMap<String, Result<Json, String>>);

impl Members {
    fn with(mut self, name: &str, value: impl Serialize) -> Members {
        self.0.insert(name.to_owned(), Json::from_serialize(&value));
        self
    }

    /// Sets a task, or cancels it.
    pub fn change(&mut self, name: &str, options: Option<Members>) {
        let options = options.map_or(Ok(Json::null()), |options| options.object());
        self.0.insert(name.to_owned(), options);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn object(&self) -> Result<Json, String> {
        let mut fields = Vec::new();
        for (name, value) in &self.0 {
            let value = value.as_ref().map_err(|error| format!("{name}: {error}"))?;
            fields.push((name.as_str(), value.as_str()));
        }
        Ok(Json::object(fields))
    }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// When and what [`Context::schedule`](super::Context::schedule) runs.
///
/// ```
/// # use quokka_handler::native as quokka;
/// use quokka::Timer;
/// use std::time::Duration;
///
/// let expiry = Timer::after(Duration::from_secs(600)).run("release").request([4, 5]);
/// let report = Timer::daily("03:00", "Europe/Berlin").on("shop", "main");
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Timer(pub(super) Members);

impl Timer {
    /// So long after the commit: `in`.
    pub fn after(wait: Duration) -> Timer {
        Timer(Members::default().with("in", milliseconds(wait)))
    }

    /// At this time, in milliseconds since 1970.
    pub fn at(time: i64) -> Timer {
        Timer(Members::default().with("at", time))
    }

    /// Again and again, first one interval after the commit.
    pub fn every(interval: Duration) -> Timer {
        Timer(Members::default()).then_every(interval)
    }

    /// Once each day, at a time such as `03:00` in a zone such as `Europe/Berlin`.
    pub fn daily(time: &str, zone: &str) -> Timer {
        Timer(Members::default().with("daily", time).with("zone", zone))
    }

    /// Again and again after its first time.
    pub fn then_every(self, interval: Duration) -> Timer {
        Timer(self.0.with("every", milliseconds(interval)))
    }

    /// Later by a part of this time that the entity's id decides.
    pub fn spread(self, over: Duration) -> Timer {
        Timer(self.0.with("spread", milliseconds(over)))
    }

    /// Runs this command, and not the one that has the timer's name.
    pub fn run(self, command: &str) -> Timer {
        Timer(self.0.with("run", command))
    }

    /// With this request.
    pub fn request(self, request: impl Serialize) -> Timer {
        Timer(self.0.with("request", request))
    }

    /// On another entity.
    pub fn on(self, entity_type: &str, id: &str) -> Timer {
        Timer(self.0.with("on", [entity_type, id]))
    }
}

/// What [`Context::call`](super::Context::call) sends, and to whom.
#[derive(Debug, Clone)]
#[must_use]
pub struct Call(pub(super) Members);

impl Call {
    /// To the address of the section `[calls.NAME]`.
    pub fn to(name: &str) -> Call {
        Call(Members::default().with("to", name))
    }

    /// To this path below it.
    pub fn path(self, path: &str) -> Call {
        Call(self.0.with("path", path))
    }

    /// To this URL, where the address takes any.
    pub fn url(self, url: &str) -> Call {
        Call(self.0.with("url", url))
    }

    /// With this body.
    pub fn body(self, body: impl Serialize) -> Call {
        Call(self.0.with("body", body))
    }

    /// This command of the same entity gets the answer, or hears that there is none.
    pub fn then(self, command: &str) -> Call {
        Call(self.0.with("then", command))
    }
}

/// The task that has fired a command.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fired {
    /// Its name.
    pub name: String,
    /// The time that this run is for: milliseconds since 1970.
    pub planned: i64,
    /// How many later times have passed as well, for which it does not run again.
    pub missed: u64,
}
