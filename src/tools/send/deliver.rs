//! Retries lines until each has an outcome, with the retry policy of the clients
//! (`docs/reference/clients`).
//!
//! Each entity has at most one line in flight. The server preserves the order within a request, but
//! under load it may fail one line and accept the next, which would reorder them.

use super::ids::next_try;
use super::lines::{Line, Target};
use super::link::{Attempt, Link};
use super::pace::Pace;
use indicatif::ProgressBar;
use quokka_platform::backoff::Backoff;
use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

/// The limits on one request. The last line may exceed the byte limit, which is chosen to stay
/// below the 1 MiB that proxies accept by default.
pub(super) const REQUEST_LINES: usize = 4000;
pub(super) const REQUEST_BYTES: usize = 768 * 1024;
const FIRST_WAIT: Duration = Duration::from_millis(50);
const WAIT_MAX: Duration = Duration::from_secs(2);
const REUSED: &str = "its command id was used for another request";
const REUSED_ADVICE: &str = "if that was this line, mended, it has happened; if this is another \
    command, give it another id, also in quokka_id";

#[derive(Debug, Clone)]
pub(super) enum Outcome {
    /// No attempt can have had an effect.
    NotSent,
    /// An attempt may have had an effect. Only a recorded result resolves this: any other error
    /// applies to a later attempt, while the first may still be in flight.
    Unknown,
    New,
    There,
    /// `id` is the command id with which the line can be sent again.
    Refused {
        reason: String,
        id: Option<String>,
    },
}

pub(super) struct Courier {
    pub(crate) link: Link,
    pub(crate) pace: Pace,
    /// How long to keep retrying while no line gets an outcome.
    pub(crate) deadline: Duration,
    pub(crate) bar: ProgressBar,
}

impl Courier {
    /// Returns the outcome of each line, and an error if sending cannot continue.
    pub(super) async fn deliver(&mut self, lines: &[Line]) -> (Vec<Outcome>, Result<(), String>) {
        let mut outcomes = vec![Outcome::NotSent; lines.len()];
        for round in rounds(lines) {
            if let Err(reason) = self.settle(lines, round.into(), &mut outcomes).await {
                return (outcomes, Err(reason));
            }
        }
        (outcomes, Ok(()))
    }

    /// Sends the lines of one round. Retries go last, so that a line that keeps failing does not
    /// block the others.
    async fn settle(
        &mut self,
        lines: &[Line],
        mut open: VecDeque<usize>,
        outcomes: &mut [Outcome],
    ) -> Result<(), String> {
        let mut backoff = Backoff::between(FIRST_WAIT, WAIT_MAX);
        let (mut since, mut stop) = (Instant::now(), None);
        loop {
            let sent = self.next_request(lines, &mut open);
            let texts: Vec<&str> = sent.iter().map(|at| lines[*at].text.as_str()).collect();
            let began = Instant::now();
            let attempts = match lines[sent[0]].to {
                Target::Bundle => vec![self.link.bundle(texts[0]).await],
                Target::Entity(_) | Target::New => self.link.commands(&texts).await,
            };
            let is_retried =
                |it: &&Attempt| matches!(it, Attempt::Busy { .. } | Attempt::Unknown(_));
            let failed = attempts.iter().filter(is_retried).count();
            self.pace.record(sent.len(), failed, began.elapsed());
            let (mut retry_after, mut last) = (Duration::ZERO, String::new());
            for (at, attempt) in sent.into_iter().zip(attempts) {
                let is_in_doubt = matches!(outcomes[at], Outcome::Unknown);
                let describe = || format!("line {}: {}", lines[at].number, attempt.reason());
                match &attempt {
                    Attempt::Busy { wait, .. } => {
                        (retry_after, last) = (retry_after.max(*wait), describe());
                        open.push_back(at);
                    }
                    Attempt::Unknown(_) => {
                        (outcomes[at], last) = (Outcome::Unknown, describe());
                        open.push_back(at);
                    }
                    Attempt::Barred(_) => stop = stop.or(Some(describe())),
                    Attempt::Refused { .. } if is_in_doubt => {
                        stop = stop.or(Some(format!(
                            "{}, after an attempt with an unknown outcome",
                            describe()
                        )));
                    }
                    Attempt::Refused { .. } | Attempt::Recorded { .. } => {
                        outcomes[at] = self.judge(&lines[at], attempt).await;
                        since = Instant::now();
                        backoff.reset();
                        self.bar.inc(1);
                    }
                }
            }
            if stop.is_some() {
                open.retain(|at| matches!(outcomes[*at], Outcome::Unknown));
            }
            if open.is_empty() {
                self.bar.set_message("");
                return stop.map_or(Ok(()), Err);
            } else if failed == 0 {
                self.bar.set_message("");
                continue;
            }
            let wait = backoff.next_delay().max(retry_after);
            if since.elapsed().saturating_add(wait) > self.deadline {
                return Err(last);
            }
            self.bar.set_message(format!("retrying: {last}"));
            tokio::time::sleep(wait).await;
        }
    }

