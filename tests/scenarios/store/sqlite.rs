//! The embedded store.

use quokka_core::{EntityType, Event, Head, Needs};
use quokka_storage::store::{
    AppendError, OpenError, Options, Sql, StoreError, Timing, long_reads, open,
};
use quokka_testing::fixtures::{event, options, partition, store};
use std::time::Duration;

/// A statement that keeps its read transaction open until it is interrupted.
const ENDLESS: &str = "WITH RECURSIVE n(i) AS \
    (SELECT COUNT(*) FROM account UNION ALL SELECT i + 1 FROM n) SELECT COUNT(*) FROM n";

/// A file in a directory that does not exist yet.
pub struct File {
    url: String,
    directory: tempfile::TempDir,
}

impl File {
    pub fn fresh() -> Option<File> {
        let dir = tempfile::tempdir().unwrap();
        Some(File {
            url: format!("sqlite:{}/data/deep/quokka.db", dir.path().display()),
            directory: dir,
        })
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    pub fn raw(&self) -> rusqlite::Connection {
        rusqlite::Connection::open(self.directory.path().join("data/deep/quokka.db")).unwrap()
    }
}

crate::conformance::store::store_conformance! { super::sqlite::File::fresh() }
crate::conformance::store::store_conformance! { sql: super::sqlite::File::fresh() }
crate::conformance::log::log_conformance! { super::sqlite::File::fresh() }

#[tokio::test]
async fn new_directories_are_accessible_only_to_their_owner() {
    use std::os::unix::fs::PermissionsExt;
    let file = File::fresh().unwrap();
    store(file.url()).await;
    for directory in ["data", "data/deep"] {
        let mode =
            std::fs::metadata(file.directory.path().join(directory)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "{directory}");
    }
}

#[tokio::test]
async fn a_newer_schema_fails_to_open() {
    let file = File::fresh().unwrap();
    drop(store(file.url()).await);
    file.raw().execute("UPDATE quokka_meta SET schema_version = 99", []).unwrap();
    assert!(matches!(
        open(&options(file.url())).await.map(|_| ()),
        Err(OpenError::Newer { stored: 99, known: 9 })
    ));
}

#[tokio::test]
async fn an_unrelated_table_with_the_same_name_is_an_error() {
    let file = File::fresh().unwrap();
    let store = open(&options(file.url())).await.unwrap();
    file.raw().execute("CREATE TABLE person (shard, event_id, entity_id, version, command_id, PRIMARY KEY (shard, event_id))", []).unwrap();
    let outcome = store.create_type(&EntityType::new("person").unwrap()).await;
    assert!(matches!(outcome, Err(StoreError::Corrupt(_))), "{outcome:?}");
}

/// A backup may replace the file while a server is running. Writes continue from the contents of
/// the new file.
#[tokio::test]
async fn a_replaced_file_is_detected() {
    let file = File::fresh().unwrap();
    let (path, copy) =
        (file.directory.path().join("data/deep/quokka.db"), file.directory.path().join("copy.db"));
    let store = store(file.url()).await;
    let events: Vec<Event> =
        (1..=3).map(|event_id| event(event_id, "a", event_id, &format!("k{event_id}"))).collect();
    store.append(&partition(7), &events[..1], Timing::Untimed).await.unwrap();
    file.raw().execute("VACUUM INTO ?1", [copy.to_str().unwrap()]).unwrap();
    store.append(&partition(7), &events[1..], Timing::Untimed).await.unwrap();
    assert_eq!((store.head(&partition(7)).await.unwrap(), store.connections_lost()), (3, 0));
    for end in ["db-wal", "db-shm"] {
        std::fs::remove_file(path.with_extension(end)).unwrap();
    }
    std::fs::rename(&copy, &path).unwrap();
    assert_eq!(store.head(&partition(7)).await.unwrap(), 1);
    assert!(store.connections_lost() > 0);
    let behind = |before: &Event| {
        let needs = Needs { event_before: Some(Head::from(before)), ..Needs::default() };
        [Event { needs, ..event(before.event_id + 1, "a", 2, "new") }]
    };
    assert!(matches!(
        store.append(&partition(7), &behind(&events[2]), Timing::Untimed).await,
        Err(AppendError::KeyTaken)
    ));
    store.append(&partition(7), &behind(&events[0]), Timing::Untimed).await.unwrap();
    assert_eq!(store.head(&partition(7)).await.unwrap(), 2);
}

/// Another process may hold the file's only write lock. Reads still work.
#[tokio::test]
async fn a_locked_file_means_not_committed() {
    let file = File::fresh().unwrap();
    drop(store(file.url()).await);
    let store = open(&Options { statement_timeout: Duration::from_secs(1), ..options(file.url()) })
        .await
        .unwrap();
    let other_client = file.raw();
    other_client.execute_batch("BEGIN IMMEDIATE").unwrap();
    let outcome = store.append(&partition(7), &[event(1, "a", 1, "k")], Timing::Untimed).await;
    assert!(matches!(outcome, Err(AppendError::Interrupted(_))), "{outcome:?}");
    assert!(matches!(store.ready().await, Err(StoreError::Unavailable(_))));
    assert_eq!(store.head(&partition(7)).await.unwrap(), 0);
    other_client.execute_batch("ROLLBACK").unwrap();
    store.append(&partition(7), &[event(1, "a", 1, "k")], Timing::Untimed).await.unwrap();
    store.ready().await.unwrap();
}

#[tokio::test]
async fn a_long_read_outlasts_the_statement_timeout_and_ends_with_its_caller() {
    let file = File::fresh().unwrap();
    drop(store(file.url()).await);
    let statement_timeout = Duration::from_secs(1);
    let store = open(&Options { statement_timeout, ..options(file.url()) }).await.unwrap();
    let read = long_reads::allow(store.select(Sql::plain(ENDLESS), 1));
    let outcome = tokio::time::timeout(2 * statement_timeout, read).await;
    assert!(outcome.is_err(), "{outcome:?}");
    super::until("the connection is free", async || store.connections().0 == 0).await;
}

/// An append writes nothing if a value does not fit its column or the table is missing.
#[tokio::test]
async fn an_append_that_cannot_be_written_fails() {
    let file = File::fresh().unwrap();
    let store = store(file.url()).await;
    let outcome = store
        .append(
            &partition(7),
            &[event(1, "b", 1, "k"), event(u64::MAX, "a", 1, "k")],
            Timing::Untimed,
        )
        .await;
    assert!(matches!(outcome, Err(AppendError::Refused(_))), "{outcome:?}");
    assert_eq!(store.head(&partition(7)).await.unwrap(), 0);
    file.raw().execute("DROP TABLE account", []).unwrap();
    let outcome = store.append(&partition(7), &[event(1, "a", 1, "k")], Timing::Untimed).await;
    assert!(matches!(outcome, Err(AppendError::Unavailable(_))), "{outcome:?}");
}

#[tokio::test]
async fn a_file_that_is_not_a_database_is_not_opened() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("notes.txt");
    std::fs::write(&path, "these are notes, not a database, ".repeat(100)).unwrap();
    assert!(open(&options(&format!("sqlite:{}", path.display()))).await.is_err());
    assert!(std::fs::read_to_string(&path).unwrap().starts_with("these are notes"));
}

