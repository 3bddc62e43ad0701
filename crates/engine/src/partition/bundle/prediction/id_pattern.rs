//! Describes how the id of a callee follows from the command of its root: the first segments of
//! the root's id, a fixed text, and a value of the request. Each of the three may be absent.

use crate::partition::command::Command;
use quokka_core::ids::ENTITY_ID_LIMIT;
use quokka_core::{EntityId, EntityKey, EntityType};
use serde_json::Value;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// A larger request is not searched for ids.
const REQUEST_BYTES_MAX: usize = 8 << 10;
/// The characters between the segments of an id.
const SEPARATORS: [char; 2] = ['-', '_'];

/// The hash of the keys on the path to a value. The items of an array share it.
type Field = u64;

/// The texts of a command that ids can be made of.
pub(crate) struct IdSources<'c> {
    root: &'c str,
    values: Vec<(Field, String)>,
}

impl IdSources<'_> {
    pub(crate) fn of(command: &Command, with_request: bool) -> IdSources<'_> {
        let mut sources = IdSources { root: command.entity_id.as_str(), values: Vec::new() };
        if with_request
            && command.request.len() <= REQUEST_BYTES_MAX
            && let Ok(request) = command.request.parse()
        {
            sources.add(0, request);
        }
        sources
    }

    fn add(&mut self, field: Field, value: Value) {
        match value {
            Value::String(text) => self.values.push((field, text)),
            Value::Number(number) => self.values.push((field, number.to_string())),
            Value::Array(items) => items.into_iter().for_each(|item| self.add(field, item)),
            Value::Object(members) => members.into_iter().for_each(|(key, value)| {
                self.add(BuildHasherDefault::<DefaultHasher>::new().hash_one((field, key)), value);
            }),
            Value::Null | Value::Bool(_) => {}
        }
    }

    /// The root's id up to the end of none, one, two and more segments.
    fn root_prefixes(&self) -> impl Iterator<Item = &str> {
        let ends = self.root.match_indices(SEPARATORS).map(|(at, _)| at);
        [0].into_iter().chain(ends).chain([self.root.len()]).map(|end| &self.root[..end])
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct IdPattern {
    entity_type: EntityType,
    root_segments: usize,
    text: String,
    field: Option<Field>,
}

impl IdPattern {
    /// The pattern that takes as much of an id as it can from the sources.
    pub(crate) fn explaining(key: &EntityKey, sources: &IdSources) -> IdPattern {
        let id = key.entity_id.as_str();
        let heads = sources.values.iter().filter_map(|(field, value)| {
            let head = id.strip_suffix(value.as_str()).filter(|_| !value.is_empty())?;
            // A number may follow a letter, but it must not be the end of a longer number.
            let splits_number = head.ends_with(|it: char| it.is_ascii_digit());
            (!splits_number).then_some((head, Some(*field)))
        });
        let (head, field) = heads.min_by_key(|(head, _)| head.len()).unwrap_or((id, None));
        let texts = sources.root_prefixes().enumerate().filter_map(|(segments, prefix)| {
            let text = head.strip_prefix(prefix)?;
            (text.is_empty() || text.starts_with(SEPARATORS)).then_some((segments, text))
        });
        let (root_segments, text) = texts.last().unwrap_or((0, head));
        IdPattern { entity_type: key.entity_type.clone(), root_segments, text: text.into(), field }
    }

    pub(crate) fn needs_request(&self) -> bool {
        self.field.is_some()
    }

    /// The entities that it names for a command.
    pub(crate) fn keys(&self, sources: &IdSources) -> impl Iterator<Item = EntityKey> {
        let prefix = sources.root_prefixes().nth(self.root_segments);
        let values = sources.values.iter().filter(|(field, _)| Some(*field) == self.field);
        let ends =
            values.map(|(_, value)| value.as_str()).chain(self.field.is_none().then_some(""));
        ends.filter_map(move |end| {
            let id = EntityId::new(&[prefix?, &self.text, end].concat(), ENTITY_ID_LIMIT).ok()?;
            Some(EntityKey { entity_type: self.entity_type.clone(), entity_id: id })
        })
    }
}
