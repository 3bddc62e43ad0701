//! A module afresh for every command, at the price of a function call.
//!
//! A module's variables last as long as the module, and the engine keeps a module as long as its
//! realm. So that no command sees what an earlier one left in them, commands do not run on the
//! module itself: its text is rewritten into a function whose call evaluates it anew, with all that
//! it imports, and everything made by the call is garbage after the command.
//!
//! A module that surely keeps nothing needs none of this: its commands run on it as it was loaded.
//!
//! The rewriting must not change what a program means. Whatever it is not certain of is an error
//! here, found while the module loads; commands of such a module get a realm of their own each,
//! which is slower and just as right.

mod clean;
mod making;
mod rewrite;

pub use making::Forms;
