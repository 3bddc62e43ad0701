//! Cron patterns in a time zone. The crate `croner` finds matching wall-clock times, and this
//! module maps them to instants, so that a clock change never loses a run at a fixed time.

use super::cron_syntax::Pattern;
use croner::errors::CronError;
use croner::{CivilDateTime, CronDateTime, Resolution, Weekday};
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use std::cmp::Ordering;

/// A schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cron {
    pattern: Box<croner::Cron>,
    text: String,
    zone: TimeZone,
    /// Whether the minute and hour have no wildcard or step. Such a time runs once on a day that
    /// skips or repeats it. Other patterns run whenever the wall clock matches.
    is_fixed: bool,
}

impl Cron {
    pub(super) fn parse(text: &str, zone: TimeZone) -> Result<Cron, String> {
        let fields = Pattern::split(text)?;
        let pattern = Box::new(fields.compile()?);
        Ok(Cron { pattern, text: text.to_owned(), zone, is_fixed: fields.is_fixed() })
    }

    pub(super) fn warning(&self) -> Option<String> {
        let surprise = Pattern::split(&self.text).ok()?.surprise()?;
        Some(format!("the cron pattern {:?} {surprise}", self.text))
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
