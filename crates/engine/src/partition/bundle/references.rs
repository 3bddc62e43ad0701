//! References: fields of a request that are copied from the responses of earlier commands in the
//! same bundle. The event holds the request as the handler saw it.
//!
//! A short reference can name a large value, so each value is counted before it is copied.

use crate::partition::command::Reference;
use quokka_core::Json;
use quokka_core::execute::SchemaError;
use quokka_core::json::write_string;
use quokka_core::patch::{Draft, PatchError};
use quokka_core::pointer::Finder;
use std::collections::HashMap;

/// An upper bound on the size of a bundle's events: twice the largest append of any store.
pub(super) const BUNDLE_BYTES_MAX: usize = 16 << 20;
/// How many array elements or object fields all insertions together may shift.
const SHIFTS_MAX: usize = 50_000_000;

/// Why a request cannot be filled.
#[derive(Debug)]
pub(super) enum FillError {
    /// A reference points to no value, or does not fit the request.
    Invalid(SchemaError),
    /// The references copy more bytes, or shift more elements, than allowed.
    TooLarge,
}

/// Fills several requests within one budget.
pub(super) struct Filler {
    /// The maximum bytes that the references of one request may copy.
    request_bytes_max: usize,
    /// How many bytes the references of all remaining requests may copy.
    bytes_left: usize,
    shifts_left: usize,
    /// Keyed by the address of the response. Holding the response keeps that address unique.
    finders: HashMap<usize, (Json, Finder)>,
}

impl Filler {
    pub(super) fn new(request_bytes_max: usize, total_bytes_max: usize) -> Filler {
        Filler {
            request_bytes_max,
            bytes_left: total_bytes_max,
            shifts_left: SHIFTS_MAX,
            finders: HashMap::new(),
        }
    }

    /// Returns the request with all references resolved.
    pub(super) fn fill<'r>(
        &mut self,
        request: &Json,
        references: &[Reference],
        response_of: impl Fn(usize) -> Option<&'r Json>,
    ) -> Result<Json, FillError> {
        if references.is_empty() {
            return Ok(request.clone());
        }
        let (mut patch, mut copied) = (String::from("["), 0);
        let bytes_max = self.request_bytes_max.min(self.bytes_left);
        for Reference { to, command, at } in references {
            let Some(value) = response_of(*command).and_then(|json| self.find(json, at)) else {
                let message = format!("the response of command {command} has no value at {at:?}");
                return Err(FillError::Invalid(SchemaError { pointer: to.clone(), message }));
            };
            copied += value.len();
            if copied > bytes_max {
                return Err(FillError::TooLarge);
            }
            patch.push_str(if patch.len() > 1 { "," } else { "" });
            patch.push_str("{\"op\":\"add\",\"path\":");
            write_string(&mut patch, to);
            patch.push_str(",\"value\":");
            patch.push_str(value);
            patch.push('}');
        }
        patch.push(']');
        self.bytes_left -= copied;
        let request = if request.is_null() { Json::empty_object() } else { request.clone() };
        let invalid = |error: PatchError| {
            let pointer = references[0].to.clone();
            FillError::Invalid(SchemaError { pointer, message: error.to_string() })
        };
        let mut draft = Draft::new(&request).map_err(invalid)?;
        match draft.apply_within(&Json::trusted(patch), &mut self.shifts_left) {
            Ok(()) => Ok(draft.text()),
            Err(_) if self.shifts_left == 0 => Err(FillError::TooLarge),
            Err(error) => Err(invalid(error)),
        }
    }

    fn find<'r>(&mut self, response: &'r Json, pointer: &str) -> Option<&'r str> {
        let text = response.as_str();
        let entry = self.finders.entry(text.as_ptr().addr());
        entry.or_insert_with(|| (response.clone(), Finder::default())).1.find(text, pointer)
    }
}

/// Returns the request with all references resolved. They may copy up to 16 MiB in total.
pub fn fill<'r>(
    request: &Json,
    references: &[Reference],
    response_of: impl Fn(usize) -> Option<&'r Json>,
) -> Result<Json, SchemaError> {
    let mut filler = Filler::new(BUNDLE_BYTES_MAX, BUNDLE_BYTES_MAX);
    filler.fill(request, references, response_of).map_err(|error| match error {
        FillError::Invalid(error) => error,
        FillError::TooLarge => SchemaError {
            pointer: String::new(),
            message: "the references copy or move too much data".into(),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounded_references_share_one_budget() {
        let response = Json::trusted("1234567890");
        let mut filler = Filler::new(30, 50);
        let mut fits = |count: usize| {
            let copy = |at| Reference { to: format!("/{at}"), command: 0, at: String::new() };
            let references: Vec<Reference> = (0..count).map(copy).collect();
            match filler.fill(&Json::null(), &references, |_| Some(&response)) {
                Ok(_) => true,
                Err(FillError::TooLarge) => false,
                Err(FillError::Invalid(error)) => panic!("{error}"),
            }
        };
        assert_eq!([4, 3, 3, 2, 1, 0].map(&mut fits), [false, true, false, true, false, true]);
    }

    #[test]
    fn a_request_is_filled_from_earlier_responses() {
        let responses = [Json::trusted(r#"{"price":12.5,"seats":["a1","a2"]}"#), Json::null()];
        let from =
            |to: &str, command, at: &str| Reference { to: to.into(), command, at: at.into() };
        for (request, references, expected) in [
            (r#"{"b":1}"#, vec![], r#"{"b":1}"#),
            (
                r#"{"b":1}"#,
                vec![from("/a", 0, "/price"), from("/b", 0, "/seats/1")],
                r#"{"a":12.5,"b":"a2"}"#,
            ),
            (
                r#"{"b":{}}"#,
                vec![from("/b/all", 0, "")],
                r#"{"b":{"all":{"price":12.5,"seats":["a1","a2"]}}}"#,
            ),
            ("null", vec![from("/nothing", 1, "")], r#"{"nothing":null}"#),
            (
                "{}",
                vec![from("/a", 0, "/prize")],
                r#"/a the response of command 0 has no value at "/prize""#,
            ),
            ("{}", vec![from("/a", 2, "")], r#"/a the response of command 2 has no value at """#),
            (
                "{}",
                vec![from("/a/b", 0, "")],
                r#"/a/b cannot apply a patch to the document: there is nothing at "/a/b""#,
            ),
        ] {
            let filled =
                fill(&Json::trusted(request), &references, |command| responses.get(command));
            let actual = filled.map_or_else(
                |error| format!("{} {}", error.pointer, error.message),
                |filled| filled.to_string(),
            );
            assert_eq!(actual, expected);
        }
    }
}
