//! What new modules change for callers: `quokka check --url`.
//!
//! [`schemas`] finds how two schemas differ, and [`judge`] what that means where they are used.
//! Whether one schema holds all values of another cannot be decided in general, so keywords are
//! compared one by one, and only where the whole surely gets wider when each of them does. All else
//! is said to be undecided, and nothing is called safe on a guess.

mod judge;
mod keywords;
mod same;
mod schemas;
#[cfg(test)]
mod tests;

pub use judge::{Change, Verdict, between};
