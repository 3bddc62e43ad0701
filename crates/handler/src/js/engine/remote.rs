//! Runs single commands of a transaction whose driver is in the server.

use super::caller::Calls;
use super::limits::{Limits, Stop};
use super::realms::Engine;
use crate::js::process::protocol::{CommandItem, End, Keep, Message};
use crate::js::process::watchdog::end_process;
use quokka_core::Work;
use quokka_core::transaction::{Reply, Request};
use std::cell::RefCell;
use std::rc::Rc;

/// Sends the calls of one command to the server.
struct Remote {
    engine: Rc<Engine>,
    lines: RefCell<Vec<String>>,
}

impl Engine {
    /// Runs a command, and sends its outcome to the server.
    pub(crate) fn run_for_server(self: &Rc<Self>, module: usize, work: Work) {
        let Some(realm) = self.take_realm(module) else {
            return self.shared.output().flush(End::NeedsNewProcess);
        };
        realm.residents().clear();
        let limits = Limits::new(&Keep::Nothing, &self.load.settings);
        let remote = Rc::new(Remote { engine: self.clone(), lines: RefCell::default() });
        let (outcome, stop) = self.run_with_calls(&realm, limits, work, remote.clone());
        if stop == Stop::Finished {
            self.keep_realm(module, realm);
        }
        let is_usable = matches!(stop, Stop::Finished | Stop::NeedsNewRealm);
        let end = if is_usable { End::Done } else { End::NeedsNewProcess };
        match outcome.map(|outcome| CommandItem::Finished(outcome, remote.lines.take())) {
            Some(item) => self.shared.send(&item, Some(end)),
            None => self.shared.output().flush(End::NeedsNewProcess),
        }
    }
}

impl Calls for Remote {
    fn call(&self, request: Request) -> Option<Reply> {
        self.engine.shared.send(&CommandItem::Calls(request, self.lines.take()), Some(End::Waits));
        loop {
            match self.engine.read() {
                Ok(Some(Message::Reply(reply))) => return reply,
                Ok(Some(Message::Command { module, work })) => {
                    self.engine.run_for_server(module, work.into_owned());
                }
                _ => end_process(),
            }
        }
    }

    fn log(&self, lines: Vec<String>) {
        self.lines.borrow_mut().extend(lines);
    }
}
