//! The three unique keys resolve every conflict, and appends are atomic. Guards the invariants
//! keys-decide and dense-log.

use futures_util::future::join_all;
use quokka_core::{Event, Head, Needs};
use quokka_platform::task;
use quokka_storage::store::{AppendError, Timing};
use quokka_testing::fixtures::{
    account, append_at_head, command, event, id, newest, partition, store, versions,
};

fn name(outcome: &Result<Option<i64>, AppendError>) -> &'static str {
    match outcome {
        Ok(_) => "written",
        Err(AppendError::PositionTaken) => "position taken",
        Err(AppendError::KeyTaken) => "key taken",
        Err(AppendError::Outdated) => "outdated",
        Err(AppendError::Interrupted(_)) => "interrupted",
        Err(AppendError::Unavailable(_)) => "unavailable",
        Err(AppendError::TooLarge) => "too large",
        Err(AppendError::Refused(_)) => "refused",
        Err(AppendError::Unknown(_)) => "unknown",
    }
}

/// The first conflicting event determines the error. Within an event, the position takes precedence
/// over the version and the command id.
pub async fn taken_keys_are_told_apart(url: &str) {
    let store = store(url).await;
    let there = [event(1, "a", 1, "k1"), event(2, "a", 2, "k2"), event(3, "b", 1, "k1")];
    store.append(&partition(7), &there, Timing::Untimed).await.unwrap();
    let free = |event_id| event(event_id, "c", 1, "k1");
    for (what, events, expected) in [
        ("the same again", there.to_vec(), "position taken"),
        ("only the position", vec![event(3, "c", 1, "k1")], "position taken"),
        ("only the version", vec![event(4, "a", 2, "k9")], "key taken"),
        ("only the command", vec![event(4, "a", 3, "k1")], "key taken"),
        ("version and command", vec![event(4, "a", 2, "k2")], "key taken"),
        ("position and version", vec![event(3, "a", 2, "k9")], "position taken"),
        ("position and command", vec![event(3, "a", 9, "k2")], "position taken"),
        ("the version of the second event", vec![free(4), event(5, "b", 1, "k9")], "key taken"),
        (
            "the version of the first, the position of the second",
            vec![event(0, "a", 1, "k9"), free(1)],
            "key taken",
        ),
        (
            "the same version twice in one append",
            vec![free(4), event(5, "c", 1, "k2")],
            "key taken",
        ),
        (
            "the same command twice in one append",
            vec![free(4), event(5, "c", 2, "k1")],
            "key taken",
        ),
        ("another shard", vec![free(4)], "written"),
    ] {
        assert_eq!(
            name(&store.append(&partition(7), &events, Timing::Untimed).await),
            expected,
            "{what}"
        );
    }
    assert_eq!(
        name(&store.append(&partition(8), &[event(1, "a", 2, "k9")], Timing::Untimed).await),
        "key taken",
        "keys of entities hold across shards"
    );
}

/// A conflict on the last event undoes the whole append.
pub async fn appends_are_atomic(url: &str) {
    let store = store(url).await;
    store.append(&partition(7), &[event(1, "a", 1, "k1")], Timing::Untimed).await.unwrap();
    let mut events: Vec<Event> =
        (2..500).map(|event_id| event(event_id, &format!("e{event_id}"), 1, "k")).collect();
    events.push(event(500, "a", 2, "k1"));
    assert_eq!(name(&store.append(&partition(7), &events, Timing::Untimed).await), "key taken");
    assert_eq!(store.head(&partition(7)).await.unwrap(), 1);
    assert_eq!(store.list(&account(), None, 1000, 0).await.unwrap().0.entities.len(), 1);
    events.pop();
    store.append(&partition(7), &events, Timing::Untimed).await.unwrap();
    assert_eq!(store.head(&partition(7)).await.unwrap(), 499);
}

