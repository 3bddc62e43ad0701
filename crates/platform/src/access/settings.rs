//! `[auth]` of the configuration, as it is written.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `[auth]`: who may ask, and what.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Auth {
    /// Whether a server that others can reach may serve everybody.
    pub allow_open: bool,
    /// `[auth.tokens.NAME]`: callers who show a token.
    pub tokens: BTreeMap<String, Token>,
    /// `[auth.certificates.NAME]`: callers who show a certificate with this name.
    pub certificates: BTreeMap<String, Certificate>,
    /// `[auth.jwt]`: callers who show a JWT.
    pub jwt: Option<Jwt>,
    /// `[auth.roles.NAME]`: what callers may do.
    pub roles: BTreeMap<String, Role>,
}

/// A caller who shows a token.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Token {
    /// Of the token, in hexadecimal digits: the token itself is kept nowhere.
    pub sha256: String,
    /// What the caller may do.
    pub roles: Vec<String>,
    /// What else is known of the caller, for roles that are bound to entities and for handlers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<String, String>,
}

/// A caller who shows a certificate that `tls.client_ca` has signed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Certificate {
    /// What the caller may do.
    pub roles: Vec<String>,
    /// As those of [`Token`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<String, String>,
}

/// Callers who show a JWT.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Jwt {
    /// Who signs the tokens: their `iss`.
    pub issuer: String,
    /// Whom they are for: their `aud`, or `client_id:ID` for tokens that have `client_id` instead.
    pub audience: String,
    /// The file or URL of the issuer's JSON Web Key Set, or of its discovery document.
    pub keys: String,
    /// What every such caller may do.
    #[serde(default)]
    pub roles: Vec<String>,
    /// The claim that names further roles. Dots lead into nested objects, as in `claims`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles_claim: Option<String>,
    /// The claims besides `sub` that are known of a caller, for roles and handlers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<String>,
}

/// What callers may do.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Role {
    /// Such as `command:account.*`.
    pub rules: Vec<String>,
    /// The entities that the rules are for, such as `{sub}` or `{tenant}-*`; all where it is left
    /// out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entity: Option<String>,
}

impl Auth {
    /// Whether the server asks nobody who they are.
    pub fn is_open(&self) -> bool {
        self.tokens.is_empty() && self.certificates.is_empty() && self.jwt.is_none()
    }
}
