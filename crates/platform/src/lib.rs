//! Services that the whole process shares, and that know nothing of the event log.
//!
//! - [`access`]: authentication and authorization.
//! - [`tls`]: certificates, and connections that use them.
//! - [`calls`]: one attempt of an outgoing HTTP call, and incoming webhooks.
//! - [`http_client`]: connections to a quokka server.
//! - [`backoff`]: delays between retries.
//! - [`task`], [`supervisor`]: spawning tasks, and restarting background components.
//! - [`pacing`]: how fast background work may run.
//! - [`invariant`]: checks before irreversible writes.
//! - [`xid`]: unique ids.
//! - [`opaque`]: a box that shortens the build.
//! - [`metrics`], [`logging`], [`traces`]: telemetry.
//! - [`clock`], [`program`], [`proxy`], [`text_file`]: the time, the version of this build, proxy
//!   settings, and decoding of text files.

pub mod access;
pub mod backoff;
pub mod calls;
pub mod clock;
pub mod hooks;
pub mod http_client;
pub mod invariant;
pub mod logging;
pub mod metrics;
pub mod opaque;
pub mod pacing;
pub mod program;
pub mod proxy;
pub mod supervisor;
pub mod task;
pub mod text_file;
pub mod tls;
pub mod traces;
pub mod xid;