/// After a crash or failover, a database may lack rows that it has returned. An append that depends
/// on them fails atomically, both alone and together with other partitions.
pub async fn what_an_event_is_built_on_must_be_there(url: &str) {
    let store = store(url).await;
    let first = event(1, "a", 1, "k1");
    store.append(&partition(7), std::slice::from_ref(&first), Timing::Untimed).await.unwrap();
    let committed_at =
        store.newest(&account(), &[id("a")], 1).await.unwrap().remove(0).unwrap().0.committed_at;
    let head = Head::from(&first);
    let on = |version, event_before: Head, version_before| {
        let event_id = event_before.event_id + 1;
        let needs = Needs { event_before: Some(event_before), version_before, ..Needs::default() };
        [Event { needs, ..event(event_id, "a", version, "k2") }, event(event_id + 1, "b", 1, "k1")]
    };
    for (events, what) in [
        (on(2, Head { event_id: 2, ..head.clone() }, None), "the event before it is gone"),
        (
            on(2, Head { entity_id: id("A"), ..head.clone() }, None),
            "the event before it is of another entity",
        ),
        (on(2, Head { version: 2, ..head.clone() }, None), "it is another version"),
        (
            on(2, Head { handled_at: head.handled_at + 1, ..head.clone() }, None),
            "it is of another time",
        ),
        (
            on(2, Head { command_id: command("k"), ..head.clone() }, None),
            "it is of another command",
        ),
        (on(3, head.clone(), Some(committed_at)), "the version before it is gone"),
        (on(2, head.clone(), Some(committed_at + 1)), "another one was written in its place"),
    ] {
        assert_eq!(
            name(&store.append(&partition(7), &events, Timing::Untimed).await),
            "key taken",
            "{what}"
        );
        let together =
            [(partition(7), events.to_vec()), (partition(8), vec![event(1, "c", 1, "k1")])];
        assert_eq!(
            name(&store.append_all(&together, Timing::Untimed).await),
            "key taken",
            "{what}, with another partition"
        );
        assert_eq!(
            (store.head(&partition(7)).await.unwrap(), store.head(&partition(8)).await.unwrap()),
            (1, 0),
            "{what}"
        );
    }
    store.append(&partition(7), &on(2, head, Some(committed_at)), Timing::Untimed).await.unwrap();
    assert_eq!(store.head(&partition(7)).await.unwrap(), 3);
}

/// Writers on two stores race for one partition. Every batch commits once, and ids have no gaps.
pub async fn racing_writers_make_a_dense_log(url: &str) {
    const WRITERS: u64 = 6;
    const BATCHES: u64 = 12;
    let stores = [store(url).await, store(url).await];
    let writers = (0..WRITERS).map(|writer| {
        let store = stores[usize::try_from(writer).unwrap() % 2].clone();
        task::run(async move {
            for batch in 0..BATCHES {
                let entity = format!("w{writer}");
                let events = (1..=3)
                    .map(|row| event(0, &entity, batch * 3 + row, &format!("k{batch}-{row}")))
                    .collect();
                append_at_head(store.as_ref(), &partition(7), events).await;
            }
        })
    });
    for writer in join_all(writers).await {
        writer.unwrap();
    }
    let mut ids = Vec::new();
    for writer in 0..WRITERS {
        let history = versions(&*stores[0], &format!("w{writer}")).await;
        let versions: Vec<_> = history.iter().map(|event| event.version).collect();
        assert_eq!(versions, (1..=BATCHES * 3).collect::<Vec<_>>());
        let own: Vec<_> = history.iter().map(|event| event.event_id).collect();
        assert!(own.is_sorted(), "versions of an entity come in the order of their event ids");
        ids.extend(own);
    }
    ids.sort_unstable();
    assert_eq!(ids, (1..=WRITERS * BATCHES * 3).collect::<Vec<_>>());
}

