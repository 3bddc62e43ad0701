//! Pagination cursors. A cursor is valid only for a query with the same sort order.

use crate::http::protocol::Problem;
use quokka_core::LogIdentity;
use quokka_core::token::{open_place, seal_place};
use quokka_views::fields::Fields;
use quokka_views::query::{Field, GroupField, GroupQuery, Ordering};
use quokka_views::value::Value;
use sha2::{Digest, Sha256};

/// A sort order, as (field, descending) pairs. A column is its index, the key is `None`, and
/// aggregates are numbered from [`AGGREGATE_BASE`].
pub(super) type Signature = Vec<(Option<usize>, bool)>;
/// The end of a page: its sort order, and the sort values of its last row.
type Place = (Signature, Vec<Value>);

/// Larger than any column index.
const AGGREGATE_BASE: usize = 1000;

/// The number of a column. That of a virtual one comes from its name, so that it does not depend on
/// the order of the parameters.
fn number(fields: &Fields, column: usize) -> usize {
    fields.path_of(Field::Column(column)).map_or(column, |(name, _)| {
        let [one, two, three, ..] = <[u8; 32]>::from(Sha256::digest(name));
        u32::from_be_bytes([1, one, two, three]) as usize
    })
}

pub(super) fn of_documents(fields: &Fields, order: &[Ordering]) -> Signature {
    let place = |field| if let Field::Column(at) = field { Some(number(fields, at)) } else { None };
    order.iter().map(|ordering| (place(ordering.field), ordering.is_descending)).collect()
}

pub(super) fn of_groups(fields: &Fields, query: &GroupQuery) -> Signature {
    let place = |field| match field {
        GroupField::Common(place) => number(fields, query.by[place]),
        GroupField::Count => AGGREGATE_BASE,
        GroupField::Figure(place) => {
            let (figure, column) = query.figures[place];
            AGGREGATE_BASE * (2 + figure as usize) + number(fields, column)
        }
    };
    let order = query.order.iter();
    order.map(|ordering| (Some(place(ordering.field)), ordering.is_descending)).collect()
}

pub(super) fn cursor(log: &LogIdentity, order: Signature, values: Vec<Value>) -> String {
    // Serializing these values cannot fail.
    let place: Place = (order, values);
    seal_place(log, &postcard::to_stdvec(&place).unwrap_or_default())
}

pub(super) fn read_cursor(
    log: &LogIdentity,
    order: &[(Option<usize>, bool)],
    cursor: Option<&str>,
) -> Result<Option<Vec<Value>>, Problem> {
    let Some(cursor) = cursor else { return Ok(None) };
    let place =
        open_place(cursor, log).and_then(|place| postcard::from_bytes::<Place>(&place).ok());
    let values = place.filter(|(of, _)| of == order).map(|(_, values)| values);
    values.map(Some).ok_or_else(|| {
        let detail = "the cursor is damaged or belongs to a different query: repeat all other \
                      parameters, or omit the cursor to start over";
        Problem::invalid_query("cursor", detail)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_views::query::{Figure, Filter, GroupOrdering};

    fn fields() -> Fields {
        let definition =
            r#"{"from":["a"],"columns":{"a":"json","b":"time","c":"time","d":"time"}}"#;
        Fields::of_view(std::sync::Arc::new(serde_json::from_str(definition).unwrap()))
    }

    #[test]
    fn cursors_belong_to_their_queries() {
        let log = LogIdentity::new([7; 32]);
        let order = of_documents(
            &fields(),
            &[
                Ordering { field: Field::Column(1), is_descending: true },
                Ordering { field: Field::Key, is_descending: true },
            ],
        );
        let values = vec![Value::Number(1.5), Value::Null, Value::Text("k".into())];
        let made = cursor(&log, order.clone(), values.clone());
        assert_eq!(read_cursor(&log, &order, Some(&made)).unwrap(), Some(values));
        assert!(
            read_cursor(&log, &order[..1], Some(&made)).is_err()
                && read_cursor(&LogIdentity::new([8; 32]), &order, Some(&made)).is_err()
        );
        assert_eq!(read_cursor(&log, &order, None).unwrap(), None);
    }

    #[test]
    fn groups_in_different_orders_have_different_cursors() {
        let signature = |field, is_descending, figure| {
            of_groups(
                &fields(),
                &GroupQuery {
                    filter: Filter::default(),
                    index: None,
                    by: vec![3],
                    figures: vec![figure],
                    order: vec![GroupOrdering { field, is_descending }],
                    after: None,
                    limit: 1,
                },
            )
        };
        let sum = (Figure::Sum, 3);
        let orders = [
            signature(GroupField::Common(0), false, sum),
            signature(GroupField::Count, false, sum),
            signature(GroupField::Count, true, sum),
            signature(GroupField::Figure(0), false, sum),
            signature(GroupField::Figure(0), false, (Figure::Largest, 3)),
            signature(GroupField::Figure(0), false, (Figure::Sum, 2)),
        ];
        let different: std::collections::BTreeSet<&Signature> = orders.iter().collect();
        assert_eq!(different.len(), orders.len());
    }
}
