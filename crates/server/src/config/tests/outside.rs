//! `[calls.NAME]` and `[hooks.NAME]`.

use super::*;

const WHSEC: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

#[test]
fn calls_are_set_by_the_file_by_variables_and_by_files_of_secrets() {
    let secrets = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secrets, format!("{WHSEC}\n{WHSEC}\n")).unwrap();
    let file = "[calls.mail]\nurl = \"https://mail.test/send\"\ntimeout = \"2s\"";
    let environment = [
        ("QUOKKA_CALLS__MAIL__SECRET", WHSEC),
        ("QUOKKA_CALLS__MAIL__HEADERS", "authorization=Bearer hush"),
        ("QUOKKA_CALLS__SHOPS__ANY", "true"),
        ("QUOKKA_CALLS__SHOPS__RUNNING_MAX", "3"),
        ("QUOKKA_CALLS__SHOPS__SECRET_FILE", secrets.path().to_str().unwrap()),
    ];
    let config = loaded(file, &environment, &Overrides::default()).unwrap();
    let (mail, shops) = (&config.calls["mail"], &config.calls["shops"]);
    assert_eq!((mail.timeout.as_secs(), mail.give_up.as_secs()), (2, 3 * 86_400));
    assert_eq!(mail.secret, Some(Secret::new(WHSEC)));
    assert_eq!((shops.any, shops.running_max), (true, 3));
    assert_eq!(shops.secret, Some(Secret::new(format!("{WHSEC}\n{WHSEC}"))));
    let printed = config.to_toml().unwrap();
    let shown = format!("{printed}{config:?}");
    assert!(!shown.contains("whsec_") && !shown.contains("hush"), "{shown}");
    assert!(from_file(&printed).unwrap_err()[0].contains("restore the real path"));
    assert_eq!(&from_file(&printed.replace("***", "send")).unwrap().calls["shops"], shops);
}

#[test]
fn errors_in_calls_are_reported_without_secrets() {
    let url = "url = 'https://mail.test'";
    for (section, expected) in [
        (String::new(), "calls.a.url (from all layers together): is missing"),
        ("url = 'ftp://mail.test'".into(), "calls.a.url (from FILE): is \"ftp:"),
        (format!("{url}\nany = true"), "calls.a.any (from all layers together): url is also"),
        (format!("{url}\nsecret = 'hush'"), "calls.a.secret (from FILE): is not allowed"),
        (format!("{url}\nsecrets = 'hush'"), "calls.a.secrets (from FILE): unknown key"),
        (format!("{url}\nheaders = {{ a = 'hush' }}"), "calls.a.headers (from FILE): is not"),
        (format!("{url}\nheaders = 'Webhook-Id=hush'"), "contains webhook-id, which quokka sets"),
        ("any = true\nheaders = 'a=hush'".into(), "would be sent to arbitrary hosts"),
        (format!("{url}\nsecret = '{WHSEC}'\nsecret_file = 'a'"), "set only one of them"),
        (format!("{url}\nsecret_file = 'Cargo.toml'"), "invalid content; expected whsec_"),
        (format!("{url}\nca = 'Cargo.toml'"), "holds no certificate"),
        (format!("{url}\nmethods = ['get']"), "allowed: a list of GET, POST"),
        (format!("{url}\nrunning_max = 0"), "is 0; allowed: a whole number from 1"),
        (format!("{url}\n[calls.'b c']\nany = true"), "calls (from FILE): is not allowed"),
    ] {
        let problems = from_file(&format!("[calls.a]\n{section}")).unwrap_err().join("\n");
        assert!(problems.contains(expected) && !problems.contains("hush"), "{problems}");
    }
}

