//! Former names of released methods. The facade cannot restore these, because only this crate can
//! add methods to [`Log`].

use super::{Catalog, Log, ReadStart};
use crate::store::StoreError;
use std::sync::Arc;

#[doc(hidden)]
impl Log {
    #[deprecated = "use `catalog`"]
    pub fn archived(&self) -> Arc<Catalog> {
        self.catalog()
    }

    #[deprecated = "use `refresh_catalog`"]
    pub async fn look_at_archive(&self) -> Result<(), StoreError> {
        self.refresh_catalog().await
    }

    #[deprecated = "use `no_rollback_since`"]
    pub fn has_gone_on_since(&self, read_start: ReadStart) -> bool {
        self.no_rollback_since(read_start)
    }
}
