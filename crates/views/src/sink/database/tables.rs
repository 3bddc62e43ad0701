//! The tables of a generation.

use super::{DELETED, Database, ORIGIN, REVISION, ROW, WORDS};
use crate::collection::documents;
use crate::definition::KEY;
use crate::definition::value::Kind;
use crate::rows::change::{INDEXED_MAX, KEY_MAX};
use crate::sink::query::Field;
use quokka_core::ids::ENTITY_ID_LIMIT;
use quokka_storage::store::table::{self, name};
use quokka_storage::store::{Dialect, Sql, StoreError};
use sea_query::{ColumnDef, DynIden, Table, TableCreateStatement};

/// The type of a decimal column in MySQL. It leaves seven digits of the largest type for sums.
pub(super) const DECIMAL_TYPE: &str = "DECIMAL(58,18)";

/// The column type for strings of at most `length` characters, or of any length.
pub(super) fn text_type(dialect: Dialect, length: Option<usize>) -> DynIden {
    match dialect.text_collation() {
        None => name("TEXT"),
        Some(collation) => {
            let kind = length.map_or("LONGTEXT".to_owned(), |length| format!("VARCHAR({length})"));
            name(&format!("{kind} CHARACTER SET utf8mb4 COLLATE {collation}"))
        }
    }
}

impl Database {
    /// Creates the tables and indexes that are missing, except those of totals.
    pub(super) async fn create_tables(&self) -> Result<(), StoreError> {
        let (main, mut statements) = self.create();
        // Even if the table exists, MySQL waits for the transactions that have read its SQL view.
        let may_wait = self.store.dialect() == Dialect::MySql;
        if !may_wait || !table::exists(&*self.store, &self.table).await? {
            statements.insert(0, main);
        }
        if !statements.is_empty() {
            self.store.execute(statements).await?;
        }
        Ok(())
    }

    /// The statement that creates the table of the rows, and those that must follow it.
    fn create(&self) -> (Sql, Vec<Sql>) {
        let dialect = self.store.dialect();
        let mut table = self.table_with_columns();
        let mut further = Vec::new();
        for (number, columns) in self.definition.indexes.iter().enumerate() {
            if self.definition.array_of(columns).is_some() {
                continue;
            }
            let mut index = sea_query::Index::create();
            index.name(self.index_name(number));
            for column in self.columns_of_index(number) {
                index.col(name(column));
            }
            if dialect == Dialect::Sqlite {
                further.push(dialect.schema(index.table(name(&self.table)).if_not_exists()));
            } else {
                table.index(&mut index);
            }
        }
        if self.has_words() && dialect != Dialect::Sqlite {
            table.index(sea_query::Index::create().name(WORDS).full_text().col(name(WORDS)));
        }
        if self.has_words() && dialect == Dialect::Sqlite {
            further.extend(self.words_in_sqlite());
        }
        further.extend(self.create_replaced_words_table());
        further.extend(self.has_source_index().then(|| self.create_source_table()));
        further.extend(self.element_tables().flat_map(|it| it.create()));
        (dialect.schema(&table), further)
    }

    fn table_with_columns(&self) -> TableCreateStatement {
        let dialect = self.store.dialect();
        let mut table = Table::create();
        table.table(name(&self.table)).if_not_exists();
        let mut key = ColumnDef::new(name(KEY));
        // MariaDB sorts by the key at the end of an index only if both fit in 3,072 bytes together.
        let is_id = documents::type_of(self.view.as_str()).is_some();
        key.custom(text_type(dialect, Some(if is_id { ENTITY_ID_LIMIT } else { KEY_MAX })))
            .not_null();
        if dialect == Dialect::Sqlite {
            // The full-text index refers to rows by rowid, which must be stable.
            table.col(ColumnDef::new(name(ROW)).integer().primary_key());
            key.unique_key();
        } else {
            key.primary_key();
            // The server's defaults may be an engine without transactions, or allow only short
            // keys.
            table.extra("ENGINE=InnoDB ROW_FORMAT=DYNAMIC");
        }
        table.col(&mut key);
        for column in 0..self.columns.len() {
            table.col(self.column_definition(column));
        }
        table.col(ColumnDef::new(name(DELETED)).boolean().not_null());
        table.col(ColumnDef::new(name(REVISION)).big_integer().not_null());
        table.col(ColumnDef::new(name(ORIGIN)).custom(text_type(dialect, None)).not_null());
        if self.has_words() {
            let words = match dialect {
                Dialect::Sqlite => "TEXT",
                Dialect::MySql | Dialect::MariaDb => "LONGTEXT CHARACTER SET ascii",
            };
            table.col(ColumnDef::new(name(WORDS)).custom(name(words)).not_null());
        }
        table
    }

