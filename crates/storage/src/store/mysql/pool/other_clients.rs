//! Tells the connections of a pool from those of other programs, such as an older server.

use super::{Failure, Pool};
use mysql_async::Row;
use parking_lot::Mutex;
use std::collections::VecDeque;

/// How many connections are remembered. One that outlives as many later ones counts as foreign.
const REMEMBERED_MAX: usize = 10_000;

/// The server's ids of the connections that a pool has opened last.
#[derive(Default)]
pub(super) struct OwnSessions(Mutex<VecDeque<u32>>);

impl OwnSessions {
    pub(super) fn add(&self, id: u32) {
        let mut ids = self.0.lock();
        if ids.len() == REMEMBERED_MAX {
            ids.pop_front();
        }
        ids.push_back(id);
    }
}

impl Pool {
    /// See [`Store::has_other_clients`](crate::store::Store::has_other_clients).
    pub(in crate::store::mysql) async fn has_other_clients(&self) -> Result<bool, Failure> {
        let listed = self.query(b"SHOW PROCESSLIST").await?;
        let own_ids = self.0.own_sessions.0.lock().clone();
        let is_own =
            |row: &&Row| matches!(row.get_opt("Id"), Some(Ok(id)) if own_ids.contains(&id));
        let login = |row: &Row| -> [Option<String>; 2] {
            ["User", "db"].map(|column| row.get_opt(column).and_then(Result::ok))
        };
        let (own, others): (Vec<&Row>, Vec<&Row>) = listed.iter().partition(is_own);
        Ok(others.iter().any(|other| own.iter().any(|own| login(own) == login(other))))
    }
}
