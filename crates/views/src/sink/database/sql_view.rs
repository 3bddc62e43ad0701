//! The SQL view through which other applications read a generation.
//!
//! It has the stored columns, and then one for each further scalar field of a type's schema. Those
//! are computed from the state while a query runs, so changing them rewrites no row. They have the
//! types and the collation of stored columns, and are NULL unless the value has the declared type.

use super::{DELETED, Database};
use crate::collection::documents::{self, IN_STATE, STATE, ScalarField, UNFIT};
use crate::definition::value::Kind;
use crate::definition::{COLUMN_MAX, KEY};
use data_encoding::HEXLOWER;
use quokka_core::json::write_string;
use quokka_storage::store::{Dialect, Sql};
use sha2::{Digest, Sha256};
use std::collections::HashMap;

/// The most columns of an SQL view. With more than 1,017, InnoDB could not hold a copy of it.
const COLUMNS_MAX: usize = 1000;
/// The JSON of a time in RFC 3339. The offset or the time of day may be missing, and a zone may
/// follow. A statement cannot contain a question mark.
const TIME: &str = concat!(
    r#"^"[0-9]{4}-(0[1-9]|1[0-2])-(0[1-9]|[12][0-9]|3[01])"#,
    r"([Tt ]([01][0-9]|2[0-3]):[0-5][0-9](:[0-5][0-9]([.][0-9]+){0,1}){0,1}",
    r#"([Zz]|[+-][012][0-9]:[0-5][0-9]){0,1}(\\[.+\\]){0,1}){0,1}"$"#,
);

impl Database {
    /// The statements that create or replace the SQL view. They keep its grants.
    pub(super) fn create_sql_view(&self, fields: &[ScalarField]) -> Vec<Sql> {
        let (dialect, has_states) = (self.store.dialect(), !self.definition.omits_states);
        let stored = self.definition.columns.keys().zip(&self.columns);
        let stored = stored.filter(|(path, _)| *path != UNFIT && (has_states || *path != STATE));
        let stored = stored.map(|(path, name)| (path.as_str(), name.as_str()));
        let stored = Vec::from_iter(std::iter::once((KEY, KEY)).chain(stored));
        let mut columns = Vec::from_iter(stored.iter().map(|(_, name)| self.quoted(name)));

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
            let value = match dialect {
                Dialect::Sqlite => value_in_sqlite(field),
                Dialect::MySql | Dialect::MariaDb => value_in_mysql(field),
            };
            format!("{value} AS {}", self.quoted(name))
        }));

        let (shown, columns, table) = (self.sql_view(), columns.join(", "), &self.table);
        let select = format!("SELECT {columns} FROM {table} WHERE {DELETED} = 0");
        match dialect {
            Dialect::Sqlite => {
                vec![self.drop_sql_view(), Sql::plain(format!("CREATE VIEW {shown} AS {select}"))]
            }
            Dialect::MySql | Dialect::MariaDb => {
                vec![Sql::plain(format!("CREATE OR REPLACE VIEW {shown} AS {select}"))]
            }
        }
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
        *uses.entry(name.to_owned()).or_default() += 1;
    }
    for (field, name) in &mut named {
        if uses[name.as_str()] > 1 || !(1..=COLUMN_MAX).contains(&name.chars().count()) {
            // No usual name has two underscores in a row.
            let hash = HEXLOWER.encode(&Sha256::digest(json_path(field))[..4]);
            let start = String::from_iter(name.chars().take(COLUMN_MAX - hash.len() - 2));
            *name = format!("{start}__{hash}");
        }
    }
    named
}

/// Such as `$."maker"."city"`. Names of columns are derived from it, so it must not change.
fn json_path(field: &ScalarField) -> String {
    let mut path = String::from("$");
    for key in &field.path {
        path.push('.');
        write_string(&mut path, key);
    }
    path
}

/// The JSON path as an SQL string. If it has unusual characters, it is in hexadecimal, between
/// `before` and `after`.
fn path_in_sql(field: &ScalarField, before: &str, after: &str) -> String {
    let path = json_path(field);
    if path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"$.\"_- ".contains(&byte)) {
        return format!("'{path}'");
    }
    format!("{before}x'{}'{after}", HEXLOWER.encode(path.as_bytes()))
}

