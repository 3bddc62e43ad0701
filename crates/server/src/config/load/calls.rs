//! Validates the `[calls.NAME]` and `[hooks.NAME]` sections and reads their secrets from files.

use super::ranges::{
    HEADERS, Rule, Rules, SECRETS, SECTION_RULES, are_headers, are_secrets, is_given,
};
use crate::config::{Call, Hook, Secret};
use figment::value::{Dict, Value};
use quokka_platform::calls::reserved_header;
use quokka_platform::text_file;
use quokka_platform::tls::pem;
use quokka_platform::traces::parse_headers;
use std::collections::BTreeMap;
use std::path::Path;

/// Returns every full key in these sections with its rule. An unknown key gets all rules.
pub(super) fn keys_of_sections(settings: &Value) -> Vec<(String, Result<&'static Rule, Rules>)> {
    let mut keys = Vec::new();
    for (above, rules) in SECTION_RULES {
        let sections = settings.find_ref(above).and_then(|sections| sections.deserialize().ok());
        let sections: BTreeMap<String, Dict> = sections.unwrap_or_default();
        for (name, section) in sections {
            for key in section.keys() {
                let rule = rules.iter().find(|(known, _)| known == key).map(|(_, rule)| rule);
                keys.push((format!("{above}.{name}.{key}"), rule.ok_or(rules)));
            }
        }
    }
    keys
}

/// An error has the key within the section.
pub(super) fn finish_hook(name: &str, hook: &mut Hook) -> Result<(), (&'static str, String)> {
    let secret = read(&mut hook.secret, hook.secret_file.as_deref(), is_given, "a secret");
    secret.map_err(|message| ("secret_file", message))?;
    hook.build(name).map(drop)
}

/// Calls `refuse` with the key within the section.
pub(super) fn finish_call(call: &mut Call, refuse: &mut impl FnMut(&str, String)) {
    let secret = read(&mut call.secret, call.secret_file.as_deref(), are_secrets, SECRETS);
    secret.unwrap_or_else(|message| refuse("secret_file", message));
    let headers = read(&mut call.headers, call.headers_file.as_deref(), are_headers, HEADERS);
    headers.unwrap_or_else(|message| refuse("headers_file", message));
    match (&call.url, call.any) {
        (None, false) => refuse("url", "is missing; set it, or set any = true".into()),
        (Some(_), true) => refuse("any", "url is also set; set only one of them".into()),
        _ => {}
    }
    if let Some(headers) = call.headers.as_ref().and_then(|text| parse_headers(text.expose())) {
        if call.any {
            refuse("headers", "would be sent to arbitrary hosts, because any = true".into());
        } else if let Some(name) = reserved_header(&headers) {
            refuse("headers", format!("contains {name}, which quokka sets itself"));
        }
    }
    if let Some(Err(error)) = call.ca.as_deref().map(pem::certificates) {
        refuse("ca", error.to_string());
    }
}

fn read(
    secret: &mut Option<Secret>,
    file: Option<&Path>,
    is_allowed: fn(&str) -> bool,
    allowed: &str,
) -> Result<(), String> {
    let Some(path) = file else { return Ok(()) };
    if secret.is_some() {
        return Err("the value is also set directly; set only one of them".into());
    }
    let text = text_file::read(path).map_err(|error| match path.display().to_string() {
        given if given.starts_with("whsec_") => "is a secret instead of the path of a file".into(),
        given => format!("{given} cannot be read: {error}"),
    })?;
    if !is_allowed(text.trim()) {
        return Err(format!("{} has invalid content; expected {allowed}", path.display()));
    }
    *secret = Some(Secret::new(text.trim()));
    Ok(())
}
