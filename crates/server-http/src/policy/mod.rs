//! Which requests are served: authorization, rate limits, cross-origin rules and listen addresses.
//!
//! Permissions themselves are defined in `quokka_platform::access`.

mod authorization;
mod cross_origin;
mod listen_address;
mod rate_limit;
mod visible_types;

pub(super) use authorization::{ClientCertificate, Needs, authorize};
pub(super) use listen_address::{Audience, ListenAddress};
pub(super) use rate_limit::{ClientAddress, Rates};
pub(super) use visible_types::LongIds;
pub(crate) use visible_types::Types;
