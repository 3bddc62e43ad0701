//! The SQL view through which other applications read a generation.
//!
//! It has the stored columns, and then one for each further scalar field of a type's schema. Those
//! are computed from the state while a query runs, so changing them rewrites no row.
//!
//! A column has the same type, collation and values whether it is stored or computed. It is NULL if
//! its SQL type cannot hold the value. If only the table cannot, the value is computed. No index
//! serves such an expression, so a stored column that needs none is shown as it is.
//!
//! MySQL and MariaDB rewrite the query of a view, so it carries a hash of its original text. That
//! shows whether a view has to be replaced.

mod field;
mod mysql;
mod sqlite;

use super::{DELETED, Database};
use crate::collection::documents::{self, ELEMENTS, IN_STATE, STATE, ScalarField, UNFIT};
use crate::definition::decimal::SORT_DIGITS;
use crate::definition::spare::is_spare;
use crate::definition::value::Kind;
use crate::definition::{COLUMN_MAX, ColumnSet, KEY};
use crate::sink::SinkError;
use data_encoding::HEXLOWER;
use field::{Computed, Numbers, json_path};
use quokka_storage::store::table::text;
use quokka_storage::store::{Dialect, Sql};
use sha2::{Digest, Sha256};
use std::collections::HashMap;

/// The most columns of an SQL view. With more than 1,017, InnoDB could not hold a copy of it.
const COLUMNS_MAX: usize = 1000;

/// These find a view by its name and the hash of its query. On a server, a view runs with the
/// privileges of its definer, so that of another user has to be replaced.
const FIND_ON_SQLITE: &str =
    "SELECT name FROM sqlite_master WHERE type = 'view' AND name = ? AND INSTR(sql, ?) > 0";
const FIND_ON_SERVERS: &str = "SELECT TABLE_NAME FROM information_schema.VIEWS \
    WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = ? AND INSTR(VIEW_DEFINITION, ?) > 0 \
    AND CAST(DEFINER AS BINARY) = CAST(CURRENT_USER() AS BINARY)";

/// A column of the table.
#[derive(Clone, Copy)]
struct Stored<'d> {
    at: usize,
    path: &'d str,
    kind: Kind,
    /// Whether a document has a value that does not fit it.
    has_unfit: bool,
}

impl Database {
    /// Creates the SQL view, or replaces it if it differs. It keeps its grants.
    pub(super) async fn publish_sql_view(&self, fields: &[ScalarField]) -> Result<(), SinkError> {
        let unfit = self.columns_with_unfit_values().await?;
        let select = self.select_of_sql_view(fields, unfit);
        let hash = HEXLOWER.encode(&Sha256::digest(&select)[..16]);
        if !self.has_sql_view(&hash).await? {
            let select = format!("{select} AND '{hash}' IS NOT NULL");
            self.store.execute(self.replace_sql_view(&select)).await?;
        }
        Ok(())
    }

    async fn has_sql_view(&self, hash: &str) -> Result<bool, SinkError> {
        let find = match self.store.dialect() {
            Dialect::Sqlite => FIND_ON_SQLITE,
            Dialect::MySql | Dialect::MariaDb => FIND_ON_SERVERS,
        };
        let values = vec![text(&self.sql_view()), text(hash)];
        let found = self.store.select(Sql { text: find.to_owned(), values }, usize::MAX).await?;
        Ok(!found.is_empty())
    }

    /// A schema does not bound the documents that are older than it, so this reads the table.
    async fn columns_with_unfit_values(&self) -> Result<ColumnSet, SinkError> {
        if self.definition.omits_states || self.definition.column(UNFIT).is_none() {
            return Ok(0);
        }
        Ok(self.read_unfit_sets().await?.into_iter().fold(0, |all, set| all | set))
    }

    fn select_of_sql_view(&self, fields: &[ScalarField], unfit: ColumnSet) -> String {
        let dialect = self.store.dialect();
        let has_states = !self.definition.omits_states;
        let mut stored = vec![(KEY, KEY)];
        let mut columns = vec![self.quoted(KEY)];
        for (at, (path, kind)) in self.definition.columns.iter().enumerate() {
            if path != UNFIT && !is_spare(path) && (has_states || path != STATE) {
                let column = Stored { at, path, kind: *kind, has_unfit: (unfit >> at) & 1 == 1 };
                let value = self.stored_value(&column, fields);
                columns.push(format!("{value} AS {}", self.quoted(&self.columns[at])));
                stored.push((path.as_str(), self.columns[at].as_str()));
            }
        }

        let mut computed = named(if has_states { fields } else { &[] }, &stored);
        // MariaDB's JSON paths never match such a key.
        let has_minus = |field: &ScalarField| field.path.iter().any(|key| key.starts_with('-'));
        computed.retain(|(field, _)| dialect != Dialect::MariaDb || !has_minus(field));
        let room = COLUMNS_MAX.saturating_sub(columns.len());
        if let Some((first, _)) = computed.get(room) {
            tracing::warn!(
                view = %self.view,
                omitted = computed.len() - room,
                first = first.path.join("."),
                "an SQL view has at most {COLUMNS_MAX} columns; read other fields from {STATE}"
            );
        }
        columns.extend(computed.iter().take(room).map(|(field, name)| {
            let numbers = numbers(Some(*field), false);
            let value =
                computed_value(&Computed { path: &field.path, kind: field.kind, numbers }, dialect);
            format!("{value} AS {}", self.quoted(name))
        }));

        format!("SELECT {} FROM {} WHERE {DELETED} = 0", columns.join(", "), self.table)
    }

