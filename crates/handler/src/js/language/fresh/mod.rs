//! Gives each command a fresh instance of its module, for the cost of a function call.
//!
//! Module-level variables live as long as the realm, so one command could see what an earlier one
//! left in them. To prevent that, the source is rewritten into a function. Each call re-evaluates
//! the module and its imports, and everything that it creates is garbage after the command.
//!
//! A module that is provably stateless skips this, and its commands run on the loaded instance.
//!
//! The rewrite must preserve semantics, so it fails at load time on anything that it is unsure of.
//! Each command of such a module gets its own realm, which is slower but equally correct.

mod import_order;
mod rewrite;
mod stateless;

pub(super) use import_order::Forms;
