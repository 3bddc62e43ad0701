//! Notices saved files. Their texts are compared, which works on every file system.

use crate::config::Config;
use crate::handler::js::Sources;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const LOOK_EVERY: Duration = Duration::from_millis(50);
/// How long an editor is given to finish a file.
const SETTLED_AFTER: Duration = Duration::from_millis(10);
/// Large folders are looked at less often: for this part of the time at most.
const BUSY_ONE_IN: u32 = 20;

/// The modules of a configuration and some other files, as they were last seen.
pub struct Watch {
    folders: Vec<PathBuf>,
    others: Vec<PathBuf>,
    seen: BTreeMap<PathBuf, Vec<u8>>,
}

impl Watch {
    pub fn new(config: &Config, others: Vec<PathBuf>) -> Watch {
        let folders = config.entities.path.iter().chain(&config.views.path).cloned().collect();
        let watch = Watch { folders, others, seen: BTreeMap::new() };
        Watch { seen: watch.read(), ..watch }
    }

    fn read(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut texts = BTreeMap::new();
        for folder in &self.folders {
            let files = match Sources::read(folder) {
                Ok(sources) => sources.files,
                Err(problems) => problems.into_iter().map(|one| (one.file, one.message)).collect(),
            };
            texts.extend(files.into_iter().map(|(file, text)| (folder.join(file), text.into())));
        }
        for file in &self.others {
            texts.extend(std::fs::read(file).map(|text| (file.clone(), text)));
        }
        texts
    }

    pub fn has_changed(&self) -> bool {
        self.read() != self.seen
    }

    /// Waits until files have changed, and names them.
    pub async fn saved(&mut self) -> BTreeSet<PathBuf> {
        loop {
            let (began, now) = (Instant::now(), self.read());
            if now == self.seen {
                sleep(LOOK_EVERY.max(began.elapsed() * BUSY_ONE_IN)).await;
                continue;
            }
            sleep(SETTLED_AFTER).await;
            if self.read() == now {
                let before = std::mem::replace(&mut self.seen, now);
                let all = before.keys().chain(self.seen.keys());
                return all
                    .filter(|file| before.get(*file) != self.seen.get(*file))
                    .cloned()
                    .collect();
            }
        }
    }
}

/// The time of day, and which files were saved.
pub fn heading(saved: &BTreeSet<PathBuf>) -> String {
    match saved.first() {
        Some(file) if saved.len() == 1 => format!("{}  {} saved", time_of_day(), file.display()),
        _ => format!("{}  {} files saved", time_of_day(), saved.len()),
    }
}

pub fn time_of_day() -> String {
    jiff::Zoned::now().strftime("%H:%M:%S").to_string()
}
