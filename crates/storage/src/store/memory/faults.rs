//! How often the simulated database fails.

/// The rate of each kind of failure, per thousand appends.
#[derive(Debug, Clone, Copy)]
pub struct Faults {
    /// A deadlock. The append does not commit.
    pub interrupted: u32,
    /// The database is read-only. The append does not commit.
    pub unavailable: u32,
    /// The outcome is unknown, and the append does not commit.
    pub lost_before: u32,
    /// The outcome is unknown, and the append commits.
    pub lost_after: u32,
    /// The outcome is unknown, and the append commits later.
    pub lands_late: u32,
    /// The outcome is unknown, the append commits, and reads then fail for a while.
    pub lost_and_away: u32,
    /// The database crashes right after the append, and is back a moment later.
    pub crashed: u32,
}

/// A database that never fails.
pub const NO_FAULTS: Faults = Faults {
    interrupted: 0,
    unavailable: 0,
    lost_before: 0,
    lost_after: 0,
    lands_late: 0,
    lost_and_away: 0,
    crashed: 0,
};
/// A database that fails often.
pub const MANY_FAULTS: Faults = Faults {
    interrupted: 50,
    unavailable: 30,
    lost_before: 60,
    lost_after: 60,
    lands_late: 60,
    lost_and_away: 30,
    crashed: 60,
};
