//! The dialect of cron patterns, which is that of Kubernetes, and the patterns that mislead.
//!
//! `croner` parses them, after the forms that it reads differently are rewritten.

use croner::parser::{CronParser, Seconds, Year};

const PATTERN_BYTES_MAX: usize = 256;
pub(super) const FORM: &str =
    "five fields (minute, hour, day, month, weekday), as in \"0 3 1 * *\"";

/// The name of each field, its allowed values in words, and its first and last value.
const FIELDS: [(&str, &str, u32, u32); 5] = [
    ("minute", "0-59", 0, 59),
    ("hour", "0-23", 0, 23),
    ("day of the month", "1-31 or L", 1, 31),
    ("month", "1-12 or JAN-DEC", 1, 12),
    ("weekday", "0-7 or SUN-SAT", 0, 6),
];
const DAY: usize = 2;
const WEEKDAY: usize = 4;

/// The five fields of a pattern, as they are written.
pub(super) struct Pattern<'t>([&'t str; 5]);

impl<'t> Pattern<'t> {
    pub(super) fn split(text: &'t str) -> Result<Pattern<'t>, String> {
        let text = match text.trim() {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            _ if text.contains("@every") => return Err("cron has no @every: use every".into()),
            _ if text.contains("TZ=") => return Err("cron has no TZ=: use zone".into()),
            _ => text,
        };
        let fields = Vec::from_iter(text.split_whitespace()).try_into().ok();
        let fields = fields.filter(|_| text.len() <= PATTERN_BYTES_MAX && text.is_ascii());
        fields.map(Pattern).ok_or_else(|| format!("cron must be {FORM}"))
    }

    pub(super) fn compile(&self) -> Result<croner::Cron, String> {
        compile(self.0).ok_or_else(|| {
            // The parser's error names no field, so each is tried alone.
            let Some(at) = (0..5).find(|at| alone(*at, self.0[*at]).is_none()) else {
                return format!("cron must be {FORM}");
            };
            let (name, allowed, ..) = FIELDS[at];
            let hint = if self.0[at].contains('-') { "; a range must ascend" } else { "" };
            format!("cron: {:?} is not valid as the {name} ({allowed}){hint}", self.0[at])
        })
    }

    /// Whether the minute and hour have no wildcard or step.
    pub(super) fn is_fixed(&self) -> bool {
        !self.0[..DAY].iter().any(|field| field.contains(['*', '?', '/']))
    }

    /// How a valid pattern differs from what it seems to say, or from what Vixie cron does.
    pub(super) fn surprise(&self) -> Option<String> {
        if self.0[0] == "*" && self.0[1].starts_with("*/") && !is_wildcard(self.0[1]) {
            return Some("runs in every minute of its hours: write 0 or 0-59 as the minute".into());
        }
        let of_field = |at: usize| self.0[at].split(',').find_map(|item| uneven_step(at, item));
        self.surprising_days().map(str::to_owned).or_else(|| (0..5).find_map(of_field))
    }

    fn surprising_days(&self) -> Option<&'static str> {
        let both @ [day, weekday] = [self.0[DAY], self.0[WEEKDAY]];
        // With `+`, `croner` requires both fields to match.
        if weekday.starts_with('+') || both.iter().any(|field| ["*", "?"].contains(field)) {
            return None;
        }
        let is_wild = both.map(|field| field.split(',').any(is_wildcard));
        let vixie_needs_both = both.iter().any(|field| field.starts_with('*'));
        Some(match (is_wild, vixie_needs_both) {
            ([false, false], true) => {
                "runs if either the day or the weekday matches, whereas Vixie cron requires both: \
                 put * in one of them, or write a range instead of its *"
            }
            ([false, false], false) => match (count(DAY, day), count(WEEKDAY, weekday)) {
                (31, _) | (_, 7) => {
                    "runs every day, because either the day or the weekday may match: write * \
                     instead of all values"
                }
                (7, 1) => {
                    "runs on all seven days and on each such weekday, because either may match: \
                     for the first Monday of a month, write * as the day and MON#1 as the weekday"
                }
                _ => return None,
            },
            ([true, true], _) | (_, true) => return None,
            (_, false) => {
                "ignores the day field that has a wildcard, whereas Vixie cron runs it every day: \
                 write only * there"
            }
        })
    }
}