    /// The definition of the column of the view at this position.
    pub(super) fn column_definition(&self, column: usize) -> ColumnDef {
        self.column_of_kind(column, self.definition.columns.values().nth(column).copied())
    }

    pub(super) fn column_of_kind(&self, column: usize, kind: Option<Kind>) -> ColumnDef {
        let (dialect, mut defined) =
            (self.store.dialect(), ColumnDef::new(name(&self.columns[column])));
        let is_bounded =
            self.definition.is_bounded(Field::Column(column).name(&self.definition.columns));
        match kind.unwrap_or(Kind::Json) {
            Kind::String => defined.custom(text_type(dialect, is_bounded.then_some(INDEXED_MAX))),
            Kind::Time if dialect != Dialect::Sqlite => defined.custom(name("DATETIME(6)")),
            Kind::Decimal if self.has_decimal_type() => defined.custom(name(DECIMAL_TYPE)),
            Kind::Json | Kind::Time | Kind::Decimal => defined.custom(text_type(dialect, None)),
            Kind::Integer => defined.big_integer(),
            Kind::Number => defined.double(),
            Kind::Boolean => defined.boolean(),
        };
        defined.null().take()
    }

    /// The SQL names of the columns of an index.
    pub(super) fn columns_of_index(&self, number: usize) -> Vec<&str> {
        let declared = self.definition.indexes[number].iter();
        let positions = declared.filter_map(|column| self.definition.column(column));
        let mut columns = vec![DELETED];
        columns.extend(positions.map(|(column, _)| self.columns[column].as_str()));
        // SQLite does not append the key to an index implicitly.
        columns.extend((self.store.dialect() == Dialect::Sqlite).then_some(KEY));
        columns
    }

    /// Names are unique in each table, and in SQLite in the whole database.
    pub(super) fn index_name(&self, number: usize) -> String {
        if self.added_indexes().contains(&number) {
            return self.name_of_added_index(number);
        }
        format!("quokka_i{number}_{}_{}", self.generation, self.view)
    }

    /// The statements for SQLite's full-text table and the triggers that keep it in sync.
    pub(super) fn words_in_sqlite(&self) -> [Sql; 5] {
        let Database { table, view, generation, .. } = self;
        let index = self.words_index();
        let add = format!("INSERT INTO {index} (rowid, {WORDS}) VALUES (new.{ROW}, new.{WORDS})");
        let remove = format!(
            "INSERT INTO {index} ({index}, rowid, {WORDS}) VALUES ('delete', old.{ROW}, old.{WORDS})"
        );
        [
            format!("CREATE VIRTUAL TABLE IF NOT EXISTS {index} USING fts5({WORDS}, content = '{table}', content_rowid = '{ROW}', tokenize = 'ascii')"),
            // Deleted words must be physically removed from the index.
            format!("INSERT INTO {index} ({index}, rank) VALUES ('secure-delete', 1)"),
            format!("CREATE TRIGGER IF NOT EXISTS quokka_a{generation}_{view} AFTER INSERT ON {table} BEGIN {add}; END"),
            format!(
                "CREATE TRIGGER IF NOT EXISTS quokka_c{generation}_{view} AFTER UPDATE ON {table} WHEN old.{WORDS} <> new.{WORDS} BEGIN {remove}; {add}; END"
            ),
            format!("CREATE TRIGGER IF NOT EXISTS quokka_d{generation}_{view} AFTER DELETE ON {table} BEGIN {remove}; END"),
        ]
        .map(Sql::plain)
    }

    pub(super) fn words_index(&self) -> String {
        format!("quokka_w{}_{}", self.generation, self.view)
    }
}
