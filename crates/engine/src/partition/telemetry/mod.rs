//! What operators learn about commands: their `metrics`, their `trace`, and whether they `failed`.

pub(super) mod failed;
pub(super) mod metrics;
pub(super) mod trace;
