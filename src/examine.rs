//! `quokka verify` on a terminal.

use super::{load, print, start_log};
use anyhow::{Context, ensure};
use quokka::cli::{Settings, VerifyArgs};
use quokka::verify::{self, Options, Plan, Report, Saved};
use std::io::IsTerminal;
use std::path::Path;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const PROGRESS_EVERY: Duration = Duration::from_millis(200);

pub async fn run(args: &VerifyArgs) -> anyhow::Result<()> {
    let (config, storage) = (args.config.clone(), args.storage.clone());
    let config = load(&Settings { config, storage, ..Settings::default() })?;
    start_log(&config)?;
    let earlier = |path: &Path| Saved::read(path).with_context(|| path.display().to_string());
    let options = Options {
        store: quokka::server::store_options(&config)?,
        archive: config.archive.url,
        saves: args.save.is_some(),
        plans: args.mend,
        against: args.against.as_deref().map(earlier).transpose()?,
        sample: args.sample,
        progress: Default::default(),
    };
    let mut report = read(&options).await?;
    if !report.plans.is_empty() {
        confirm(&report.plans, args)?;
        verify::mend(&options, &report.plans).await?;
        print("written; reading the log again")?;
        report = read(&options).await?;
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
    print("no faults")
}

/// Reads the log, and prints what is found.
async fn read(options: &Options) -> anyhow::Result<Report> {
    let style = indicatif::ProgressStyle::with_template("{elapsed} {pos} events, {per_sec}")?;
    let (bar, began) = (indicatif::ProgressBar::no_length().with_style(style), Instant::now());
    options.progress.store(0, Ordering::Relaxed);
    let mut reading = pin!(verify::verify(options));
    let report = loop {
        match tokio::time::timeout(PROGRESS_EVERY, &mut reading).await {
            Ok(report) => break report?,
            Err(_) => bar.set_position(options.progress.load(Ordering::Relaxed)),
        }
    };
    bar.finish_and_clear();
    for line in [&report.faults, &report.notes, &report.differences, &report.not_comparable]
        .into_iter()
        .flatten()
    {
        print(line)?;
    }
    let (Report { events, partitions, .. }, seconds) = (&report, began.elapsed().as_secs_f64());
    print(&format!("read {events} events of {partitions} partitions in {seconds:.1} s"))?;
    Ok(report)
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
    let mut answer = String::new();
    if !args.yes && std::io::stdin().is_terminal() {
        eprint!("Type yes to write them: ");
        std::io::stdin().read_line(&mut answer)?;
    }
    ensure!(args.yes || answer.trim() == "yes", "nothing was changed; --mend --yes writes them");
    Ok(())
}
