//! `[hooks.NAME]`.

use super::units::Secret;
use quokka_core::{CommandName, EntityType};
use quokka_platform::hooks::{self, Scheme, Verifier};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;

/// `[hooks.NAME]`: a sender of incoming webhooks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct Hook {
    /// How the sender signs. It is required.
    pub verify: Option<Verify>,
    /// The header with the signature, for [`Verify::Hmac`].
    pub header: Option<String>,
    /// The secrets. Read from `secret_file` if that is set.
    #[serde(skip_serializing)]
    pub secret: Option<Secret>,
    /// A file that holds them.
    pub secret_file: Option<PathBuf>,
    /// The command that receives deliveries, as `type.command`.
    pub run: String,
    /// The request headers that the command receives.
    pub expose: Vec<String>,
    /// How far a signed timestamp may be from the node's clock.
    #[serde(with = "humantime_serde")]
    pub tolerance: Duration,
}

/// The signature scheme of a hook.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Verify {
    /// Standard Webhooks.
    Standard,
    /// Stripe.
    Stripe,
    /// An HMAC of the body alone, as GitHub sends.
    Hmac,
}

impl Default for Hook {
    fn default() -> Hook {
        let (verify, header, secret, secret_file, run, expose) = Default::default();
        Hook {
            verify,
            header,
            secret,
            secret_file,
            run,
            expose,
            tolerance: Duration::from_secs(300),
        }
    }
}

/// Parses `type.command`.
pub(super) fn target(run: &str) -> Option<(EntityType, CommandName)> {
    let (entity_type, command) = run.split_once('.')?;
    EntityType::new(entity_type).ok().zip(CommandName::new(command).ok())
}

impl Hook {
    /// Validates the section. An error has the key and what is wrong, but never a secret.
    #[doc(hidden)]
    pub fn build(&self, name: &str) -> Result<hooks::Hook, (&'static str, String)> {
        let wrong = |key, message: &str| Err((key, message.to_owned()));
        let scheme = match (self.verify, &self.header) {
            (None, _) => return wrong("verify", "is missing; set it to standard, stripe or hmac"),
            (Some(Verify::Hmac), Some(it)) => Scheme::Hmac { header: it.to_ascii_lowercase() },
            (Some(Verify::Hmac), None) => {
                return wrong("header", "is missing; name the header that has the signature");
            }
            (Some(_), Some(_)) => return wrong("header", "applies only to verify = \"hmac\""),
            (Some(Verify::Standard), None) => Scheme::Standard,
            (Some(Verify::Stripe), None) => Scheme::Stripe,
        };
        let Some((entity_type, command)) = target(&self.run) else {
            return wrong("run", "is missing; set it to a command, such as stripe_event.receive");
        };
        let expose: Vec<String> = self.expose.iter().map(|it| it.to_ascii_lowercase()).collect();
        if let Some(name) = expose.iter().find(|name| scheme.is_secret(name)) {
            return wrong("expose", &format!("has {name}, which must not be recorded in events"));
        }
        let Some(secret) = &self.secret else {
            return wrong("secret", "is missing; set it, or set secret_file");
        };
        let key = if self.secret_file.is_some() { "secret_file" } else { "secret" };
        let expected = scheme.secrets();
        let Some(verifier) = Verifier::new(scheme, secret.expose(), self.tolerance) else {
            return wrong(key, &format!("has an invalid secret; expected {expected}"));
        };
        Ok(hooks::Hook { name: name.to_owned(), verifier, entity_type, command, expose })
    }
}
