//! The options of tasks, as handlers give them and events keep them.

use super::names::task_name;
use super::times::{First, Rule, Times};
use crate::ids::ENTITY_ID_LIMIT;
use crate::{CommandName, EntityId, EntityKey, EntityType, Json};
use humantime_serde::re::humantime::parse_duration;
use jiff::Timestamp;
use jiff::tz::TimeZoneDatabase;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// How many tasks one command may set or cancel, and the most bytes of the options of each.
const CHANGES_MAX: usize = 100;
const BYTES_MAX: usize = 64 << 10;
/// Ten years.
const AHEAD_MAX: i64 = 3653 * 86_400_000;
/// The shortest interval.
const EVERY_MIN: i64 = 100;
/// Times below this one are seconds, or nothing.
const AT_MIN: f64 = 1e10;

const OF_TIMERS: [&str; 9] =
    ["in", "at", "every", "daily", "zone", "spread", "run", "request", "on"];
const OF_CALLS: [&str; 5] = ["to", "path", "url", "body", "then"];

/// What a handler has asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wanted {
    /// A command at a time.
    Timer(Timer),
    /// A request to the outside.
    Call(OutsideCall),
}

/// The options of `context.schedule`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timer {
    /// When.
    pub times: Times,
    /// Which command.
    pub run: CommandName,
    /// Its request.
    pub request: Json,
    /// Its entity; none for the one that set the timer.
    pub on: Option<EntityKey>,
}

/// The options of `context.call`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutsideCall {
    /// The name of an address of the configuration.
    pub to: String,
    /// Below that address.
    pub path: Option<String>,
    /// For an address that takes any.
    pub url: Option<String>,
    /// What is sent.
    pub body: Json,
    /// The command of the same entity that gets the answer.
    pub then: Option<CommandName>,
}

struct Members<'o>(BTreeMap<String, &'o RawValue>);

impl Members<'_> {
    fn only(&self, known: &[&str]) -> Result<(), String> {
        match self.0.keys().find(|name| !known.contains(&name.as_str())) {
            Some(name) => Err(format!("there is no option {name}, only {}", known.join(", "))),
            None => Ok(()),
        }
    }

    fn get<T: DeserializeOwned>(&self, name: &str, form: &str) -> Result<Option<T>, String> {
        let read = self.0.get(name).map(|raw| serde_json::from_str(raw.get()));
        read.transpose().map_err(|_| format!("{name} must be {form}"))
    }

    fn document(&self, name: &str) -> Json {
        self.0.get(name).map_or_else(Json::null, |raw| Json::trusted(raw.get()))
    }

    fn command(&self, name: &str) -> Result<Option<CommandName>, String> {
        let text: Option<String> = self.get(name, "the name of a command")?;
        let command = text.map(|text| CommandName::new(&text)).transpose();
        command.map_err(|error| format!("{name}: {error}"))
    }

    /// Milliseconds, as a number or by `read` from a text.
    fn milliseconds(
        &self,
        name: &str,
        form: &str,
        read: fn(&str) -> Option<f64>,
    ) -> Result<Option<f64>, String> {
        let number = match self.get(name, form)? {
            None => return Ok(None),
            Some(serde_json::Value::String(text)) => read(&text),
            Some(value) => value.as_f64(),
        };
        number.map(Some).ok_or_else(|| format!("{name} must be {form}"))
    }

    fn duration(&self, name: &str) -> Result<Option<i64>, String> {
        let text = self.0.get(name).map_or("", |raw| raw.get());
        let mut units = text.split(|character: char| !character.is_ascii_alphabetic());
        if units.any(|unit| unit == "M" || unit.starts_with("month") || unit.starts_with('y')) {
            return Err(format!("{name} takes no months or years, which differ in length: use at"));
        }
        let read = |text: &str| Some(parse_duration(text).ok()?.as_millis() as f64);
        match self.milliseconds(name, "milliseconds, or a text such as \"10m\"", read)? {
            Some(time) if time > AHEAD_MAX as f64 => Err(format!("{name} is over ten years")),
            time => Ok(time.map(|time| time.max(0.0).ceil() as i64)),
        }
    }

    fn first(&self) -> Result<Option<First>, String> {
        let form = "milliseconds since 1970, a Date, or a text such as \"2027-01-01T00:00:00Z\"";
        let read = |text: &str| Some(text.parse::<Timestamp>().ok()?.as_millisecond() as f64);
        let latest = Timestamp::MAX.as_millisecond() as f64;
        match (self.duration("in")?, self.milliseconds("at", form, read)?) {
            (Some(_), Some(_)) => Err("give in or at, not both".into()),
            (_, Some(time)) if !(AT_MIN..latest).contains(&time) => {
                Err(format!("at must be {form}"))
            }
            (wait, time) => Ok(wait.map(First::In).or(time.map(|at| First::At(at.ceil() as i64)))),
        }
    }

    fn rule(&self) -> Result<Rule, String> {
        let form = "a time of day such as \"03:00\"";
        let daily: Option<String> = self.get("daily", form)?;
        let zone: Option<String> = self.get("zone", "a text such as \"Europe/Berlin\"")?;
        match (self.first()?, self.duration("every")?, daily, zone) {
            (Some(first), None, None, None) => Ok(Rule::Once(first)),
            (_, Some(interval), None, None) if interval < EVERY_MIN => {
                Err(format!("every must be at least {EVERY_MIN} milliseconds"))
            }
            (first, Some(interval), None, None) => {
                Ok(Rule::Every(first.unwrap_or(First::In(interval)), interval))
            }
            (None, None, Some(time), Some(zone)) => {
                let is_plain = time.contains(':')
                    && time.bytes().all(|byte| byte.is_ascii_digit() || byte == b':');
                let time = time.parse().ok().filter(|_| is_plain);
                let found = TimeZoneDatabase::bundled().get(&zone).ok();
                Ok(Rule::Daily(
                    time.ok_or_else(|| format!("daily must be {form}"))?,
                    found
                        .filter(|found| !found.is_unknown())
                        .ok_or_else(|| format!("there is no time zone {zone}"))?,
                ))
            }
            (None, None, Some(_), None) => {
                Err("daily needs a zone, such as \"Europe/Berlin\" or \"UTC\"".into())
            }
            (_, _, None, Some(_)) => Err("zone goes only with daily".into()),
            (_, _, Some(_), _) => Err("daily goes with neither in, at nor every".into()),
            (None, None, None, None) => Err("say when: in, at, every or daily".into()),
        }
    }

    fn on(&self) -> Result<Option<EntityKey>, String> {
        let Some((entity_type, id)) =
            self.get::<(String, String)>("on", "two texts: [entity type, id]")?
        else {
            return Ok(None);
        };
        let wrong = |error| format!("on: {error}");
        Ok(Some(EntityKey {
            entity_type: EntityType::new(&entity_type).map_err(wrong)?,
            entity_id: EntityId::new(&id, ENTITY_ID_LIMIT).map_err(wrong)?,
        }))
    }
}