#[test]
fn hooks_and_methods_are_loaded_and_printed_without_secrets() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "[hooks.code]\nverify = 'hmac'\nheader = 'X-Sig'\nrun = 'push.receive'")
        .unwrap();
    let environment = [
        ("QUOKKA_HOOKS__CODE__SECRET", "hush hush"),
        ("QUOKKA_HOOKS__CODE__EXPOSE", "X-Event, x-id"),
        ("QUOKKA_CALLS__PAY__URL", "https://pay.test"),
        ("QUOKKA_CALLS__PAY__METHODS", "GET,POST"),
    ];
    let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let load = |more: &[(String, String)]| {
        load_from(Some(file.path()), more.to_vec(), &Overrides::default()).unwrap()
    };
    let config = load(&environment);
    assert_eq!(config.calls["pay"].methods.as_deref().unwrap(), ["GET", "POST"]);
    assert_eq!(config.hooks["code"].build("code").unwrap().expose, ["x-event", "x-id"]);
    let printed = config.to_toml().unwrap();
    assert!(!format!("{printed}{config:?}").contains("hush"), "{printed}");
    std::fs::write(&file, printed).unwrap();
    assert_eq!(load(&environment[..1]), config);
}

#[test]
fn errors_in_hooks_are_reported_without_secrets() {
    let (run, secret) = ("run = 'event.receive'", "secret = 'whsec_hush1234'");
    let stripe = format!("verify = 'stripe'\n{run}");
    for (section, expected) in [
        (format!("{run}\n{secret}"), "hooks.a.verify (from all layers together): is missing"),
        (format!("verify = 'none'\n{run}\n{secret}"), "allowed: \"standard\" or"),
        (format!("verify = 'stripe'\n{secret}"), "hooks.a.run (from all layers together): is miss"),
        (format!("verify = 'stripe'\nrun = 'event'\n{secret}"), "allowed: an entity type and"),
        (format!("{stripe}\n{secret}\nid_headers = ['a']"), "which has no signed id"),
        (format!("verify = 'hmac'\nheader = 'a'\n{run}\nid_headers = ['A']"), "has a, which can"),
        (stripe.clone(), "hooks.a.secret (from all layers together): is missing"),
        (format!("{stripe}\nsecret = 'sk_test_hush'"), "starts with whsec_"),
        (format!("{stripe}\nsecret = ['hush']"), "hooks.a.secret (from FILE): is not allowed"),
        (format!("{stripe}\nsecret = \"whsec_hush1234\\r\""), "contains a carriage return"),
        (format!("{stripe}\nsecret_file = 'whsec_hush'"), "is a secret instead of the path"),
        (format!("{stripe}\nsecrets = 'hush'"), "unknown key; expected one of verify"),
        (format!("{stripe}\nsecret_file = 'Cargo.toml'"), "secret_file (from all layers together)"),
        (format!("{stripe}\n{secret}\nheader = 'x'"), "applies only to verify = \"hmac\""),
        (format!("{stripe}\n{secret}\nexpose = ['Authorization']"), "must not be recorded"),
        (format!("verify = 'hmac'\n{run}\n{secret}"), "hooks.a.header (from all layers together)"),
        (format!("verify = 'standard'\n{run}\n{secret}"), "at least 16 bytes in Base64"),
        (format!("{stripe}\n[hooks.'b c']\n{secret}"), "hooks (from FILE): is not allowed"),
    ] {
        let problems = from_file(&format!("[hooks.a]\n{section}")).unwrap_err().join("\n");
        assert!(problems.contains(expected) && !problems.contains("hush"), "{problems}");
    }
}

#[test]
fn the_keys_of_named_sections_are_all_explained() {
    let manuals = [
        include_str!("../../../../../docs/guides/calls.md"),
        include_str!("../../../../../docs/guides/webhooks.md"),
        include_str!("../../../../../docs/guides/deliveries.md"),
    ];
    for ((_, rules), manual) in load::SECTION_RULES.into_iter().zip(manuals) {
        for (key, _) in rules {
            assert!(FILE.contains(key) && manual.contains(&format!("`{key}`")), "{key}");
        }
    }
}
