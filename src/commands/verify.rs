//! `quokka verify` on a terminal.

use super::{load, print, start_log};
use anyhow::{Context, ensure};
use quokka::cli::{Settings, VerifyArgs};
use quokka_maintenance::verify::{
    self, DerivedOptions, DerivedReport, Options, Plan, Report, Saved,
};
use std::io::IsTerminal;
use std::path::Path;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const PROGRESS_EVERY: Duration = Duration::from_millis(200);

pub async fn run(args: &VerifyArgs, checks_views: bool) -> anyhow::Result<()> {
    let (config, storage) = (args.config.clone(), args.storage.clone());
    let config = load(&Settings { config, storage, ..Settings::default() })?;
    start_log(&config)?;
    let earlier = |path: &Path| Saved::read(path).with_context(|| path.display().to_string());
    let checks = quokka_server::server::derived_options(&config, checks_views)?;
    let options = Options {
        store: quokka_server::server::store_options(&config)?,
        archive: config.archive.url,
        saves: args.save.is_some(),
        plans: args.mend,
        against: args.against.as_deref().map(earlier).transpose()?,
        sample: args.sample,
        progress: Default::default(),
    };
    let (mut report, mut derived) = read(&options, &checks).await?;
    if !report.plans.is_empty() {
        confirm(&report.plans, args)?;
        verify::mend(&options, &report.plans).await?;
        print("written; reading the log again")?;
        (report, derived) = read(&options, &checks).await?;
    }
    if args.mend && derived.repairs() > 0 {
        confirm_repairs(derived.repairs(), args)?;
        verify::mend_derived(&options, &checks, &derived).await?;
        print("repaired; reading the log again")?;
        (report, derived) = read(&options, &checks).await?;
    }
    if let Some(path) = args.against.as_deref().map(Path::display) {
        // Nothing is saved then: it could take the place of the proof.
        ensure!(
            report.differences.is_empty(),
            "the log of {path} is not the beginning of this one"
        );
        ensure!(
            report.faults.is_empty() || report.not_comparable.is_empty(),
            "the log is damaged, and not all of it can be compared with {path}"
        );
        let is_all = report.not_comparable.is_empty() && args.sample.is_none();
        let limit = if is_all { "" } else { ", as far as it was compared" };
        print(&format!("the log of {path} is the beginning of this one{limit}"))?;
    }
    if let Some(path) = &args.save {
        report.saved.write(path).with_context(|| format!("cannot write {}", path.display()))?;
        print(&format!("saved to {}", path.display()))?;
    }
    ensure!(report.faults.is_empty(), "the log is damaged; faults: {}", report.faults.len());
    ensure!(
        derived.faults.is_empty(),
        "derived data does not match the log; faults: {}",
        derived.faults.len()
    );
    print("no faults")
}

/// Reads the log, and prints what is found.
async fn read(
    options: &Options,
    checks: &DerivedOptions,
) -> anyhow::Result<(Report, DerivedReport)> {
    let style = indicatif::ProgressStyle::with_template("{elapsed} {pos} events, {per_sec}")?;
    let (bar, began) = (indicatif::ProgressBar::no_length().with_style(style), Instant::now());
    options.progress.store(0, Ordering::Relaxed);
    let mut reading = pin!(verify::verify_all(options, checks));
    let (report, derived) = loop {
        match tokio::time::timeout(PROGRESS_EVERY, &mut reading).await {
            Ok(report) => break report?,
            Err(_) => bar.set_position(options.progress.load(Ordering::Relaxed)),
        }
    };
    bar.finish_and_clear();
    for line in [&report.faults, &report.notes, &report.differences, &report.not_comparable]
        .into_iter()
        .chain([&derived.faults])
        .flatten()
    {
        print(line)?;
    }
    derived.notes.iter().try_for_each(|note| print(&format!("note: {note}")))?;
    let (Report { events, partitions, .. }, seconds) = (&report, began.elapsed().as_secs_f64());
    print(&format!("read {events} events of {partitions} partitions in {seconds:.1} s"))?;
    Ok((report, derived))
}

/// Shows what mending means; fails unless it is wanted.
fn confirm(plans: &[Plan], args: &VerifyArgs) -> anyhow::Result<()> {
    print("\nwhat cannot be recovered:")?;
    plans.iter().flat_map(|plan| &plan.losses).try_for_each(|loss| print(&format!("  {loss}")))?;
    let rows: usize = plans.iter().map(Plan::rows).sum();
    ensure!(rows > 0, "none of these holes can be closed; nothing was changed");
    print(&format!(
        "\nA lost command that is sent again is handled anew, though later states may hold what it \
         did.\nWhere a backup or an earlier primary has the rows, copy them from there instead.\n\
         Rows to write, for good: {rows}. Tables of an earlier schema are upgraded, views are \
         built anew,\nand followers of the feed have to begin anew."
    ))?;
    ask(args)
}

fn confirm_repairs(count: usize, args: &VerifyArgs) -> anyhow::Result<()> {
    print(&format!(
        "\nRepairs to quokka_unique and quokka_tasks: {count}. Missing rows are restored, and stray \
         rows are deleted.\nA restored task that is overdue runs at once, and a restored call may \
         reach its receiver again.\nCommands of each affected type wait briefly during the repair."
    ))?;
    ask(args)
}

fn ask(args: &VerifyArgs) -> anyhow::Result<()> {
    let mut answer = String::new();
    if !args.yes && std::io::stdin().is_terminal() {
        eprint!("Type yes to write them: ");
        std::io::stdin().read_line(&mut answer)?;
    }
    ensure!(args.yes || answer.trim() == "yes", "nothing was changed; add --yes to repair");
    Ok(())
}