impl Wanted {
    /// Reads the options of the task of this name; what is wrong is said in words.
    pub fn parse(name: &CommandName, options: &str) -> Result<Wanted, String> {
        let members = serde_json::from_str(options).map_err(|_| "options are an object")?;
        let members = Members(members);
        if let Some(to) = members.get::<String>("to", "the name of an address")? {
            members.only(&OF_CALLS)?;
            CommandName::new(&to).map_err(|_| "to must be the name of a section [calls.NAME]")?;
            let (path, url) = (members.get("path", "a text")?, members.get("url", "a text")?);
            if path.is_some() && url.is_some() {
                return Err("give path or url, not both".into());
            }
            let (body, then) = (members.document("body"), members.command("then")?);
            return Ok(Wanted::Call(OutsideCall { to, path, url, body, then }));
        }
        members.only(&OF_TIMERS)?;
        let spread = members.duration("spread")?.unwrap_or(0);
        Ok(Wanted::Timer(Timer {
            times: Times { rule: members.rule()?, spread },
            run: match members.command("run")? {
                Some(run) => run,
                None => CommandName::new(name.as_str())
                    .map_err(|_| "its name is not a command name, so it needs the option run")?,
            },
            request: members.document("request"),
            on: members.on()?,
        }))
    }
}

/// The `every` of a timer's options, in milliseconds.
pub(super) fn interval(options: &Json) -> Option<i64> {
    // Most timers run once, and this is on the path of each.
    options.as_str().contains("\"every\"").then_some(())?;
    Members(serde_json::from_str(options.as_str()).ok()?).duration("every").ok()?
}

/// What an event set and cancelled: names, with options or none.
pub fn changes(tasks: &Json) -> Vec<(CommandName, Option<&str>)> {
    let all: BTreeMap<CommandName, Option<&RawValue>> =
        serde_json::from_str(tasks.as_str()).unwrap_or_default();
    all.into_iter().map(|(name, options)| (name, options.map(RawValue::get))).collect()
}

/// Checks what a handler of this type has set and cancelled at `now`. `writes` knows whether the
/// type has a command of a name that does not only read.
pub fn check(
    tasks: &Json,
    entity_type: &EntityType,
    now: i64,
    writes: impl Fn(&CommandName) -> bool,
) -> Result<(), String> {
    let changes = changes(tasks);
    if changes.is_empty() {
        return Err("the names of its tasks cannot be read".into());
    }
    if changes.len() > CHANGES_MAX {
        return Err(format!("a command sets and cancels at most {CHANGES_MAX} tasks"));
    }
    let check_one = |name: &CommandName, options: Option<&str>| {
        task_name(name.as_str())?;
        let Some(options) = options else { return Ok(()) };
        if options.len() > BYTES_MAX {
            return Err(format!("its options take more than {BYTES_MAX} bytes"));
        }
        let command = match Wanted::parse(name, options)? {
            Wanted::Call(call) => call.then,
            Wanted::Timer(Timer { times, run, on, .. }) => {
                if let Rule::Once(First::At(time)) | Rule::Every(First::At(time), _) = times.rule
                    && time - now > AHEAD_MAX
                {
                    return Err("at is over ten years ahead".into());
                }
                on.is_none_or(|on| on.entity_type == *entity_type).then_some(run)
            }
        };
        match command.filter(|command| !writes(command)) {
            Some(command) => Err(format!("{entity_type} has no command {command} that writes")),
            None => Ok(()),
        }
    };
    for (name, options) in &changes {
        check_one(name, *options).map_err(|reason| format!("task {name:?}: {reason}"))?;
    }
    Ok(())
}