#[tokio::test]
async fn commits_survive_the_store() {
    let file = File::fresh().unwrap();
    let first = store(file.url()).await;
    first.append(&partition(7), &[event(1, "a", 1, "k")], Timing::Untimed).await.unwrap();
    drop(first);
    assert_eq!(store(file.url()).await.head(&partition(7)).await.unwrap(), 1);
    let rows: i64 =
        file.raw().query_row("SELECT COUNT(*) FROM account", [], |row| row.get(0)).unwrap();
    assert_eq!(rows, 1);
}

#[tokio::test]
async fn emptying_the_journal_ends_a_snapshot_that_stays_open() {
    let file = File::fresh().unwrap();
    let writer = store(file.url()).await;
    let statement_timeout = Duration::from_secs(4);
    let reader = open(&Options { statement_timeout, ..options(file.url()) }).await.unwrap();
    let count = || vec![Sql::plain("SELECT COUNT(*) FROM account")];
    let (mut snapshot, _) = reader.begin_snapshot(count(), usize::MAX).await.unwrap();
    writer.append(&partition(7), &[event(1, "a", 1, "k")], Timing::Untimed).await.unwrap();
    reader.empty_journal().await.unwrap();
    assert!(snapshot.select(count(), usize::MAX).await.is_err());
    assert!(snapshot.can_start_over());
}

#[tokio::test]
async fn emptying_the_journal_makes_long_reads_start_over() {
    let file = File::fresh().unwrap();
    let writer = store(file.url()).await;
    let statement_timeout = Duration::from_secs(8);
    let reader = open(&Options { statement_timeout, ..options(file.url()) }).await.unwrap();
    let first = vec![Sql::plain("SELECT COUNT(*) FROM account")];
    let (mut snapshot, _) = reader.begin_snapshot(first, usize::MAX).await.unwrap();
    // The snapshot keeps this event in the journal, so that the other read needs the journal too.
    writer.append(&partition(7), &[event(1, "a", 1, "k")], Timing::Untimed).await.unwrap();
    let until_two_events = || {
        vec![Sql::plain(
            "WITH RECURSIVE n(i) AS (SELECT COUNT(*) FROM account UNION ALL SELECT i FROM n \
             WHERE i < 2) SELECT MAX(i) FROM n",
        )]
    };
    // The first attempts never end, unless they begin this late.
    let append = async {
        tokio::time::sleep(statement_timeout / 4).await;
        writer.append(&partition(7), &[event(2, "b", 1, "k")], Timing::Untimed).await.unwrap();
    };
    let (alone, first, later, (), emptied) = tokio::join!(
        long_reads::allow(reader.select_together(until_two_events(), 1)),
        long_reads::allow(reader.begin_snapshot(until_two_events(), 1)),
        long_reads::allow(snapshot.select(until_two_events(), 1)),
        append,
        reader.empty_journal(),
    );
    emptied.unwrap();
    let two = [[[Some("2".to_owned())]]];
    assert_eq!(alone.unwrap(), two);
    assert_eq!(first.unwrap().1, two);
    assert!(later.is_err() && snapshot.can_start_over());
}
