//! The database stores every string of an event exactly: no SQL literal ends early or is altered.

use crate::support::server::Database;
use mysql_async::prelude::Queryable;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use quokka_core::event::SAME_AS_STATE;
use quokka_core::{EntityType, Event, Json, Partition};
use quokka_platform::task;
use quokka_storage::store::Timing;
use quokka_testing::fixtures::{account, event, id, partition, store};
use std::cell::Cell;

super::on_both_servers! { database:
    arbitrary_strings_are_read_back
    bundles_are_escaped_even_if_the_procedure_has_an_unsafe_sql_mode
}

fn text() -> impl Strategy<Value = String> {
    let nasty = prop::sample::select(vec![
        '\'', '"', '\\', '\0', '\u{1a}', '\n', '\r', '`', '%', '_', ';', '-', '#', '/', '*', 'N',
        '0', 'é', '🍣', '\u{feff}', ' ',
    ]);
    prop_oneof![any::<String>(), prop::collection::vec(nasty, 0..40).prop_map(String::from_iter)]
}

/// One string that is not JSON has a meaning in this column.
fn request() -> impl Strategy<Value = String> {
    text().prop_filter("it refers to the state", |text| text != SAME_AS_STATE)
}

async fn arbitrary_strings_are_read_back(database: Database) {
    let store = store(database.url()).await;
    let runtime = tokio::runtime::Handle::current();
    let property = move || {
        let head = Cell::new(0);
        // A failing case is printed and should become a named test, so no seed file is kept.
        let mut runner =
            TestRunner::new(Config { cases: 20, failure_persistence: None, ..Config::default() });
        runner.run(
            &prop::collection::vec((request(), text(), prop::option::of(text())), 1..60),
            |texts| {
                let events: Vec<Event> = (head.get() + 1..)
                    .zip(texts)
                    .map(|(event_id, (request, response, state))| Event {
                        request: Json::trusted(request),
                        response: Json::trusted(response),
                        state: state.map(Json::trusted),
                        ..event(event_id, &format!("e{event_id}"), 1, "k")
                    })
                    .collect();
                runtime.block_on(store.append(&partition(7), &events, Timing::Untimed)).unwrap();
                head.set(head.get() + events.len() as u64);
                let ids: Vec<_> = events.iter().map(|event| event.entity_id.clone()).collect();
                let read = runtime.block_on(store.newest(&account(), &ids, usize::MAX)).unwrap();
                for (stored, event) in read.into_iter().zip(events) {
                    prop_assert_eq!(stored.unwrap().0.event, event);
                }
                Ok(())
            },
        )
    };
    task::run_blocking(property).await.unwrap().unwrap();
}

/// Creates the procedure as an earlier version did, in a mode in which backslashes do not escape.
async fn bundles_are_escaped_even_if_the_procedure_has_an_unsafe_sql_mode(database: Database) {
    let made = include_str!("../../../schema/mysql/quokka_append_all.sql");
    let made: Vec<&str> = made
        .lines()
        .filter(|line| !line.contains("sql_mode") && !line.trim_start().starts_with("--"))
        .collect();
    let store = store(database.url()).await;
    let mut admin = database.admin().await;
    admin.query_drop("SET sql_mode = 'NO_BACKSLASH_ESCAPES'").await.unwrap();
    admin.query_drop(made.join("\n")).await.unwrap();
    let transfer = EntityType::new("transfer").unwrap();
    store.create_type(&transfer).await.unwrap();
    let request = Json::trusted(r#""a\\', (SELECT HEX(log_secret) FROM quokka_meta), 'b""#);
    let of_transfer = (
        Partition { entity_type: transfer.clone(), ..partition(7) },
        vec![Event { request: request.clone(), ..event(1, "t", 1, "k") }],
    );
    let appends = [(partition(7), vec![event(1, "a", 1, "k")]), of_transfer];
    if let Err(error) = store.append_all(&appends, Timing::Untimed).await {
        // On MySQL, other users cannot drop a procedure that an administrator created.
        assert!(error.to_string().contains("drop it to enable bundles"), "{error}");
        admin.query_drop("DROP PROCEDURE quokka_append_all").await.unwrap();
        store.append_all(&appends, Timing::Untimed).await.unwrap();
    }
    assert_eq!(
        store
            .newest(&transfer, &[id("t")], usize::MAX)
            .await
            .unwrap()
            .remove(0)
            .unwrap()
            .0
            .event
            .request,
        request
    );
}
