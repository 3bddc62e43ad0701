//! The table `quokka_unique_builds`: the progress of each type's unique index while it is built.
//!
//! An index must have one writer. A process that takes over a build therefore becomes the owner of
//! its row, and every write of the build checks the owner in the same transaction. An owner ends
//! its build before it activates or removes the index, so nobody can take over such an index.

use super::table::{self, IfExists, number, text};
use super::{Reader, Sql, SqlStore, StoreError, unique};
use quokka_core::EntityType;
use quokka_core::unique::{Claims, UniqueIndex};
use quokka_platform::clock::now_micros;
use sea_query::Value;

const TABLE: &str = "quokka_unique_builds";
const ON_SERVERS: &str = include_str!("../../assets/schema/mysql/quokka_unique_builds.sql");
const ON_SQLITE: &str = include_str!("../../assets/schema/sqlite/quokka_unique_builds.sql");

/// The row of a type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Build {
    /// The index that is built.
    pub index: UniqueIndex,
    /// A random number of the process that may write the index, or 0 if the build has ended.
    pub owner: u64,
    /// How many documents are indexed.
    pub documents: u64,
    /// The time of the last write, in microseconds since 1970 by the clock of the owner.
    pub saved_at: i64,
    /// Where to resume. Its format is up to the builder.
    pub checkpoint: String,
}

/// The row of a type, which is created if it is missing.
pub async fn of(store: &dyn SqlStore, entity_type: &EntityType) -> Result<Build, StoreError> {
    table::create(store, TABLE, ON_SERVERS, &[ON_SQLITE]).await?;
    let others = ["owner", "generation", "documents", "saved_at", "checkpoint"];
    let row =
        vec![text(entity_type.as_str()), number(0), number(0), number(0), number(0), text("")];
    table::insert(store, TABLE, &["entity_type"], &others, vec![row], IfExists::Keep).await?;
    let select = select_where(&format!("entity_type = '{entity_type}'"));
    let found = table::select(store, select, read).await?.pop();
    found.ok_or_else(|| StoreError::Unavailable(format!("{TABLE} has lost a row")))
}

/// The builds that have not ended, whether or not they are still running.
pub async fn unfinished(store: &dyn SqlStore) -> Result<Vec<Build>, StoreError> {
    table::select_if_exists(store, TABLE, select_where("owner <> 0"), read).await
}

fn select_where(condition: &str) -> Sql {
    Sql::plain(format!(
        "SELECT entity_type, generation, owner, documents, saved_at, checkpoint FROM {TABLE} \
         WHERE {condition} ORDER BY entity_type"
    ))
}

fn read(mut cells: Reader) -> Result<Build, StoreError> {
    let entity_type = EntityType::trusted(&cells.text("entity_type")?);
    Ok(Build {
        index: UniqueIndex { entity_type, generation: cells.number("generation")? },
        owner: cells.number("owner")?,
        documents: cells.number("documents")?,
        saved_at: cells.number("saved_at")?,
        checkpoint: cells.text("checkpoint")?,
    })
}

impl Build {
    /// Stores this build, which must have a new owner, if the row is still `expected`. Returns
    /// whether it was.
    pub async fn replace(
        &self,
        store: &dyn SqlStore,
        expected: &Build,
    ) -> Result<bool, StoreError> {
        let Build { owner, documents, saved_at, .. } = expected;
        let is_expected =
            format!(" AND owner = {owner} AND documents = {documents} AND saved_at = {saved_at}");
        Ok(store.execute(vec![self.update(&self.owner.to_string(), &is_expected)]).await? > 0)
    }

    /// Changes the index and stores this progress atomically. Fails if the build has another owner.
    pub async fn change(&self, store: &dyn SqlStore, claims: &Claims) -> Result<(), StoreError> {
        // NULL fails the transaction.
        let check = self.update(&format!("CASE owner WHEN {} THEN owner END", self.owner), "");
        let changes = unique::statements(store.dialect(), &[claims]).into_iter().map(Sql::plain);
        store.execute_atomically([check].into_iter().chain(changes).collect(), 0..0).await.map(drop)
    }

    /// Ends the build. Returns false if another process has taken it over.
    pub async fn end(&self, store: &dyn SqlStore) -> Result<bool, StoreError> {
        let ended = Build { checkpoint: String::new(), ..self.clone() };
        Ok(store.execute(vec![ended.update("0", &format!(" AND owner = {}", self.owner))]).await?
            > 0)
    }

    fn update(&self, owner: &str, condition: &str) -> Sql {
        let Build { index: UniqueIndex { entity_type, generation }, documents, .. } = self;
        let text = format!(
            "UPDATE {TABLE} SET owner = {owner}, generation = {generation}, \
             documents = {documents}, saved_at = {}, checkpoint = ? \
             WHERE entity_type = '{entity_type}'{condition}",
            now_micros()
        );
        Sql { text, values: vec![Value::from(self.checkpoint.as_str())] }
    }
}
