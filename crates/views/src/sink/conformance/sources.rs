//! The source index.

use super::{Make, applied, definition, deleted, read, set, text};
use crate::rows::merge::Sourced;
use crate::sink::{Contribution, Offset, SourceIndex};
use quokka_core::{EntityType, Partition, ShardId};
use std::collections::{BTreeSet, HashMap};

fn by(id: &str, change: Sourced) -> Sourced {
    Sourced { source: format!("a/{id}"), ..change }
}

async fn scan_all(index: &dyn SourceIndex) -> BTreeSet<Contribution> {
    let mut page = index.scan(None).await.unwrap();
    let mut all = BTreeSet::from_iter(page.entries);
    while let Some(cursor) = page.next {
        page = index.scan(Some(&cursor)).await.unwrap();
        all.extend(page.entries);
    }
    all
}

/// The index has every row of an entity, including shared and deleted ones, however many there are.
/// It is optional.
pub async fn the_source_index_finds_the_rows_of_an_entity(make: Make) {
    let sink = make(definition()).await;
    let Some(index) = sink.source_index() else { return };
    let partition = Partition { entity_type: EntityType::trusted("a"), shard: ShardId(3) };
    let keys_of = async |id: &str, event_id| {
        Vec::from_iter(index.keys_of(&format!("a/{id}"), (&partition, event_id)).await.unwrap())
    };
    let odd = "shared '\"\\ \u{1f363} ";
    let mut changes =
        Vec::from_iter((0..1100).map(|key| by("many", set(&key.to_string(), 1, &[]))));
    changes.extend(["ann", "Ann"].map(|id| by(id, set(odd, 1, &[("name", text(id))]))));
    changes.extend([set("ann", 1, &[]), by("ann", deleted("gone", 1))]);
    applied(&*sink, &changes).await;
    applied(&*sink, &[by("bob", set(odd, 2, &[]))]).await;

    assert_eq!(index.indexed_offsets().await.unwrap(), HashMap::new());
    let offset = Offset { event_id: 7, fingerprint: "f".into() };
    index.save_indexed_offsets(&[(partition.clone(), offset)]).await.unwrap();
    assert_eq!(index.indexed_offsets().await.unwrap(), HashMap::from([(partition.clone(), 7)]));
    assert_eq!(sink.offsets().await.unwrap(), HashMap::new());

    // The index is complete up to event 7. For event 8, the origins are searched too.
    for event_id in [7, 8] {
        assert_eq!(keys_of("ann", event_id).await, ["ann", "gone", odd]);
        assert_eq!(keys_of("bob", event_id).await, ["bob", odd]);
        assert_eq!(keys_of("many", event_id).await.len(), 1101);
    }
    let scanned = Vec::from_iter(scan_all(index).await);
    assert_eq!(scanned.len(), 1100 + 4);
    let before = read(&*sink, odd).await;
    index.write_indexed(&[], &scanned).await.unwrap();
    assert_eq!(read(&*sink, odd).await, before);

    assert!(sink.forget(&read(&*sink, "gone").await.unwrap()).await.unwrap());
    index.remove_entries("a/ann", &["gone"]).await.unwrap();
    assert_eq!(keys_of("ann", 7).await, ["ann", odd]);
    sink.remove().await.unwrap();
    sink.prepare().await.unwrap();
    assert_eq!(index.indexed_offsets().await.unwrap(), HashMap::new());
    assert_eq!(keys_of("ann", 0).await, ["ann"]);
}
