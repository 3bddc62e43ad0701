//! Finds roles that cannot work as configured, for `quokka check` and the server's log.

use super::caller::SUBJECT;
use super::claims;
use super::role::Roles;
use super::settings::Auth;

/// One line for each role that is bound to entities and gives one of its holders none.
pub fn warnings(auth: &Auth) -> Vec<String> {
    let Ok(roles) = Roles::new(&auth.roles) else { return Vec::new() };
    let tokens = auth.tokens.iter().map(|(name, it)| ("tokens", name, &it.roles, &it.claims));
    let certificates =
        auth.certificates.iter().map(|(name, it)| ("certificates", name, &it.roles, &it.claims));
    let (mut found, mut assigned) = (Vec::new(), Vec::new());
    for (section, name, own, claims) in tokens.chain(certificates) {
        let mut claims = claims.clone();
        claims.entry(SUBJECT.to_owned()).or_insert_with(|| name.clone());
        roles.grants_for(own, &claims::from_strings(&claims), &mut |role, gap| {
            found.push(format!("auth.{section}.{name}: role {role}: {gap}"));
        });
        assigned.extend(own);
    }
    let Some(jwt) = &auth.jwt else { return found };
    // `roles_claim` can name any role, but one that a token or certificate has may be just for it.
    let is_for_jwts = |role: &&String| {
        jwt.roles.contains(role) || jwt.roles_claim.is_some() && !assigned.contains(role)
    };
    for role in auth.roles.keys().filter(is_for_jwts) {
        let is_missing = |claim: &&str| *claim != SUBJECT && !jwt.claims.iter().any(|c| c == claim);
        found.extend(roles.claims_of(role).filter(is_missing).map(|claim| {
            format!(
                "auth.roles.{role} allows nothing to callers with a JWT: add {claim:?} to \
                 auth.jwt.claims"
            )
        }));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(callers: &str) -> Vec<String> {
        let text = format!(
            r#"allow_open = false
            roles.team = {{ rules = ["read:a"], entity = "{{tenant}}-*" }}
            roles.own = {{ rules = ["read:a"], entity = "{{sub}}" }}
            roles.rows = {{ rules = ["view:v.owner"], entity = "{{sub}}" }}
            {callers}"#
        );
        let mut table: toml::Table = text.parse().unwrap();
        for section in ["tokens", "certificates"] {
            table.entry(section).or_insert(toml::Table::new().into());
        }
        warnings(&table.try_into().unwrap())
    }

    #[test]
    fn roles_that_reach_nothing_are_named() {
        let jwt = |more| format!("jwt = {{ issuer = 'i', audience = 'a', keys = 'k', {more} }}");
        let till = |more| format!("certificates.till = {{ roles = ['team'], claims = {more} }}");
        let add_tenant =
            Some("auth.roles.team allows nothing to callers with a JWT: add \"tenant\"");
        for (callers, expected) in [
            (jwt("roles = ['team']"), add_tenant),
            (jwt("roles_claim = 'roles'"), add_tenant),
            (jwt("roles = ['team'], claims = ['tenant']"), None),
            (jwt("roles = ['own']"), None),
            (jwt("roles_claim = 'roles'") + "\n" + &till("{ tenant = 'a' }"), None),
            (
                till("{}"),
                Some("auth.certificates.till: role team: the claim \"tenant\" is missing"),
            ),
            (till("{ tenant = 'a-b' }"), Some("contains the separator \"-\"")),
            ("certificates.'a.b'.roles = ['own']".into(), Some("not a valid entity id")),
            ("certificates.'a.b'.roles = ['rows']".into(), None),
        ] {
            match (of(&callers).as_slice(), expected) {
                ([], None) => {}
                ([line], Some(part)) if line.contains(part) => {}
                (found, _) => panic!("{callers}: {found:?}"),
            }
        }
    }
}
