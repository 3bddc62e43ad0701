//! Queues the commands that one HTTP/2 connection sends to an entity in their order of arrival.

use hyper::{Method, Request, Version};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Finished turns are evicted when the map has more entries than this.
const TURNS_KEPT: usize = 256;

/// Orders the commands of one HTTP/2 connection, whose requests otherwise run concurrently.
#[derive(Default)]
pub(super) struct CommandTurns(Mutex<HashMap<String, CancellationToken>>);

/// A request extension: a command's turn among those for the same entity on its connection.
#[derive(Clone)]
pub(crate) struct CommandTurn(Arc<OrderSlot>);

struct OrderSlot {
    before: Option<CancellationToken>,
    over: CancellationToken,
}

impl CommandTurns {
    /// Assigns a command its turn. Must be called in the order in which requests arrive.
    pub(super) fn take<B>(&self, request: &mut Request<B>) {
        if request.version() != Version::HTTP_2 || request.method() != Method::POST {
            return;
        }
        let Some(entity) = entity_of(request.uri().path()).map(str::to_owned) else { return };
        let over = CancellationToken::new();
        let mut turns = self.0.lock();
        if turns.len() > TURNS_KEPT {
            turns.retain(|_, turn| !turn.is_cancelled());
        }
        let before = turns.insert(entity, over.clone());
        drop(turns);
        request.extensions_mut().insert(CommandTurn(Arc::new(OrderSlot { before, over })));
    }
}

/// The `type/id` part of a command's path.
fn entity_of(path: &str) -> Option<&str> {
    let rest = path.strip_prefix("/v1/entities/")?;
    let end = rest.match_indices('/').nth(1).map_or(rest.len(), |(at, _)| at);
    Some(&rest[..end])
}

impl CommandTurn {
    /// Waits until the previous command is queued or has failed.
    pub(crate) async fn wait(&self) {
        if let Some(before) = &self.0.before {
            before.cancelled().await;
        }
    }

    /// Marks the command as queued, which releases the next one.
    pub(crate) fn finish(&self) {
        self.0.over.cancel();
    }
}

impl Drop for OrderSlot {
    fn drop(&mut self) {
        self.over.cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    fn turn(turns: &CommandTurns, path: &str) -> Option<CommandTurn> {
        let mut request =
            Request::builder().method("POST").version(Version::HTTP_2).uri(path).body(()).unwrap();
        turns.take(&mut request);
        request.extensions().get().cloned()
    }

    #[test]
    fn commands_for_one_entity_wait_for_each_other_and_for_no_other() {
        let turns = CommandTurns::default();
        let first = turn(&turns, "/v1/entities/account/a/open").unwrap();
        let second = turn(&turns, "/v1/entities/account/a/charge").unwrap();
        let third = turn(&turns, "/v1/entities/account/a/charge").unwrap();
        let other = turn(&turns, "/v1/entities/account/b/charge").unwrap();
        assert!(first.wait().now_or_never().is_some());
        assert!(other.wait().now_or_never().is_some());
        assert!(second.wait().now_or_never().is_none());
        first.finish();
        assert!(second.wait().now_or_never().is_some());
        assert!(third.wait().now_or_never().is_none());
        drop(second);
        assert!(
            third.wait().now_or_never().is_some(),
            "a request that fails before it is queued does not block the next"
        );
        assert!(turn(&turns, "/v1/commands").is_none());
    }

    #[test]
    fn finished_turns_are_evicted() {
        let turns = CommandTurns::default();
        for number in 0..10 * TURNS_KEPT {
            drop(turn(&turns, &format!("/v1/entities/account/{number}/open")));
        }
        assert!(turns.0.lock().len() <= TURNS_KEPT + 1);
    }
}