    fn replace_sql_view(&self, select: &str) -> Vec<Sql> {
        let shown = self.sql_view();
        match self.store.dialect() {
            Dialect::Sqlite => {
                vec![self.drop_sql_view(), Sql::plain(format!("CREATE VIEW {shown} AS {select}"))]
            }
            Dialect::MySql | Dialect::MariaDb => {
                vec![Sql::plain(format!("CREATE OR REPLACE VIEW {shown} AS {select}"))]
            }
        }
    }

    /// The expression that shows a column of the table.
    fn stored_value(&self, stored: &Stored<'_>, fields: &[ScalarField]) -> String {
        let Stored { at, path, kind, has_unfit } = *stored;
        let dialect = self.store.dialect();
        let is_sqlite = dialect == Dialect::Sqlite;
        let mut column = self.quoted(&self.columns[at]);
        if is_sqlite && kind == Kind::Decimal {
            column = format!("CAST(substr({column}, {}) AS NUMERIC)", SORT_DIGITS + 1);
        }
        let unfit = self.definition.column(UNFIT).filter(|_| !documents::is_metadata(path));
        let Some((unfit, _)) = unfit else { return column };
        let mut is_unfit = has_bit(&self.quoted(&self.columns[unfit]), at);
        // The column of an array keeps the elements that fit, which must not pass for all of them.
        let is_array = self.definition.elements.contains_key(path);
        if self.definition.omits_states {
            let whole_array = format!("CASE WHEN {is_unfit} THEN NULL ELSE {column} END");
            return if is_array { whole_array } else { column };
        }
        let path_of_field = path.strip_suffix(ELEMENTS).filter(|_| is_array).unwrap_or(path);
        let keys = Vec::from_iter(documents::steps(path_of_field).map(str::to_owned));
        let declared = fields.iter().find(|field| field.path == keys && field.kind == kind);
        let numbers = numbers(declared, has_unfit);
        let may_lack_values = match kind {
            Kind::String => {
                let may_be_long = has_unfit || declared.is_none_or(|field| field.may_not_fit);
                may_be_long && self.definition.is_bounded(path)
            }
            Kind::Integer => numbers != Numbers::Signed,
            Kind::Number => self.definition.is_summed(path),
            Kind::Decimal => is_sqlite,
            Kind::Json => is_array,
            Kind::Boolean | Kind::Time => false,
        };
        if !may_lack_values {
            return column;
        }
        if !is_array {
            is_unfit = format!("({column} IS NULL AND {is_unfit})");
        }
        let is_unsigned = kind == Kind::Integer && numbers == Numbers::Unsigned;
        if is_unsigned {
            is_unfit = format!("{is_unfit} OR {column} < 0");
        }
        let computed = computed_value(&Computed { path: &keys, kind, numbers }, dialect);
        if is_sqlite {
            return sqlite::either(&is_unfit, &computed, &column);
        }
        if is_unsigned {
            column = format!("CAST({column} AS UNSIGNED)");
        }
        format!("CASE WHEN {is_unfit} THEN {computed} ELSE {column} END")
    }

    pub(super) fn drop_sql_view(&self) -> Sql {
        Sql::plain(format!("DROP VIEW IF EXISTS {}", self.sql_view()))
    }

    fn sql_view(&self) -> String {
        match documents::type_of(self.view.as_str()) {
            Some(entity_type) => format!("quokka_documents_{entity_type}"),
            None => format!("quokka_view_{}", self.view),
        }
    }
}

/// The numbers of an integer column, given the field if the schema declares it as an integer.
fn numbers(declared: Option<&ScalarField>, has_unfit: bool) -> Numbers {
    match declared {
        None => Numbers::Any,
        Some(field) if field.is_unsigned => Numbers::Unsigned,
        Some(field) if field.may_not_fit || has_unfit => Numbers::Whole,
        Some(_) => Numbers::Signed,
    }
}

