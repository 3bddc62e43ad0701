//! Cron patterns in a time zone. The crate `croner` finds matching wall-clock times, and this
//! module maps them to instants, so that a clock change never loses a run at a fixed time.

use croner::errors::CronError;
use croner::parser::{CronParser, Seconds, Year};
use croner::{CivilDateTime, CronDateTime, Resolution, Weekday};
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use std::cmp::Ordering;

const FIELDS: [&str; 5] = [
    "minute (0-59)",
    "hour (0-23)",
    "day of the month (1-31 or L)",
    "month (1-12 or JAN-DEC)",
    "weekday (0-7 or SUN-SAT)",
];
const PATTERN_BYTES_MAX: usize = 256;
pub(super) const FORM: &str =
    "five fields (minute, hour, day, month, weekday), as in \"0 3 1 * *\"";

/// A schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cron {
    pattern: Box<croner::Cron>,
    zone: TimeZone,
    /// Whether the minute and hour have no wildcard or step. Such a time runs once on a day that
    /// skips or repeats it. Other patterns run whenever the wall clock matches.
    is_fixed: bool,
}

impl Cron {
    pub(super) fn parse(text: &str, zone: TimeZone) -> Result<Cron, String> {
        let fields: Vec<&str> = text.split_whitespace().collect();
        if fields.len() != 5 || text.len() > PATTERN_BYTES_MAX || !text.is_ascii() {
            return Err(format!("cron must be {FORM}"));
        }
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed);
        let parser = parser.build();
        let pattern = parser.parse(text).map_err(|_| {
            // The parser's error names no field, so each is tried alone.
            let is_invalid = |at: &usize| {
                let mut alone = ["*"; 5];
                alone[*at] = fields[*at];
                parser.parse(&alone.join(" ")).is_err()
            };
            match (0..5).find(is_invalid) {
                Some(at) => format!("cron: {:?} is not valid as the {}", fields[at], FIELDS[at]),
                None => format!("cron must be {FORM}"),
            }
        })?;
        let is_fixed = !fields[..2].iter().any(|field| field.contains(['*', '/']));
        Ok(Cron { pattern: Box::new(pattern), zone, is_fixed })
    }

    /// The first run after `time`, in milliseconds since 1970.
    pub(super) fn after(&self, time: i64) -> Option<i64> {
        let before = Timestamp::from_second(time.div_euclid(1000)).ok()?;
        let mut from = before.checked_add(SignedDuration::from_secs(1)).ok()?;
        let (mut offset, mut changes) = (self.zone.to_offset(before), self.zone.following(before));
        let mut change = changes.next();
        loop {
            let start = WallClock(offset.to_datetime(from));
            let WallClock(found) = self.pattern.find_next_occurrence(&start, true).ok()?;
            let run = offset.to_timestamp(found).ok()?;
            if let Some(passed) = change.take_if(|change| change.timestamp() <= run) {
                (from, offset, change) = (passed.timestamp(), passed.offset(), changes.next());
                let is_skipped = found < offset.to_datetime(from);
                if self.is_fixed && is_skipped {
                    return Some(from.as_millisecond());
                }
                continue;
            }
            if !(self.is_fixed && self.has_occurred(found, run)) {
                return Some(run.as_millisecond());
            }
            from = run.checked_add(SignedDuration::from_secs(1)).ok()?;
        }
    }

    /// Whether the clock has already shown `time` before `now`, because it was set back.
    fn has_occurred(&self, time: DateTime, now: Timestamp) -> bool {
        let Ok(yesterday) = now.checked_sub(SignedDuration::from_hours(24)) else { return false };
        let first = self.zone.to_offset(yesterday).to_timestamp(time);
        first.is_ok_and(|first| first < now && self.zone.to_datetime(first) == time)
    }
}

/// A date and time without a zone, for `croner`.
#[derive(Clone)]
struct WallClock(DateTime);

impl CronDateTime for WallClock {
    fn to_civil(&self) -> CivilDateTime {
        let [month, day, hour, minute, second] =
            [self.0.month(), self.0.day(), self.0.hour(), self.0.minute(), self.0.second()]
                .map(|part| u32::from(part.unsigned_abs()));
        CivilDateTime::new(
            croner::CivilDate::from_parts_unchecked(self.0.year().into(), month, day),
            croner::CivilTime::from_parts_unchecked(hour, minute, second),
        )
    }

    fn civil_weekday(&self) -> Weekday {
        Weekday::from_days_from_sunday(self.0.weekday().to_sunday_zero_offset() as u32)
    }

    fn resolve_civil(&self, civil: CivilDateTime) -> Result<Resolution<WallClock>, CronError> {
        let [month, day, hour, minute, second] =
            [civil.month(), civil.day(), civil.hour(), civil.minute(), civil.second()]
                .map(|part| part as i8);
        let time = DateTime::new(civil.year() as i16, month, day, hour, minute, second, 0);
        time.map(|time| Resolution::Single(WallClock(time))).map_err(|_| CronError::InvalidDate)
    }

    fn checked_add_seconds(&self, seconds: i64) -> Option<WallClock> {
        self.0.checked_add(SignedDuration::from_secs(seconds)).ok().map(WallClock)
    }

    fn cmp_instant(&self, other: &WallClock) -> Ordering {
        self.0.cmp(&other.0)
    }
}
