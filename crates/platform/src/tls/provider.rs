//! Which library does the cryptography: ring, and no other.

use rustls::crypto::{CryptoProvider, ring};
use std::sync::Arc;

/// Has everything in this process that speaks TLS use ring, the drivers of databases included. Does
/// nothing where a choice was made before.
pub fn install_provider() {
    let _ = ring::default_provider().install_default();
}

/// What the settings of connections are built on.
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
