//! `context.run` and `context.read`: passes the results of earlier calls to a handler, and collects
//! its requests.

use super::session::{Document, Session};
use crate::integers::Integers;
use crate::js::values::to_js;
use quokka_core::transaction::{Cursor, Entry, Request};
use quokka_core::{CommandName, Failure, Json};
use rquickjs::{Array, Error, Value};
use serde::Deserialize;
use serde_json::value::RawValue;

#[derive(Deserialize)]
struct Details<'j> {
    #[serde(borrow)]
    details: &'j RawValue,
}

impl<'js> Session<'_, 'js> {
    /// The results of the journal, as the prelude takes them.
    pub(super) fn results(&self) -> Result<Array<'js>, Error> {
        let results = Array::new(self.ctx.clone())?;
        for (index, Entry { result, integers, .. }) in self.cursor.journal().iter().enumerate() {
            let integers = integers.as_ref().and_then(|schema| self.schemas.integers(schema));
            let typed = |json| to_js(self.ctx, json, integers.as_deref().map(Integers::root));
            let value = match result {
                Ok(response) => typed(response)?,
                Err(rejection) => {
                    let value = to_js(self.ctx, rejection, None)?;
                    if let Some(object) = value.as_object().filter(|_| integers.is_some())
                        && let Ok(Details { details }) = serde_json::from_str(rejection.as_str())
                    {
                        let details = Json::trusted(details.get());
                        object.set(
                            "details",
                            to_js(self.ctx, &details, integers.as_deref().map(Integers::root))?,
                        )?;
                    }
                    value
                }
            };
            let pair = Array::new(self.ctx.clone())?;
            pair.set(0, result.is_ok())?;
            pair.set(1, value)?;
            results.set(index, pair)?;
        }
        Ok(results)
    }

    /// Compares the requests of a run with the journal. Fails if the run must be discarded, unless
    /// it `has_failed` by itself before it got to the end of the journal.
    pub(super) fn follow(
        &mut self,
        command: &CommandName,
        requests: &Array<'js>,
        has_failed: bool,
    ) -> Result<(), Failure> {
        self.cursor = Cursor::new(self.cursor.journal());
        for arguments in requests.iter::<Array<'js>>() {
            let arguments = arguments.map_err(|error| self.engine_failure(error))?;
            let request = self.request(command, &arguments)?;
            self.cursor.next(request);
        }
        if has_failed && !self.cursor.is_suspended() { Ok(()) } else { self.cursor.check() }
    }

    fn request(
        &mut self,
        command: &CommandName,
        arguments: &Array<'js>,
    ) -> Result<Request, Failure> {
        let is_run = arguments.len() > 2;
        let text = |index: usize, what: &str| {
            arguments.get::<String>(index).map_err(|_| {
                self.ctx.catch();
                let method =
                    if is_run { "run(type, id, command, request)" } else { "read(type, id)" };
                self.exception(&format!(
                    "command {command}: context.{method}: the {what} must be a string"
                ))
            })
        };
        let (entity_type, entity_id) = (text(0, "entity type")?, text(1, "entity id")?);
        let command = is_run.then(|| text(2, "command")).transpose()?;
        let request = match arguments.get::<Value<'js>>(3) {
            Ok(request) if request.is_undefined() => Json::null(),
            Ok(request) => self.write(request, Document::Request)?,
            Err(error) => return Err(self.engine_failure(error)),
        };
        Ok(Request { entity_type, entity_id, command, request })
    }

    /// Whether a rejection is that of a callee, which the handler has not caught.
    pub(super) fn is_passed_on(&self, rejection: &Json) -> bool {
        self.cursor.journal().iter().any(|entry| entry.result.as_ref().err() == Some(rejection))
    }
}
