//! How a group of transactions differs from one of bundles: in what is checked before it runs
//! (`prepare`), and in that it finds its entities (`loaded`) while it runs in `rounds`.

pub(super) mod loaded;
pub(super) mod prepare;
pub(super) mod rounds;
#[cfg(test)]
mod tests;
