//! Keeps a job from running while its filter has a warning that nobody has allowed.
//!
//! A warning about some documents may vanish with others: a field is unknown only if none has it.
//! So a job that meets a warning sends no command, and reads on until the warning is gone or no
//! document is left. A filter without warnings costs nothing.

use super::operate::JobError;
use super::selection::Selection;
use quokka_core::CollectTree;
use quokka_core::tasks::JobWarning;
use quokka_platform::pacing::Background;
use quokka_storage::store::tasks::jobs::Progress;
use quokka_storage::store::{StoreError, scan};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// How many documents are read at once, and how many are tested between two checks of the time.
const PAGE: usize = 500;
const PART: usize = 50;
/// For how long one survey continues.
const TIME_MAX: Duration = Duration::from_secs(1);
/// How many ids an operator's request examines even if they cause no warning.
const FIRST_IDS: usize = 1000;
/// How many of those it examines however long that takes, as when a handler process must start.
const UNTIMED_IDS: usize = 100;

/// Who has started a job, or now starts it again.
#[derive(Clone, Copy)]
pub(super) enum Starter {
    Operator,
    /// `has_commands` says whether the next window covers any document.
    Handler {
        has_commands: bool,
    },
}

/// The result of a survey.
pub(super) enum Survey {
    /// The job may run.
    Passed,
    /// There are warnings, and documents that may clear them.
    Unfinished,
    /// It must not run. `codes` is the value of `--allow` that would let it.
    Refused { reason: String, codes: String },
}

impl Selection<'_> {
    /// Checks the filter for an operator who starts, retries or resumes a job. What this leaves
    /// open, the job checks itself.
    pub(super) async fn check(&self, progress: &mut Progress) -> Result<(), JobError> {
        if self.options.filter.is_none() {
            return Ok(());
        }
        match self.survey(progress, Starter::Operator, FIRST_IDS).await? {
            Survey::Passed | Survey::Unfinished => Ok(()),
            Survey::Refused { reason, codes } => Err(JobError::Invalid(format!(
                "{reason}; if that is intended, pass --allow {codes}, or allow={codes}"
            ))),
        }
    }

    /// Reads further documents while there are warnings, and at least `ids_min` if time permits.
    pub(super) async fn survey(
        &self,
        progress: &mut Progress,
        starter: Starter,
        ids_min: usize,
    ) -> Result<Survey, StoreError> {
        let until = Instant::now() + TIME_MAX;
        let untimed = ids_min.min(UNTIMED_IDS);
        let is_late_after = move |examined: usize| examined >= untimed && Instant::now() >= until;
        let mut examined = 0;
        let mut is_at_end = false;
        loop {
            progress.warnings = self.warnings(&mut progress.observed);
            let is_late = is_late_after(examined);
            match self.judge(progress, starter, is_at_end) {
                Survey::Passed if examined < ids_min && !is_at_end && !is_late => {}
                Survey::Unfinished if !is_late => {}
                result => return Ok(result),
            }
            let throttle = self.tasks.partitions().log().throttle(Background::Job);
            let last = scan::last_id(self.tasks.store(), &self.options.entity_type).await?;
            let mut page = self.page(progress.surveyed.as_ref(), &last, PAGE).await?;
            is_at_end = page.is_empty();
            for part in page.chunks_mut(PART) {
                self.decide(part).await?;
                progress.surveyed = part.last().map(|(id, _)| id.clone());
                examined += part.len();
                if is_late_after(examined) {
                    break;
                }
            }
            if examined > FIRST_IDS {
                throttle.pause().await;
            }
        }
    }

    fn judge(&self, progress: &Progress, starter: Starter, is_at_end: bool) -> Survey {
        let is_refused = |warning: &&JobWarning| {
            let is_harmless = match starter {
                Starter::Operator => false,
                Starter::Handler { has_commands } => self.is_harmless(warning, has_commands),
            };
            !is_harmless && self.options.refuses(warning, &progress.allowed)
        };
        let refused = Vec::from_iter(progress.warnings.iter().filter(is_refused));
        match refused.first().filter(|_| is_at_end) {
            Some(JobWarning { code, message, .. }) => {
                let codes: BTreeSet<&str> =
                    progress.warnings.iter().map(|it| it.code.as_str()).collect_tree();
                let reason = format!("{}: {code}: {message}", JobWarning::REFUSAL);
                Survey::Refused { reason, codes: Vec::from_iter(codes).join(",") }
            }
            None if refused.is_empty() => Survey::Passed,
            None => Survey::Unfinished,
        }
    }
}
