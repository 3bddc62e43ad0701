//! Whether the folder is the same as before, and the same for all nodes. One whose disk is not
//! mounted looks like an empty one, and what is archived into it, no other node can read.

use super::archiver::{Archiver, Probe, Stopped};
use bytes::Bytes;
use futures_util::future::join_all;
use quokka_core::Partition;
use quokka_storage::log::archive::folder::FolderError;

impl Archiver {
    /// Fails where an earlier file is not there: the last one of the partition, or any.
    pub(super) async fn find_earlier_files(
        &self,
        partition: Option<&Partition>,
    ) -> Result<(), Stopped> {
        let known = self.archive.known();
        let last = partition.and_then(|partition| known.files(partition).last());
        let Some(file) = last.or_else(|| known.all().next()) else { return Ok(()) };
        let missing = |error| {
            Stopped::Folder(format!(
                "an earlier file cannot be read ({error}); is archive.url the same place as before and on all nodes, and mounted?"
            ))
        };
        self.folder()?.read_end(&file.name, 1).await.map_err(missing).map(|_| ())
    }

    /// Fails where another node says that it does not see what this one writes. Nodes that are away,
    /// or of an earlier version, say nothing.
    pub(super) async fn check_shared(&self) -> Result<(), Stopped> {
        let others = self.policy.other_nodes().await;
        if others.is_empty() {
            return Ok(());
        }
        let (folder, probe) = (self.folder()?, Probe { number: rand::random() });
        folder.write(&probe.name(), Bytes::from_static(b"quokka")).await?;
        let answers = join_all(others.iter().map(|node| self.policy.sees(node, probe))).await;
        // A bucket may allow nobody to delete.
        let _ = folder.remove(&probe.name()).await;
        match others.iter().zip(answers).find(|(_, sees)| *sees == Some(false)) {
            None => Ok(()),
            Some((node, _)) => Err(Stopped::Folder(format!(
                "the node {} does not see the files of this one: archive.url has to name one place that all nodes share",
                node.id
            ))),
        }
    }

    /// Whether this node sees what another one has written; none where it cannot look now.
    pub async fn sees(&self, probe: Probe) -> Option<bool> {
        match self.folder().ok()?.read_end(&probe.name(), 1).await {
            Ok(_) => Some(true),
            Err(FolderError::Missing(_)) => Some(false),
            Err(FolderError::Unavailable(_)) => None,
        }
    }
}
