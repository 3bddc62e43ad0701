//! `context.run` and `context.read`: passes a handler's requests to the driver of its transaction,
//! and the results back.

use super::caller::{Caller, Calls};
use super::limits::{Limits, Stop};
use super::realms::Engine;
use super::session::{Document, Session};
use crate::contract::NEEDS_TRANSACTION;
use crate::integers::Integers;
use crate::js::language::host::Callees;
use crate::js::language::module::Module;
use crate::js::values::to_js;
use quokka_core::execute::exception;
use quokka_core::transaction::{Reply, Request, Transaction};
use quokka_core::{CommandName, Failure, Json, Outcome, Work};
use rquickjs::function::Args;
use rquickjs::{Array, Ctx, Error, Value};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::cell::RefCell;
use std::rc::Rc;

/// Stops a handler that makes a call outside a transaction.
struct NoCallees;

impl Callees for NoCallees {
    fn request<'js>(&self, _: &Ctx<'js>, _: &Array<'js>) -> Option<Array<'js>> {
        None
    }
}

impl Callees for Caller {
    fn request<'js>(&self, ctx: &Ctx<'js>, arguments: &Array<'js>) -> Option<Array<'js>> {
        let mut session = Session::new(ctx, &self.realm, &self.engine, self.limits).ok()?;
        session.bytes_max = self.bytes_max;
        let result = self.try_request(&mut session, arguments);
        result.map_err(|failure| self.failure.replace(Some((failure, session.stop)))).ok()?
    }
}

impl Caller {
    fn try_request<'js>(
        &self,
        session: &mut Session<'_, 'js>,
        arguments: &Array<'js>,
    ) -> Result<Option<Array<'js>>, Failure> {
        let request = session.request(&self.command, arguments)?;
        if session.shared.is_overrun() {
            return Ok(None);
        }
        self.calls.log(self.realm.host.take_lines());
        self.realm.host.hold_lines();
        let Some(reply) = session.shared.during_call(|| self.calls.call(request)) else {
            return Ok(None);
        };
        self.rejections.borrow_mut().extend(reply.result.as_ref().err().cloned());
        session.result(&reply).map(Some).map_err(|error| session.engine_failure(error))
    }
}

impl Engine {
    /// Runs one command of a transaction. It has no outcome if it must run in another process.
    pub(super) fn run_with_calls(
        self: &Rc<Self>,
        realm: &Rc<Module>,
        limits: Limits,
        mut work: Work,
        calls: Rc<dyn Calls>,
    ) -> (Option<Outcome>, Stop) {
        let caller = Rc::new(Caller {
            engine: self.clone(),
            realm: realm.clone(),
            calls,
            command: work.tasks[0].command.clone(),
            limits,
            bytes_max: work.row_bytes_max,
            failure: RefCell::default(),
            rejections: RefCell::default(),
        });
        let ran = self.with_session(realm, limits, |session| {
            session.caller = Some(caller);
            Ok((session.run_next(&mut work)?, session.stop))
        });
        // The driver's work between commands does not count towards a handler's time limit.
        self.shared.idle();
        ran.and_then(|ran| ran).unwrap_or_else(|error| {
            eprintln!("{error}");
            (None, Stop::NeedsNewProcess)
        })
    }
}

#[derive(Deserialize)]
struct Details<'j> {
    #[serde(borrow)]
    details: &'j RawValue,
}

impl<'js> Session<'_, 'js> {
    /// Calls the prelude for a command that has `uses`. The outer error discards the run.
    pub(super) fn invoke_with_calls(
        &mut self,
        command: &CommandName,
        mut arguments: Args<'js>,
    ) -> Result<Result<Array<'js>, Error>, Failure> {
        let callees: Rc<dyn Callees> = match &self.caller {
            Some(caller) => caller.clone(),
            None => Rc::new(NoCallees),
        };
        let promises = self.module.promises();
        let (returned, is_halted) = self.module.host.with_callees(callees, || {
            arguments.push_arg(true)?;
            arguments.apply(&self.prelude.invoke)
        });
        let invalid = self.caller.as_ref().and_then(|caller| caller.failure.take());
        let failure = if self.module.promises() != promises {
            // A promise would swallow rejections, and the calls after an `await` would never run.
            self.exception(&format!(
                "command {command}: a transaction must not use promises or async functions; \
                 context.run and context.read return their results directly"
            ))
        } else if let Some((failure, stop)) = invalid {
            self.stop = stop;
            failure
        } else if is_halted {
            // A driver that has halted ignores this.
            exception(NEEDS_TRANSACTION.into())
        } else {
            return Ok(returned);
        };
        self.ctx.catch();
        Err(failure)
    }

    /// A result, as the prelude takes it.
    fn result(&self, Reply { result, integers }: &Reply) -> Result<Array<'js>, Error> {
        let integers = integers.as_ref().and_then(|schema| self.schemas.integers(schema));
        let typed = |json: &Json| to_js(self.ctx, json, integers.as_deref().map(Integers::root));
        let value = match result {
            Ok(response) => typed(response)?,
            Err(rejection) => {
                let value = to_js(self.ctx, rejection, None)?;
                if let Some(object) = value.as_object().filter(|_| integers.is_some())
                    && let Ok(Details { details }) = serde_json::from_str(rejection.as_str())
                {
                    object.set("details", typed(&Json::trusted(details.get()))?)?;
                }
                value
            }
        };
        let pair = Array::new(self.ctx.clone())?;
        pair.set(0, result.is_ok())?;
        pair.set(1, value)?;
        Ok(pair)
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
        self.caller.as_ref().is_some_and(|caller| caller.rejections.borrow().contains(rejection))
    }

    /// The driver of the command's transaction, if it is in this process.
    pub(super) fn transaction(&self) -> Option<&Transaction> {
        self.caller.as_ref()?.calls.local()
    }

    /// Logs the lines of a run. Those of a transaction wait until its result is accepted.
    pub(super) fn log(&self, lines: Vec<String>) {
        match &self.caller {
            Some(caller) => caller.calls.log(lines),
            None => lines.iter().for_each(|line| self.module.host.print(line)),
        }
    }
}
