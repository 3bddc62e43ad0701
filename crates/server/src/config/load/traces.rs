//! Reads the headers for the trace collector from their file.

use super::ranges::{HEADERS, are_headers};
use crate::config::{Secret, Traces};
use quokka_platform::text_file;

pub(super) fn finish_traces(traces: &mut Traces, refuse: &mut impl FnMut(&str, String)) {
    let Some(path) = &traces.headers_file else { return };
    let message = match text_file::read(path) {
        Ok(_) if traces.headers.is_some() => {
            "traces.headers is also set; set only one of them".into()
        }
        Ok(text) if are_headers(text.trim()) => {
            traces.headers = Some(Secret::new(text.trim()));
            return;
        }
        Ok(_) => format!("{} does not contain headers; expected {HEADERS}", path.display()),
        Err(error) => format!("{} cannot be read: {error}", path.display()),
    };
    refuse("traces.headers_file", message);
}