fn computed_value(field: &Computed<'_>, dialect: Dialect) -> String {
    match dialect {
        Dialect::Sqlite => sqlite::value(field),
        Dialect::MySql | Dialect::MariaDb => mysql::value(field, dialect),
    }
}

/// The condition that a bit is set in a hexadecimal number.
fn has_bit(number: &str, bit: usize) -> String {
    let digits = (0..16_u8).filter(|digit| (digit >> (bit % 4)) & 1 == 1);
    let digits = Vec::from_iter(digits.map(|digit| format!("'{digit:x}'")));
    format!("SUBSTR({number}, -{}, 1) IN ({})", bit / 4 + 1, digits.join(", "))
}

/// MariaDB 11.8 compares the names of columns in upper case, letter by letter.
fn in_upper_case(name: &str) -> String {
    let upper = |letter: char| match Vec::from_iter(letter.to_uppercase())[..] {
        [upper] => upper,
        _ => letter,
    };
    name.chars().map(upper).collect()
}

/// The fields that have no stored column, with their SQL names. `stored` has the path and the SQL
/// name of each stored column.
///
/// If fields would share a name, none of them gets it. Otherwise a new field could take over the
/// column of another, and a report would silently show other values.
fn named<'f>(fields: &'f [ScalarField], stored: &[(&str, &str)]) -> Vec<(&'f ScalarField, String)> {
    let is_stored = |field: &ScalarField| {
        let mut of_state = stored.iter().filter(|(path, _)| !documents::is_metadata(path));
        of_state.any(|(path, _)| documents::steps(path).eq(&field.path))
    };
    let usual_name = |field: &ScalarField| {
        let path = field.path.join(".");
        let prefix = if documents::is_metadata(&path) { IN_STATE } else { "" };
        documents::sql_name(&format!("{prefix}{path}"))
    };
    let computed = fields.iter().filter(|field| !is_stored(field));
    let mut named = Vec::from_iter(computed.map(|field| (field, usual_name(field))));
    let mut uses: HashMap<String, usize> = HashMap::new();
    for name in stored.iter().map(|it| it.1).chain(named.iter().map(|it| it.1.as_str())) {
        *uses.entry(in_upper_case(name)).or_default() += 1;
    }
    for (field, name) in &mut named {
        if uses[&in_upper_case(name)] > 1 || !(1..=COLUMN_MAX).contains(&name.chars().count()) {
            // No usual name has two underscores in a row.
            let hash = HEXLOWER.encode(&Sha256::digest(json_path(&field.path))[..4]);
            let start = String::from_iter(name.chars().take(COLUMN_MAX - hash.len() - 2));
            *name = format!("{start}__{hash}");
        }
    }
    named
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_never_ambiguous() {
        let stored = [(KEY, KEY), ("committed_at", "committed_at"), ("a.b", "a_b"), ("$.key", "k")];
        let long = "x".repeat(COLUMN_MAX + 1);
        let expected = [
            ("a/b", None),
            ("key", None),
            ("maker/zipCode", Some("maker_zip_code")),
            ("entity_id", Some("state_entity_id")),
            ("committed_at", Some("state_committed_at")),
            ("committedAt", Some("committed_at__2e139d85")),
            ("a.b", Some("a_b__aa1fc6f3")),
            ("userId", Some("user_id__ce8a885a")),
            ("user_id", Some("user_id__9a10cffa")),
            ("?", Some("__9cd4a5af")),
            ("sıra", Some("sıra__d95fe4de")),
            ("sira", Some("sira__9931fdcc")),
            ("maße", Some("maße")),
            ("masse", Some("masse")),
        ];
        let field = |path: &str| ScalarField {
            path: path.split('/').map(str::to_owned).collect(),
            kind: Kind::String,
            is_unsigned: false,
            may_not_fit: false,
        };
        let fields = expected.map(|(path, _)| field(path));
        let names = Vec::from_iter(named(&fields, &stored).into_iter().map(|(_, name)| name));
        assert_eq!(names, Vec::from_iter(expected.iter().filter_map(|(_, name)| *name)));
        assert_eq!(named(&[field(&long)], &[])[0].1.len(), COLUMN_MAX);
    }

    #[test]
    fn a_bit_is_found_in_its_hexadecimal_digit() {
        assert_eq!(has_bit("n", 0), "SUBSTR(n, -1, 1) IN ('1', '3', '5', '7', '9', 'b', 'd', 'f')");
        assert_eq!(has_bit("n", 7), "SUBSTR(n, -2, 1) IN ('8', '9', 'a', 'b', 'c', 'd', 'e', 'f')");
    }
}