/// MySQL parses the state for each `JSON_EXTRACT` that it evaluates, so usual values need few.
fn value_in_mysql(field: &ScalarField) -> String {
    let path = path_in_sql(field, "CONVERT(", " USING utf8mb4)");
    let json = format!("JSON_EXTRACT({STATE}, {path})");
    let is_number = format!("JSON_TYPE({json}) IN ('INTEGER', 'UNSIGNED INTEGER', 'DOUBLE')");
    let float = format!("CAST({json} AS DOUBLE)");
    match field.kind {
        // The empty prefix passes on the key's collation. A COLLATE clause would conflict with one
        // in a query.
        Kind::String | Kind::Json => format!(
            "CASE WHEN JSON_TYPE({json}) = 'STRING' \
             THEN CONCAT(LEFT(`{KEY}`, 0), JSON_UNQUOTE({json})) END"
        ),
        Kind::Number => format!("CASE WHEN {is_number} THEN {float} END"),
        Kind::Boolean => {
            format!("CASE CAST({json} AS CHAR) WHEN 'true' THEN 1 WHEN 'false' THEN 0 END")
        }
        Kind::Integer => {
            let (integer, sign, min, max) = match field.is_unsigned {
                true => ("UNSIGNED", "", 0, u64::MAX),
                false => ("SIGNED", "-{0,1}", i64::MIN, i64::MAX.unsigned_abs()),
            };
            // MySQL fails if it casts a float above 2^63 directly.
            let whole = match field.is_unsigned {
                true => format!("CAST({float} AS DECIMAL(20))"),
                false => float.clone(),
            };
            // To MariaDB's JSON_TYPE, 1e-7 is an integer, and MySQL casts the JSON of 2^64 - 1 to
            // the DECIMAL -1. Canonical JSON writes an integer as a float, such as 1e16, only from
            // 2^53 on, where floats have no fractions.
            format!(
                "CASE WHEN {json} REGEXP '^{sign}[0-9]{{1,18}}$' \
                 OR ({json} REGEXP '^{sign}[0-9]+$' \
                 AND CAST(CAST({json} AS CHAR) AS DECIMAL(20)) BETWEEN {min} AND {max}) \
                 THEN CAST({json} AS {integer}) \
                 WHEN {is_number} AND ABS({float}) >= 9007199254740992 \
                 AND {float} > {min} AND {float} < {max} THEN CAST({whole} AS {integer}) END"
            )
        }
        // With an offset, MariaDB's CAST fails, and MySQL's uses the time zone of the session.
        Kind::Time => format!(
            "CASE WHEN {json} REGEXP '{TIME}' THEN CAST(UPPER(REGEXP_SUBSTR({json}, \
             '[0-9-]{{10}}(.[0-9:]+([.][0-9]{{1,6}}){{0,1}}){{0,1}}')) AS DATETIME(6)) - INTERVAL \
             REGEXP_SUBSTR(CONCAT({json}, '+00:00'), '[+-][0-9]{{2}}:[0-9]{{2}}') HOUR_MINUTE END"
        ),
    }
}

/// Other programs open the file with their own SQLite, so this avoids recent syntax such as `->>`.
fn value_in_sqlite(field: &ScalarField) -> String {
    let path = path_in_sql(field, "CAST(", " AS TEXT)");
    let (kind, value) =
        (format!("json_type({STATE}, {path})"), format!("json_extract({STATE}, {path})"));
    let (is_text, is_number) =
        (format!("{kind} = 'text'"), format!("{kind} IN ('integer', 'real')"));
    let (fits, value, affinity) = match field.kind {
        Kind::String | Kind::Json => (is_text, value, "TEXT"),
        Kind::Number => (is_number, value, "REAL"),
        Kind::Boolean => (format!("{kind} IN ('true', 'false')"), value, "INTEGER"),
        Kind::Integer => {
            let sign = if field.is_unsigned { format!(" AND {value} >= 0") } else { String::new() };
            (format!("{is_number} AND {value} = CAST({value} AS INTEGER){sign}"), value, "INTEGER")
        }
        // `datetime` would round the fraction, and accept February 30.
        Kind::Time => {
            let time = format!(
                "(SELECT datetime(substr(t, 1, 19) || zone) || '.' || \
                 substr(substr(t, 21, max(0, length(t) - length(zone) - 20)) || '000000', 1, 6) \
                 FROM (SELECT t, ltrim(substr(t, 20), '.0123456789') AS zone \
                 FROM (SELECT upper(substr({value}, 1, instr({value} || '[', '[') - 1)) AS t)) \
                 WHERE date(substr(t, 1, 10), '+0 days') = substr(t, 1, 10))"
            );
            (is_text, time, "TEXT")
        }
    };
    format!("CAST(CASE WHEN {fits} THEN {value} END AS {affinity})")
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
        ];
        let field = |path: &str| ScalarField {
            path: path.split('/').map(str::to_owned).collect(),
            kind: Kind::String,
            is_unsigned: false,
        };
        let fields = expected.map(|(path, _)| field(path));
        let names = Vec::from_iter(named(&fields, &stored).into_iter().map(|(_, name)| name));
        assert_eq!(names, Vec::from_iter(expected.iter().filter_map(|(_, name)| *name)));
        assert_eq!(named(&[field(&long)], &[])[0].1.len(), COLUMN_MAX);
    }
}
