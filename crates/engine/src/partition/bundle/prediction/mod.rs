//! What a node learns from recent transactions. All of it affects only speed.
//!
//! It predicts their `callees` (`id_pattern`) and reads those early (`prefetch`). It also learns
//! whether uncached entities exist (`guesses`), each command's share of a group (`costs`), and on
//! which node they conflict least (`gathering`).
//!
//! The ids of callees are predicted from the root's id and the request. Gathering is needed in
//! addition to routing by hot entities, because groups also collide on event ids.

pub(super) mod callees;
pub(super) mod costs;
pub(super) mod gathering;
pub(super) mod guesses;
pub(super) mod id_pattern;
pub(super) mod prefetch;
