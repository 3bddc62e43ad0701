//! Selects `ring` as the only cryptography provider.

use rustls::crypto::{CryptoProvider, ring};
use std::sync::Arc;

/// Makes `ring` the default for all TLS in this process, including database drivers. Does nothing
/// if a provider is already installed.
pub fn install_provider() {
    let _ = ring::default_provider().install_default();
}

/// The provider for TLS configurations.
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
