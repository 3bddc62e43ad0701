//! The form of an export: lines of JSON.
//!
//! 1. A [`Header`].
//! 2. The events, as in files of the archive. Those of a partition follow one another from its
//!    first one on; partitions may take turns. An export of entities has their versions instead.
//! 3. A [`TypeLine`] for each entity type, also for one without events.
//! 4. A [`Trailer`], by which half a file, or a changed one, is noticed.
//!
//! Members that a program does not know are passed over. Where that would lose something, the
//! header names a later format or schema.

use crate::core::{EntityType, Event, Head, Partition};
use crate::store::sources::Files;
use anyhow::ensure;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// The format that is written, and the latest that is read.
pub const FORMAT: u32 = 1;

/// The first line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The format of the file.
    pub quokka_export: u32,
    /// The format of the tables, which says what an event may hold.
    pub schema: u32,
    pub made_by: String,
    pub shards: u16,
    /// Names the log, for as long as it has lost no events.
    pub source: String,
    /// How many of its entities were erased when the export began.
    pub erased: u64,
    #[serde(flatten)]
    pub holds: Holds,
}

/// What was asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "holds", rename_all = "snake_case")]
pub enum Holds {
    /// With what makes the log itself: all tokens and random numbers derive from that.
    Everything {
        secret: String,
        restored: u64,
    },
    Types {
        types: Vec<EntityType>,
    },
    /// Each as `type/id`.
    Entities {
        entities: Vec<String>,
    },
}

/// An entity type.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TypeLine {
    #[serde(rename = "type")]
    pub entity_type: EntityType,
    /// None where its code never had `reshape` or `unique`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rules: Option<RulesInForce>,
}

/// What keeps a server from starting with code that is older than the documents.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RulesInForce {
    pub shape: u32,
    pub handler_version: String,
    pub files: Option<Files>,
}

/// The last line.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trailer {
    pub events: u64,
    /// Of all lines before this one.
    pub sha256: String,
}

/// What is known of the lines so far, by writer and reader alike.
#[derive(Clone, Default)]
pub struct Tally {
    hash: Sha256,
    pub events: u64,
    /// The last event of each partition.
    pub ends: BTreeMap<Partition, Head>,
}

impl Tally {
    pub fn hash(&mut self, lines: &[u8]) {
        self.hash.update(lines);
    }

    pub fn end_of(&self, partition: &Partition) -> u64 {
        Head::id_of(self.ends.get(partition))
    }

    /// Counts an event, which has to be the next one of its partition.
    pub fn count(&mut self, partition: &Partition, event: &Event) -> anyhow::Result<()> {
        let (next, found) = (self.end_of(partition) + 1, event.event_id);
        ensure!(found == next, "{partition} has event {found} in the place of {next}");
        self.ends.insert(partition.clone(), Head::from(event));
        self.events += 1;
        Ok(())
    }

    pub fn trailer(&self) -> Trailer {
        Trailer { events: self.events, sha256: HEXLOWER.encode(&self.hash.clone().finalize()) }
    }
}
