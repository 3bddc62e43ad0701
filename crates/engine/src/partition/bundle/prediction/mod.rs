//! What a node learns from recent transactions. All of it affects only speed.
//!
//! It predicts their `callees` (`id_pattern`) and reads those early (`prefetch`). It also learns
//! whether uncached entities exist (`guesses`), each command's share of a group (`costs`), and on
//! which node they conflict least (`gathering`).

pub(super) mod callees;
pub(super) mod costs;
pub(super) mod gathering;
pub(super) mod guesses;
pub(super) mod id_pattern;
pub(super) mod prefetch;
