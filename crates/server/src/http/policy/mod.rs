//! Which requests are served: authorization, rate limits, cross-origin rules and listen addresses.
//!
//! Permissions themselves are defined in `quokka_platform::access`.

mod authorization;
mod bulk_throttle;
mod cross_origin;
mod listen_address;
mod rate_limit;
mod visible_types;

pub use authorization::{ClientCertificate, Needs, authorize};
pub use bulk_throttle::{BulkThrottle, SingleCommands};
pub use listen_address::{Audience, ListenAddress};
pub use rate_limit::{ClientAddress, Rates};
pub use visible_types::{LongIds, Types};
