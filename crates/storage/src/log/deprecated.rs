//! Former names of released methods. The facade cannot restore these, because only this crate can
//! add methods to [`Log`].

use super::{Catalog, Log};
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
}
