//! The leader's lease on MySQL and MariaDB.

use super::failures::read_error;
use super::pool::Failure;
use super::rows::Cells;
use super::statement;
use super::store::MysqlStore;
use crate::store::error::{StoreError, mysql_is_duplicate_key};
use crate::store::lease::{read_member, write_member};
use crate::store::{Lease, LeaseStore};
use async_trait::async_trait;
use quokka_core::Term;

#[async_trait]
impl LeaseStore for MysqlStore {
    async fn lease(&self) -> Result<Option<Lease>, StoreError> {
        let rows = self
            .pool
            .query(b"SELECT holder, member, term, beat FROM quokka_lease WHERE id = 1")
            .await
            .map_err(read_error)?;
        let Some(row) = rows.into_iter().next() else { return Ok(None) };
        let mut cells = Cells::new(row);
        let holder = cells.text_or_null("holder")?.map(|holder| holder.to_string());
        let member = read_member(&cells.text("member")?)?;
        Ok(Some(Lease {
            holder,
            member,
            term: Term(cells.number("term")?),
            beat: cells.number("beat")?,
        }))
    }

    async fn swap_lease(&self, expected: Option<&Lease>, next: &Lease) -> Result<bool, StoreError> {
        match self
            .pool
            .query(statement::swap_lease(expected, next, &write_member(&next.member)?).as_bytes())
            .await
        {
            Ok(_) => {}
            Err(Failure::Sent(error)) if mysql_is_duplicate_key(&error) => return Ok(false),
            Err(failure) => return Err(read_error(failure)),
        }
        // Only this process writes itself as holder, so the row as it is now shows whether the swap
        // happened.
        Ok(self.lease().await?.as_ref() == Some(next))
    }
}
