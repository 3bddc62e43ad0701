//! Somebody who was recognised, and the decision on what is asked.

use super::bound::Bound;
use super::claims::{self, Claim, Claims};
use super::role::Grant;
use super::rule::Right;
use quokka_core::Json;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// What names a caller among what is known of it.
pub const SUBJECT: &str = "sub";
/// The most bytes that what is known of a caller may take: it stands in each event.
pub const KNOWN_MAX: usize = 1000;

/// Somebody who was recognised.
#[derive(Debug)]
pub struct Caller {
    name: String,
    /// As handlers see it, and events record it.
    known: Json,
    grants: Vec<Grant>,
    /// When it is recognised no more by itself; none where that is left open.
    until: Option<SystemTime>,
    /// Cancelled when it is recognised no more.
    ended: CancellationToken,
}

/// What is known of a caller, as handlers see it and events record it.
#[derive(Serialize)]
struct Known<'a> {
    subject: &'a str,
    roles: &'a [String],
    claims: BTreeMap<&'a String, &'a Claim>,
}

/// Who asks, and so what is allowed.
#[derive(Debug, Clone, Default)]
pub enum Access {
    /// Nothing: nobody knows who asks.
    #[default]
    Nobody,
    /// Everything: the server asks nobody who they are, until this is cancelled.
    Open(CancellationToken),
    /// What this caller may do.
    Of(Arc<Caller>),
}

/// How far a right goes.
#[derive(Debug, PartialEq)]
pub enum Reach<'a> {
    /// Not allowed at all.
    Nothing,
    /// Allowed on every entity.
    Everything,
    /// Allowed on the entities of these grants.
    Only(Vec<&'a Grant>),
}

impl Caller {
    /// A caller of whom this is known, its name among it; none where that is more than
    /// [`KNOWN_MAX`].
    pub fn new(
        claims: &BTreeMap<String, String>,
        roles: &[String],
        grants: Vec<Grant>,
    ) -> Option<Caller> {
        Some(Caller::without_grants(&claims::from_strings(claims), roles)?.with_grants(grants))
    }

    /// Like [`Caller::new`], for claims that may be lists.
    pub(super) fn without_grants(claims: &Claims, roles: &[String]) -> Option<Caller> {
        let Claim::One(name) = claims.get(SUBJECT)?.clone() else { return None };
        let claims = claims.iter().filter(|(name, _)| *name != SUBJECT).collect();
        let known = serde_json::to_vec(&Known { subject: &name, roles, claims }).ok()?;
        let known = Json::canonical(&known).ok().filter(|known| known.len() <= KNOWN_MAX)?;
        let ended = CancellationToken::new();
        Some(Caller { name, known, grants: Vec::new(), until: None, ended })
    }

    pub(super) fn with_grants(self, grants: Vec<Grant>) -> Caller {
        Caller { grants, ..self }
    }

    /// Approximately how many bytes of memory it takes.
    pub(super) fn size(&self) -> usize {
        let bounds = self.grants.iter().flat_map(|grant| &grant.entity);
        let ids: usize = bounds.map(|bound| bound.start().len()).sum();
        self.known.len() + size_of_val(self.grants.as_slice()) + ids
    }

    /// The same caller, recognised until then, or until `ended` is cancelled.
    pub fn until(self, until: SystemTime, ended: CancellationToken) -> Caller {
        Caller { until: Some(until), ended, ..self }
    }

    /// Whether it is the same caller, who may do the same.
    pub fn is_same(&self, other: &Caller) -> bool {
        self.known == other.known && self.grants == other.grants
    }

    /// Ends what it follows: it is recognised no more.
    pub fn end(&self) {
        self.ended.cancel();
    }
}

impl Access {
    /// That of a server that asks nobody who they are.
    pub fn open() -> Access {
        Access::Open(CancellationToken::new())
    }

    /// Who asks, as handlers see it and events record it; none where nobody is asked who they are.
    pub fn caller(&self) -> Option<&Json> {
        match self {
            Access::Open(_) | Access::Nobody => None,
            Access::Of(caller) => Some(&caller.known),
        }
    }

    /// Who asks, for the log.
    pub fn name(&self) -> Option<&str> {
        match self {
            Access::Open(_) | Access::Nobody => None,
            Access::Of(caller) => Some(&caller.name),
        }
    }

    /// How far a right goes.
    pub fn reach(&self, right: Right<'_>) -> Reach<'_> {
        let caller = match self {
            Access::Nobody => return Reach::Nothing,
            Access::Open(_) => return Reach::Everything,
            Access::Of(caller) => caller,
        };
        let mut only = Vec::new();
        for grant in caller.grants.iter().filter(|grant| grant.rule.allows(right)) {
            match grant.entity {
                None => return Reach::Everything,
                Some(_) => only.push(grant),
            }
        }
        if only.is_empty() { Reach::Nothing } else { Reach::Only(only) }
    }

    /// Whether something is allowed with entities of a type.
    pub fn knows_type(&self, entity_type: &str) -> bool {
        self.has_grant(|grant| grant.rule.knows_type(entity_type))
    }

    /// Whether something is allowed, on some entities at least.
    pub fn allows(&self, right: Right<'_>) -> bool {
        self.has_grant(|grant| grant.rule.allows(right))
    }

    /// Whether something is allowed on an entity.
    pub fn allows_on(&self, right: Right<'_>, entity_id: &str) -> bool {
        self.has_grant(|grant| {
            grant.rule.allows(right)
                && grant.entity.as_ref().is_none_or(|bound| bound.holds(entity_id))
        })
    }

    fn has_grant(&self, is_wanted: impl Fn(&Grant) -> bool) -> bool {
        match self {
            Access::Nobody => false,
            Access::Open(_) => true,
            Access::Of(caller) => caller.grants.iter().any(is_wanted),
        }
    }

    /// Whether the caller is recognised no more.
    pub fn has_ended(&self) -> bool {
        match self {
            Access::Nobody => false,
            Access::Open(ended) => ended.is_cancelled(),
            Access::Of(caller) => {
                caller.ended.is_cancelled()
                    || caller.until.is_some_and(|until| until <= SystemTime::now())
            }
        }
    }

    /// Waits until the caller is recognised no more.
    pub async fn ended(&self) {
        match self {
            Access::Nobody => std::future::pending().await,
            Access::Open(ended) => ended.cancelled().await,
            Access::Of(caller) => {
                let left = caller.until.map(|until| until.duration_since(SystemTime::now()));
                let over = async {
                    match left {
                        None => std::future::pending().await,
                        Some(left) => sleep(left.unwrap_or_default()).await,
                    }
                };
                tokio::select! {
                    () = caller.ended.cancelled() => {}
                    () = over => {}
                }
            }
        }
    }
}

impl Reach<'_> {
    /// The entities that it is bound to; none where it is to none.
    pub fn bounds(&self) -> impl Iterator<Item = &Bound> {
        let grants: &[&Grant] = if let Reach::Only(grants) = self { grants } else { &[] };
        grants.iter().filter_map(|grant| grant.entity.as_ref())
    }
}
