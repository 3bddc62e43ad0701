//! Who asks, and what they may do.
//!
//! - [`rule`]: what there is to allow, and the rules that allow it
//! - [`bound`]: the entities that a role is bound to, such as a customer's own
//! - [`role`]: rules by names
//! - [`caller`]: somebody who was recognised, and the decision
//! - [`callers`]: everybody who may come, and how they are recognised
//! - [`jwt`]: callers who show a JWT of a service that signs them
//! - [`token`]: secrets that callers show
//! - [`settings`]: `[auth]` of the configuration
//! - `claims`: what is known about a caller
//! - `refusal`, `warnings`: why a caller is refused or a role reaches nothing

pub mod bound;
pub mod caller;
pub mod callers;
mod claims;
pub mod jwt;
mod refusal;
pub mod role;
pub mod rule;
pub mod settings;
pub mod token;
mod warnings;

pub use caller::{Access, Caller, Reach};
pub use callers::{Callers, Credentials};
pub use refusal::Reason;
pub use rule::{Area, Right};
pub use warnings::warnings;