/// Of many appends at one position, exactly one succeeds. The others, retried until they have a
/// definite outcome, find the position taken.
pub async fn one_of_two_equal_appends_wins(url: &str) {
    let stores = [store(url).await, store(url).await];
    for round in 1..=20 {
        let appends = (0..4_usize).map(|caller| {
            let store = stores[caller % 2].clone();
            let event = event(round, &format!("e{round}"), 1, &format!("k{caller}"));
            async move {
                loop {
                    match store
                        .append(&partition(7), std::slice::from_ref(&event), Timing::Untimed)
                        .await
                    {
                        Err(AppendError::Interrupted(_)) => {}
                        outcome => return name(&outcome),
                    }
                }
            }
        });
        let mut outcomes = join_all(appends).await;
        outcomes.sort_unstable();
        assert_eq!(outcomes, ["position taken", "position taken", "position taken", "written"]);
    }
}

/// The same command id on two entities of one partition makes two events.
pub async fn a_command_id_belongs_to_one_entity(url: &str) {
    let store = store(url).await;
    store
        .append(&partition(7), &[event(1, "a", 1, "k"), event(2, "b", 1, "k")], Timing::Untimed)
        .await
        .unwrap();
    let found = store
        .find(&account(), &[(id("a"), command("k")), (id("b"), command("k"))], usize::MAX)
        .await
        .unwrap();
    assert_eq!(
        found.into_iter().map(|stored| stored.unwrap().event.event_id).collect::<Vec<_>>(),
        [1, 2]
    );
}

/// Ids that differ only in case, length or the last character are distinct.
pub async fn ids_that_nearly_agree_are_different(url: &str) {
    let store = store(url).await;
    let long = |last: &str| "x".repeat(63) + last;
    let entities = [
        "abc".to_owned(),
        "ABC".into(),
        "abC".into(),
        "abc-".into(),
        "abc_".into(),
        long("y"),
        long("z"),
        "0".into(),
        "00".into(),
    ];
    let commands =
        ["k".to_owned(), "K".into(), "k.".into(), "x".repeat(255) + "y", "x".repeat(255) + "z"];
    let mut events = Vec::new();
    for entity in &entities {
        for (version, command) in (1..).zip(&commands) {
            events.push(event(events.len() as u64 + 1, entity, version, command));
        }
    }
    store.append(&partition(7), &events, Timing::Untimed).await.unwrap();
    for event in &events {
        let key = (event.entity_id.clone(), event.command_id.clone());
        assert_eq!(
            store
                .find(&account(), &[key], usize::MAX)
                .await
                .unwrap()
                .pop()
                .unwrap()
                .unwrap()
                .event
                .event_id,
            event.event_id
        );
        assert_eq!(
            versions(&*store, event.entity_id.as_str()).await[event.version as usize - 1],
            *event
        );
    }
    assert_eq!(newest(&*store, "Abc").await, None);
    let mut sorted: Vec<_> = entities.iter().map(|entity| id(entity)).collect();
    sorted.sort();
    let listed = store.list(&account(), None, 100, 0).await.unwrap().0.entities;
    assert_eq!(
        listed.into_iter().map(|(id, _)| id).collect::<Vec<_>>(),
        sorted,
        "listings are in byte order"
    );
}

/// Every entity in an append must still be as it was read.
pub async fn every_version_that_was_read_must_be_there(url: &str) {
    let store = store(url).await;
    let events = |version: u64| -> Vec<Event> {
        (1..=900)
            .map(|number| {
                event(
                    (version - 1) * 900 + number,
                    &format!("e{number}"),
                    version,
                    &version.to_string(),
                )
            })
            .collect()
    };
    store.append(&partition(0), &events(1), Timing::Untimed).await.unwrap();
    let mut next = events(2);
    for (event, stored) in
        next.iter_mut().zip(store.read(&partition(0), 0, 900, usize::MAX).await.unwrap())
    {
        event.needs.version_before = Some(stored.committed_at);
    }
    for wrong in [0, 450, 899] {
        let mut stale = next.clone();
        stale[wrong].needs.version_before = Some(1);
        assert!(
            matches!(
                store.append(&partition(0), &stale, Timing::Untimed).await,
                Err(AppendError::KeyTaken)
            ),
            "{wrong}"
        );
    }
    store.append(&partition(0), &next, Timing::Untimed).await.unwrap();
}