/// A step starts again with its range, so it is an interval only if it divides the field's cycle.
fn uneven_step(at: usize, item: &str) -> Option<String> {
    let (range, step) = item.split_once('/')?;
    let (step, (name, _, first, last)) = (step.parse::<u32>().ok()?, FIELDS[at]);
    // Months differ in length.
    let is_even = step == 1 || at != DAY && (last - first + 1).is_multiple_of(step);
    let is_open = !range.contains('-');
    if is_even && (is_open || step > last - first) || step == 1 {
        None
    } else if count(at, item) == 1 {
        Some(format!(
            "matches only one {name} with {item}, because the step exceeds the range: for an \
             interval, use every instead of cron"
        ))
    } else {
        let first = if is_wildcard(range) { &first.to_string() } else { range };
        is_open.then(|| {
            format!(
                "has uneven intervals, because {item} starts again after the last {name}: use \
                 every instead of cron, or if that is intended, a range such as \
                 {first}-{last}/{step}"
            )
        })
    }
}

/// Whether an item of a list makes its field unrestricted.
fn is_wildcard(item: &str) -> bool {
    let (range, step) = item.split_once('/').unwrap_or((item, "1"));
    ["*", "?"].contains(&range) && step.parse() == Ok(1)
}

fn rewrite(at: usize, field: &str) -> String {
    let item = |item: &str| match item.split_once('/') {
        Some((start, step)) if start.bytes().all(|byte| byte.is_ascii_alphanumeric()) => {
            format!("{start}-{}/{step}", FIELDS[at].3)
        }
        _ => item.replace('?', "*"),
    };
    // `croner` takes a field as unrestricted only if its first item is `*`.
    let needs_star = field != "*" && !field.starts_with('+') && field.split(',').any(is_wildcard);
    let star = needs_star.then(|| "*".to_owned());
    Vec::from_iter(star.into_iter().chain(field.split(',').map(item))).join(",")
}

fn compile(fields: [&str; 5]) -> Option<croner::Cron> {
    let fields: [String; 5] = std::array::from_fn(|at| rewrite(at, fields[at]));
    let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed);
    parser.build().parse(&fields.join(" ")).ok()
}

fn alone(at: usize, field: &str) -> Option<croner::Cron> {
    compile(std::array::from_fn(|other| if other == at { field } else { "*" }))
}

/// How many plain values a field matches.
fn count(at: usize, field: &str) -> usize {
    const PLAIN: u8 = 1;
    alone(at, field).map_or(0, |croner::Cron { pattern: it }| {
        [it.minutes, it.hours, it.days, it.months, it.days_of_week][at].count_set_values(PLAIN)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_misleading_patterns_have_a_warning() {
        for (patterns, expected) in [
            ("*/90 * * * *|0-59/90 * * * *|10-20/30 * * * *|5,*/61 * * * *", "only one minute"),
            ("0 */36 * * *|0 0 */45 * *|0 0 1 */18 *|0 0 * * */14", "use every"),
            ("*/45 * * * *|5/7 * * * *|0 */5 * * *|0 0 */2 * *|0 0 1 */5 *|0 0 * * */2", "uneven"),
            ("0 0 */2 * MON|0 0 1 * */2", "Vixie cron requires both"),
            ("* */6 * * *", "every minute"),
            ("0 0 5,* * MON", "Vixie cron runs it every day"),
            ("0 0 1-31 * MON|0 0 1 * 0-6|0 0 1 * MON-SUN", "runs every day"),
            ("0 0 1-7 * MON|0 0 8-14 * 2", "MON#1"),
            ("*/15 9-17 * * 1-5|*/60 */24 * */3 *|0/15 * * * *|0-59/7 * 1-31/2 * *", ""),
            ("0 0 1 * MON|0 0 */1 * MON|0 0 1 * */1|0 0 ? * 5L|0 0 1-7 * +MON|@monthly", ""),
        ] {
            for text in patterns.split('|') {
                let pattern = Pattern::split(text).unwrap();
                pattern.compile().unwrap();
                let found = pattern.surprise().unwrap_or_default();
                let is_right = found.contains(expected) && found.is_empty() == expected.is_empty();
                assert!(is_right, "{text}: {found}");
            }
        }
    }
}