    /// Takes the indexes of the lines that fit in one request.
    fn next_request(&self, lines: &[Line], open: &mut VecDeque<usize>) -> Vec<usize> {
        let mut request = Vec::new();
        let mut bytes = 0;
        while request.len() < self.pace.lines_max().min(REQUEST_LINES)
            && bytes < REQUEST_BYTES
            && let Some(at) = open.pop_front()
        {
            bytes += lines[at].text.len();
            request.push(at);
        }
        request
    }

    /// Converts the server's final response to the outcome of a line.
    async fn judge(&mut self, line: &Line, attempt: Attempt) -> Outcome {
        let refused =
            |reason: &str| Outcome::Refused { reason: reason.into(), id: line.id.clone() };
        let reused = || refused(&format!("{REUSED}: {REUSED_ADVICE}"));
        match (&attempt, &line.id) {
            (Attempt::Recorded { is_mismatch: true, rejection: None, .. }, _)
                if !line.is_id_made =>
            {
                reused()
            }
            (Attempt::Recorded { is_replayed: true, rejection: None, .. }, _) => Outcome::There,
            (Attempt::Recorded { rejection: None, .. }, _) => Outcome::New,
            (Attempt::Recorded { is_replayed: false, rejection: Some(reason), .. }, Some(id)) => {
                Outcome::Refused { reason: reason.clone(), id: Some(next_try(id)) }
            }
            (Attempt::Recorded { is_mismatch, rejection: Some(reason), .. }, Some(id)) => {
                let is_other = *is_mismatch && !line.is_id_made;
                match self.follow(line, next_try(id), reason).await {
                    Outcome::There if is_other => reused(),
                    Outcome::Refused { reason, id } if is_other => {
                        Outcome::Refused { reason: format!("{REUSED}, {reason}"), id }
                    }
                    outcome => outcome,
                }
            }
            // The response to a corrected line, if it does not show the recorded result.
            (Attempt::Refused { code, reason }, Some(id))
                if code == "command-id-reused" && line.is_id_made =>
            {
                self.follow(line, id.clone(), reason).await
            }
            _ => refused(attempt.reason()),
        }
    }

    /// Checks whether a line was accepted under this id or that of a later attempt. If a lookup
    /// fails, the line stays refused, with an id that prevents it from taking effect twice.
    async fn follow(&mut self, line: &Line, mut id: String, reason: &str) -> Outcome {
        let mut reason = reason.to_owned();
        while let Target::Entity(entity) = &line.to
            && let Attempt::Recorded { rejection, .. } = self.link.look_up(entity, &id).await
        {
            let Some(newer) = rejection else { return Outcome::There };
            (reason, id) = (newer, next_try(&id));
        }
        Outcome::Refused { reason, id: Some(id) }
    }
}

/// Groups the indexes of lines that may run in any order. A bundle is sent alone, after all lines
/// that precede it.
fn rounds(lines: &[Line]) -> Vec<Vec<usize>> {
    let mut rounds: Vec<Vec<usize>> = Vec::new();
    let (mut first, mut next_of) = (0, HashMap::new());
    for (at, line) in lines.iter().enumerate() {
        let round = match &line.to {
            Target::New => first,
            Target::Entity(entity) => {
                let next = next_of.entry(entity).or_insert(0);
                *next = first.max(*next) + 1;
                *next - 1
            }
            Target::Bundle => {
                first = rounds.len() + 1;
                rounds.len()
            }
        };
        rounds.resize(rounds.len().max(round + 1), Vec::new());
        rounds[round].push(at);
    }
    for round in &mut rounds {
        round.sort_by_key(|at| lines[*at].rank);
    }
    rounds
}

#[cfg(test)]
mod tests {
    use super::super::file::Record;
    use super::*;

    #[test]
    fn lines_are_ordered_by_rank_but_never_pass_one_of_their_entity_or_a_bundle() {
        let line = |(entity, rank): (&str, u64)| Line {
            number: 0,
            record: Record::Object(String::new()),
            text: String::new(),
            to: if entity.is_empty() { Target::Bundle } else { Target::Entity(entity.into()) },
            id: None,
            is_id_made: false,
            rank,
        };
        let lines = [("a", 9), ("b", 5), ("a", 9), ("c", 5), ("b", 5), ("", 0), ("d", 1)].map(line);
        assert_eq!(rounds(&lines), [vec![1, 3, 0], vec![4, 2], vec![5], vec![6]]);
    }
}
