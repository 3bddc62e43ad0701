//! Former paths of `quokka::develop`.

pub use crate::commands::client::run as client;
pub use crate::commands::dev::run as dev;
pub use crate::commands::new::run as new;
pub use crate::commands::replay::run as replay;
pub use crate::commands::test::run as test;
pub use crate::commands::types::run as types;
pub use crate::tools::settings::{find, ignored_entities_warning as passed_over};
