//! Finds pending tasks that new code cannot run, before they fall due.

use quokka_core::EntityType;
use quokka_core::tasks::{JOBS, JobOptions, OPERATORS};
use quokka_handler::job_filter::CompileFilter;
use quokka_handler::{HandlerSet, Targets};
use quokka_platform::task::BoxFuture;
use quokka_storage::store::tasks::{self, Row};
use quokka_storage::store::{Store, StoreError};
use std::collections::BTreeMap;

/// The maximum number of tasks checked, and of distinct problems reported.
const ROWS_MAX: usize = 100_000;
const WARNINGS_MAX: usize = 20;

enum Stop {
    TooMany,
    Failed(StoreError),
}

impl From<StoreError> for Stop {
    fn from(error: StoreError) -> Stop {
        Stop::Failed(error)
    }
}

/// Returns one warning for each reason why pending tasks cannot run under this code.
pub async fn check_pending(store: &dyn Store, handlers: &HandlerSet) -> Vec<String> {
    match unrunnable(store, handlers, None, None).await {
        Ok(Unrunnable { reasons, unchecked }) => reasons.into_iter().chain(unchecked).collect(),
        Err(error) => vec![format!("the pending tasks could not be checked: {error}")],
    }
}

/// The pending tasks that some code cannot run.
#[derive(Debug)]
pub struct Unrunnable {
    /// One sentence for each reason.
    pub reasons: Vec<String>,
    /// A sentence that says so if there are too many tasks to check them all.
    pub unchecked: Option<String>,
}

/// Finds the pending tasks that `handlers` cannot run, except those that `before` cannot run
/// either.
pub fn unrunnable<'a>(
    store: &'a dyn Store,
    handlers: &'a HandlerSet,
    before: Option<&'a HandlerSet>,
    compile: Option<CompileFilter>,
) -> BoxFuture<'a, Result<Unrunnable, StoreError>> {
    Box::pin(async move {
        let targets = |handlers| Targets::new(handlers).with_filters(compile);
        let shape = |all: &HandlerSet, name: &EntityType| Some(all.get(name)?.description().shape);
        let keeps_shape = |row: &Row| {
            let job = (row.address == JOBS).then(|| JobOptions::parse(&row.options).ok()).flatten();
            match job.map(|job| job.entity_type).zip(before) {
                Some((name, before)) if shape(before, &name) != shape(handlers, &name) => {
                    Err(format!(
                        "{name} gets another schema version: \
                         the job would wait for `quokka jobs resume`"
                    ))
                }
                _ => Ok(()),
            }
        };
        let (targets, before, mut checked) = (targets(handlers), before.map(targets), 0);
        // By reason, without its details: how many tasks, and the warning for the first.
        let mut found: BTreeMap<String, (u64, String)> = BTreeMap::new();
        let mut check = |row: Row| {
            checked += 1;
            if checked > ROWS_MAX {
                return Err(Stop::TooMany);
            }
            let owner = &row.task.entity.entity_type;
            let run =
                |targets: &Targets| row.wanted().and_then(|wanted| targets.check(owner, &wanted));
            if let Err(reason) = run(&targets).and_then(|()| keeps_shape(&row))
                && before.as_ref().is_none_or(|before| run(before).is_ok())
            {
                let kind = reason.split(": ").next().unwrap_or_default().to_owned();
                let first = match owner.as_str() {
                    OPERATORS => format!("{} (a job): {reason}", row.task.name),
                    _ => format!("{}: {reason}", row.task),
                };
                found.entry(kind).or_insert((0, first)).0 += 1;
            }
            Ok(())
        };
        let scanned = async {
            if tasks::exists(store).await? {
                let owners = tasks::owners(store).await?;
                let types = [vec![EntityType::trusted(OPERATORS)], store.tables().await?].concat();
                for entity_type in types.iter().filter(|name| owners.contains(*name)) {
                    tasks::each(store, entity_type, &mut check).await?;
                }
            }
            Ok(())
        };
        let unchecked = match scanned.await {
            Ok(()) => None,
            Err(Stop::TooMany) => {
                Some(format!("only the first {ROWS_MAX} pending tasks were checked"))
            }
            Err(Stop::Failed(error)) => return Err(error),
        };
        let warning = |(count, first): (u64, String)| match count {
            1 => format!("this code cannot run the pending task {first}"),
            _ => format!("this code cannot run {count} pending tasks, such as {first}"),
        };
        let more = found.len().saturating_sub(WARNINGS_MAX);
        let mut reasons: Vec<String> =
            found.into_values().take(WARNINGS_MAX).map(warning).collect();
        reasons.extend(
            (more > 0).then(|| format!("pending tasks cannot run for {more} more reasons")),
        );
        Ok(Unrunnable { reasons, unchecked })
    })
}
