mod outside;

use super::load::RULES;
use super::*;
use std::path::Path;

const FILE: &str = include_str!("../../../../config/quokka.toml");

/// Loads a configuration from these layers. Returns one line per error.
fn loaded(
    file: &str,
    environment: &[(&str, &str)],
    overrides: &Overrides,
) -> Result<Config, Vec<String>> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("quokka.toml");
    std::fs::write(&path, file).unwrap();
    let environment =
        environment.iter().map(|(name, value)| ((*name).to_string(), (*value).to_string()));
    load_from(Some(&path), environment, overrides).map_err(|error| {
        let short =
            |problem: &Problem| problem.to_string().replace(&path.display().to_string(), "FILE");
        error.0.iter().map(short).collect()
    })
}

fn from_file(file: &str) -> Result<Config, Vec<String>> {
    loaded(file, &[], &Overrides::default())
}

fn from_environment(name: &str, value: &str) -> Result<Config, Vec<String>> {
    loaded("", &[(name, value)], &Overrides::default())
}

#[test]
fn the_example_file_holds_exactly_the_defaults() {
    assert_eq!(from_file(FILE), Ok(Config::default()));
}

#[test]
fn the_example_file_shows_every_key_with_what_is_allowed() {
    let mut section = String::new();
    let mut comment = String::new();
    let mut shown = Vec::new();
    for line in FILE.lines() {
        let setting = line.strip_prefix("# ").unwrap_or(line);
        if let Some(name) = line.strip_prefix('[') {
            section = format!("{}.", name.trim_end_matches(']'));
        } else if let Some((name, _)) =
            setting.split_once(" = ").filter(|(name, _)| !name.contains(' '))
        {
            shown.push((format!("{section}{name}"), std::mem::take(&mut comment)));
        } else if line.is_empty() {
            comment.clear();
        } else {
            comment.push_str(setting);
            comment.push(' ');
        }
    }
    assert_eq!(
        shown.iter().map(|(key, _)| key.as_str()).collect::<Vec<_>>(),
        RULES.iter().map(|(key, _)| *key).collect::<Vec<_>>()
    );
    for ((key, comment), (_, rule)) in shown.iter().zip(RULES) {
        assert!(
            comment.contains(&rule.to_string()),
            "{key}: the comment does not say what is allowed: {rule}"
        );
    }
}

#[test]
fn every_setting_has_a_rule() {
    let mut keys = Vec::new();
    for (name, value) in load::known_keys() {
        match value.into_dict() {
            None => keys.push(name),
            // The user chooses the names of these sections.
            Some(_) if ["sinks", "calls", "hooks", "deliveries"].contains(&name.as_str()) => {
                keys.push(name)
            }
            Some(section) => keys.extend(section.keys().map(|key| format!("{name}.{key}"))),
        }
    }
    let mut rules: Vec<_> = RULES.iter().map(|(key, _)| (*key).to_string()).collect();
    rules.sort();
    keys.sort();
    assert_eq!(keys, rules);
}

#[test]
fn later_layers_win_key_by_key() {
    let file = "listen = \"127.0.0.1:1\"\n[storage]\nurl = \"sqlite:file\"\npool = 3\n[handlers]\ntime_limit = \"1s\"\nmemory_limit = \"16 MiB\"";
    let environment = [
        ("QUOKKA_STORAGE__POOL", "4"),
        ("QUOKKA_STORAGE__URL", "sqlite:environment"),
        ("QUOKKA_HANDLERS__MEMORY_LIMIT", "8388608"),
    ];
    let overrides = Overrides {
        storage: Some("sqlite:flag".into()),
        entities: Some("folder".into()),
        ..Overrides::default()
    };
    let config = loaded(file, &environment, &overrides).unwrap();
    assert_eq!(config.listen, "127.0.0.1:1");
    assert_eq!((config.storage.url.expose(), config.storage.pool), ("sqlite:flag", 4));
    assert_eq!(
        (config.handlers.time_limit, config.handlers.memory_limit),
        (Duration::from_secs(1), Size::mebibytes(8))
    );
    assert_eq!(config.entities.path.as_deref(), Some(Path::new("folder")));
    assert_eq!(config.limits, Config::default().limits);
}

#[test]
fn numeric_strings_in_the_environment_stay_strings() {
    assert_eq!(from_environment("QUOKKA_CLUSTER__NODE", "007").unwrap().cluster.node, "007");
    assert_eq!(
        from_environment("QUOKKA_ENTITIES__PATH", "true").unwrap().entities.path.as_deref(),
        Some(Path::new("true"))
    );
}

#[test]
fn numbers_without_a_default_can_be_given_in_the_environment() {
    let limits = from_environment("QUOKKA_LIMITS__CALLER_RATE", "20").unwrap().limits;
    assert_eq!(limits.caller_rate.map(std::num::NonZeroU32::get), Some(20));
}

#[test]
fn kubernetes_service_variables_are_ignored() {
    for name in [
        "QUOKKA_SERVICE_HOST",
        "QUOKKA_SERVICE_PORT_HTTP",
        "QUOKKA_PORT",
        "QUOKKA_PORT_9865_TCP_ADDR",
        "QUOKKA_DB_PORT_3306_TCP",
        "QUOKKAS",
        "QUOKKA_TOKEN",
    ] {
        assert_eq!(from_environment(name, "tcp://10.0.0.1:9865"), Ok(Config::default()), "{name}");
    }
}

#[test]
fn client_variables_are_ignored() {
    assert_eq!(from_environment("QUOKKA_CA", "ca.pem"), Ok(Config::default()));
}

#[test]
fn errors_name_the_key_its_source_and_the_allowed_values() {
    for (file, expected) in [
        (
            "[storage]\npool = 0",
            "storage.pool (from FILE): is 0; allowed: a whole number from 1 to 1000",
        ),
        (
            "[storage]\npool = -1",
            "storage.pool (from FILE): is -1; allowed: a whole number from 1 to 1000",
        ),
        (
            "[storage]\npool = \"many\"",
            "storage.pool (from FILE): is \"many\"; allowed: a whole number from 1 to 1000",
        ),
        (
            "[storage]\nshards = 5000",
            "storage.shards (from FILE): is 5000; allowed: a whole number from 1 to 4096",
        ),
        (
            "[commands]\ntimeout = \"soon\"",
            "commands.timeout (from FILE): is \"soon\"; allowed: \"10ms\" to \"10m\"",
        ),
        (
            "[commands]\ntimeout = 10",
            "commands.timeout (from FILE): is 10; allowed: \"10ms\" to \"10m\"",
        ),
        (
            "[commands]\nreuse = \"ignore\"",
            "commands.reuse (from FILE): is \"ignore\"; allowed: \"replay\" or \"refuse\"",
        ),
        (
            "[commands]\nbatch_bytes_max = \"9 MiB\"",
            "commands.batch_bytes_max (from FILE): is \"9 MiB\"; allowed: \"64 KiB\" to \"8 MiB\"",
        ),
        (
            "[limits]\nbody_max = \"5 MiB\"",
            "limits.body_max (from FILE): is \"5 MiB\"; allowed: \"1 KiB\" to \"4 MiB\"",
        ),
        (
            "[cluster]\nnode = \"a b\"",
            "cluster.node (from FILE): is \"a b\"; allowed: 1 to 64 letters, digits, '.', '_' and '-'",
        ),
        (
            "[cluster]\ntopology = \"ring\"",
            "cluster.topology (from FILE): is \"ring\"; allowed: \"single\" or \"static\" or \"elected\"",
        ),
        (
            "[cluster]\nadvertise = \"node-1:9865\"",
            "cluster.advertise (from FILE): is \"node-1:9865\"; allowed: an http URL such as",
        ),
        (
            "[cluster]\netcd = [\"a:2379\"]",
            "cluster.etcd (from FILE): is [\"a:2379\"]; allowed: a list of http URLs such as",
        ),
        (
            "[cluster]\nnodes = [{ id = \"a\", url = \"http://a\" }, { id = \"a\", url = \"http://b\" }]",
            "cluster.nodes (from all layers together): lists a twice, at http://a and at \
             http://b: node names must be unique",
        ),
        (
            "[cluster]\nnodes = [{ id = \"a\", url = \"http://h\" }, { id = \"b\", url = \"http://H:80/\" }]",
            "cluster.nodes (from all layers together): has http://H:80/ for both a and b: node \
             URLs must be unique",
        ),
        (
            "[cluster]\nnodes = [{ id = \"a\", url = \"http://[::]:1\" }]",
            "cluster.nodes (from all layers together): a: is http://[::]:1, which is a wildcard",
        ),
        (
            "[cluster]\ntopology = \"static\"\nnode = \"c\"\nnodes = [{ id = \"a\", url = \"http://a\" }, { id = \"b\", url = \"http://b\" }]",
            "cluster.nodes (from all layers together): does not list this node, whose \
             cluster.node is \"c\"; it lists a, b",
        ),
        (
            "[cluster]\ntopology = \"static\"\nnode = \"a\"\nadvertise = \"http://b\"\nnodes = [{ id = \"a\", url = \"http://a\" }]",
            "cluster.advertise (from all layers together): is http://b, but cluster.nodes has \
             http://a for this node: remove it, or use the same URL",
        ),
        (
            "[cluster]\nadvertise = \"http://0.0.0.0:9865\"",
            "cluster.advertise (from all layers together): is http://0.0.0.0:9865, which is a \
             wildcard",
        ),
        (
            "[cluster]\nadvertise = \"http://[::]:9865\"",
            "cluster.advertise (from all layers together): is http://[::]:9865, which is a \
             wildcard",
        ),
        (
            "[cluster]\nadvertise = \"http://0:9865\"",
            "cluster.advertise (from all layers together): is http://0:9865, which is a wildcard",
        ),
        (
            "[cluster]\nadvertise = \"http://a:0\"",
            "cluster.advertise (from all layers together): is http://a:0, but port 0 is not",
        ),
        (
            "[cluster]\netcd = [\"https://a:2379\"]",
            "cluster.etcd (from FILE): is [\"https://a:2379\"]; allowed: a list of http URLs such as",
        ),
        (
            "[tls]\nkey = \"k\"",
            "tls.certificate (from all layers together): a certificate requires its key: set both",
        ),
        ("[cluster]\nca = \"c\"", "cluster.ca (from all layers together): requires TLS"),
        (
            "[tls]\ncertificate = \"c\"\nkey = \"k\"\n[cluster]\nadvertise = \"http://a\"",
            "cluster.advertise (from all layers together): is http://a, but this node uses TLS",
        ),
        (
            "[tls]\ncertificate = \"c\"\nkey = \"k\"\n[cluster]\nca = \"c\"\nnode = \"a\"\nnodes = [{ id = \"a\", url = \"https://a\" }, { id = \"b\", url = \"http://b\" }]",
            "cluster.nodes (from all layers together): has http://b for b, but cluster.ca is set",
        ),
        (
            "[cluster]\nnodes = [{ id = \"a\", url = \"http://a\", port = 1 }]",
            "cluster.nodes (from FILE): is [{",
        ),
        (
            "[cluster]\ntopology = \"static\"",
            "cluster.nodes (from all layers together): is empty, but cluster.topology is \
             \"static\": list all nodes",
        ),
        (
            "[cluster]\ntopology = \"elected\"\nelection = \"etcd\"",
            "cluster.etcd (from all layers together): is empty, but cluster.election is \"etcd\"",
        ),
        (
            "listen = \"0.0.0.0:80\"\n[cluster]\ntopology = \"elected\"",
            "cluster.advertise (from all layers together): is not set, and other nodes cannot \
             reach this node at 0.0.0.0:80: set it to a URL",
        ),
        (
            "[cluster]\netcd_user = \"root\"",
            "cluster.etcd_user (from all layers together): a user requires a password: set both",
        ),
        (
            "listen = \"9865\"",
            "listen (from FILE): is \"9865\"; allowed: address:port, such as 127.0.0.1:9865 or 0.0.0.0:80",
        ),
        (
            "[storage]\ndurability = 1",
            "storage.durability (from FILE): unknown key; if it was valid before, see the upgrade guide",
        ),
        ("[storage]\npol = 1", "storage.pol (from FILE): unknown key; did you mean storage.pool?"),
        ("pool = 1", "pool (from FILE): unknown key; did you mean storage.pool?"),
        (
            "[stroage]\npool = 1",
            "stroage (from FILE): unknown key; if it was valid before, see the upgrade guide",
        ),
        (
            "storage = \"mysql://db\"",
            "storage (from FILE): is a section, not a value: set its keys, such as storage.url",
        ),
        ("[listen]\nport = 1", "listen (from FILE): is a value, not a section"),
        (
            "[limits]\ndocument_max = \"4 KiB\"",
            "limits.document_max (from all layers together): is 4 KiB, less than limits.body_max \
             (1 MiB): an event must be able to hold its request",
        ),
        (
            "[storage]\nretry_for = \"11s\"",
            "storage.retry_for (from all layers together): is longer than commands.timeout: \
             callers would time out before the retries end",
        ),
    ] {
        let problems = from_file(file).map_err(|problems| {
            problems.into_iter().filter(|problem| problem.contains(expected)).count()
        });
        assert_eq!(problems, Err(1), "{file}: {:?}", from_file(file));
    }
}

#[test]
fn the_environment_is_validated_like_the_file() {
    for (name, value, expected) in [
        (
            "QUOKKA_STORAGE__POOL",
            "0",
            "storage.pool (from the environment variable QUOKKA_STORAGE__POOL): is 0; allowed: a whole number from 1 to 1000",
        ),
        (
            "QUOKKA_STORAGE__POOL",
            "lots",
            "storage.pool (from the environment variable QUOKKA_STORAGE__POOL): is \"lots\"; allowed: a whole number from 1 to 1000",
        ),
        (
            "QUOKKA_LOG__LEVEL",
            "loud",
            "log.level (from the environment variable QUOKKA_LOG__LEVEL): is \"loud\"; allowed: error, warn",
        ),
        (
            "QUOKKA_LOG__LEVEL",
            "quokka=loud",
            "log.level (from the environment variable QUOKKA_LOG__LEVEL): is \"quokka=loud\"; allowed: error, warn",
        ),
        (
            "QUOKKA_STORAGE_URL",
            "sqlite:x",
            "storage_url (from the environment variable QUOKKA_STORAGE_URL): unknown key; did you \
             mean storage.url?",
        ),
        (
            "QUOKKA_STORAGE__SPEED",
            "9",
            "storage.speed (from the environment variable QUOKKA_STORAGE__SPEED): unknown key",
        ),
    ] {
        let problems = from_environment(name, value).unwrap_err();
        assert!(
            problems.len() == 1 && problems[0].starts_with(expected),
            "{name}={value}: {problems:?}"
        );
    }
}

#[test]
fn all_errors_are_reported_at_once() {
    let problems =
        from_file("[storage]\npool = 0\nspeed = 1\n[shutdown]\ngrace = \"1h\"").unwrap_err();
    assert_eq!(problems.len(), 3, "{problems:?}");
}

#[test]
fn a_file_that_cannot_be_read_is_named() {
    let error = load_from(Some(Path::new("no/such.toml")), [], &Overrides::default())
        .unwrap_err()
        .to_string();
    assert!(error.contains("no/such.toml: the configuration file cannot be read"), "{error}");
    let problems = from_file("[storage\npool = 1").unwrap_err();
    assert!(problems[0].starts_with("FILE: TOML parse error at line 1"), "{problems:?}");
}

#[test]
fn the_url_can_be_read_from_a_file() {
    let directory = tempfile::tempdir().unwrap();
    let secret = directory.path().join("url");
    std::fs::write(&secret, "mysql://app:hunter2@db/quokka\n").unwrap();
    let file = format!("[storage]\nurl_file = {:?}", secret.display().to_string());
    let config = from_file(&file).unwrap();
    assert_eq!(config.storage.url.expose(), "mysql://app:hunter2@db/quokka");
    let printed = config.to_toml().unwrap();
    assert_eq!(from_file(&printed), Ok(config), "the printed configuration round-trips");

    let overrides = Overrides { storage: Some("sqlite:x".into()), ..Overrides::default() };
    let config = loaded(&file, &[], &overrides).unwrap();
    assert_eq!(
        (config.storage.url.expose(), config.storage.url_file),
        ("sqlite:x", None),
        "the later layer wins"
    );

    let both = from_file(&format!("{file}\nurl = \"sqlite:x\"")).unwrap_err();
    assert!(both[0].contains("set only one of them"), "{both:?}");
    std::fs::write(&secret, "hunter2").unwrap();
    let wrong = from_file(&file).unwrap_err();
    assert!(
        wrong[0].starts_with("storage.url_file (from FILE)") && !wrong[0].contains("hunter2"),
        "{wrong:?}"
    );
}

#[test]
fn the_database_password_is_masked() {
    for (url, expected) in [
        ("mysql://app:hunter2@db:3306/quokka", "mysql://app:***@db:3306/quokka"),
        ("mysql://app:hun:te@r2@db/quokka", "mysql://app:***@db/quokka"),
        ("mysql://app@db/quokka", "mysql://app@db/quokka"),
        ("sqlite:a:b@c", "sqlite:a:b@c"),
    ] {
        let config = from_environment("QUOKKA_STORAGE__URL", url).unwrap();
        assert_eq!(config.storage.url.expose(), url);
        assert!(config.to_toml().unwrap().contains(&format!("url = \"{expected}\"")), "{url}");
        assert!(format!("{config:?}").contains(&format!("\"{expected}\"")), "{url}");
    }
    let with_slash = StorageUrl::new("mysql://app:hun/te@r2@db/quokka");
    assert_eq!(with_slash.to_string(), "mysql://app:***@db/quokka");
    let problems =
        from_environment("QUOKKA_STORAGE__URL", "postgres://app:hunter2@db/quokka").unwrap_err();
    assert!(
        problems[0].contains("postgres://app:***@db/quokka") && !problems[0].contains("hunter2"),
        "{problems:?}"
    );
}

#[test]
fn secrets_in_urls_are_never_printed() {
    for (setting, url, expected) in [
        ("calls.a.url = URL", "https://h.test/T0/hush?key=hush", "https://h.test/***"),
        ("calls.a.url = URL", "https://h.test?key=hush", "https://h.test/***"),
        ("calls.a.url = URL", "https://hush:@h.test:8/", "https://***@h.test:8/"),
        ("calls.a.url = URL", "https://h.test:8/?to=a@b&key=hush", "https://***"),
        ("calls.a.url = URL", "htps://h.test/hush", "htps://h.test/***"),
        ("calls.a.url = URL", "h.test/hush", "h.test/***"),
        ("traces.url = URL", "https://hush@h.test/otlp/hush", "https://***@h.test/***"),
        ("archive.url = URL", "s3://b/f?secret=hush", "s3://b/f?***"),
        ("sinks.a = { kind = 'redis', url = URL }", "redis://h/0?pass=hush", "redis://h/0?***"),
        ("storage.url = URL", "mysql://app@db/q?password=hush", "mysql://app@db/q?***"),
        ("storage.url = URL", "mysql://db/q?ssl-mode=REQUIRED", "mysql://db/q?ssl-mode=REQUIRED"),
        (
            "auth.jwt = { issuer = 'i', audience = 'a', keys = URL }",
            "https://u:hush@h.test/keys?apikey=hush",
            "https://u:***@h.test/keys?***",
        ),
    ] {
        let loaded = from_file(&setting.replace("URL", &format!("{url:?}")));
        let printed = loaded.map_or_else(|all| all.concat(), |config| config.to_toml().unwrap());
        assert!(printed.contains(&format!("{expected:?}")), "{url}: {printed}");
        assert!(!printed.contains("hush"), "{url}: {printed}");
    }
}

#[test]
fn the_printed_configuration_round_trips() {
    let printed = Config::default().to_toml().unwrap();
    assert!(printed.contains("# path is not set"), "{printed}");
    assert!(printed.contains("# queries_max is not set"), "{printed}");
    assert_eq!(from_file(&printed), Ok(Config::default()));
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, "sqlite:q").unwrap();
    let file = format!("archive.url = \"s3://b/f\"\nstorage.url_file = {:?}", secret.path());
    let config = from_file(&file).unwrap();
    assert_eq!(from_file(&config.to_toml().unwrap()), Ok(config));
}

#[test]
fn a_replica_is_configured_like_the_database_and_requires_mysql() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    let url = "mysql://reader:hunter2@replica/quokka";
    std::fs::write(&secret, url).unwrap();
    let primary = "storage.url = \"mysql://db/quokka\"";
    let config =
        from_file(&format!("{primary}\nstorage.replica_url_file = {:?}", secret.path())).unwrap();
    assert_eq!(config.storage.replica_url.as_ref().unwrap().expose(), url);
    assert_eq!(from_file(&config.to_toml().unwrap()), Ok(config));
    let config = from_file(&format!("{primary}\nstorage.replica_url = {url:?}")).unwrap();
    assert!(!format!("{config:?} {}", config.to_toml().unwrap()).contains("hunter2"));
    for file in [
        format!("storage.replica_url = {url:?}"),
        format!("{primary}\nstorage.replica_url = \"sqlite:copy\""),
    ] {
        let wrong = from_file(&file).unwrap_err().concat();
        assert!(wrong.starts_with("storage.replica_url") && wrong.contains("SQLite"), "{wrong}");
    }
}

#[test]
fn sizes_are_written_exactly() {
    for (bytes, text) in [
        (0, "0 B"),
        (999, "999 B"),
        (1000, "1 KB"),
        (1024, "1 KiB"),
        (64_000_000, "64 MB"),
        (8 << 20, "8 MiB"),
        (1 << 40, "1024 GiB"),
        (1_000_001, "1000001 B"),
    ] {
        let toml = format!("[commands]\ncache_max = {bytes}");
        let size = from_file(&toml).unwrap().commands.cache_max;
        assert_eq!((size.bytes(), size.to_string()), (bytes, text.to_string()));
        assert_eq!(
            from_file(&format!("[commands]\ncache_max = {text:?}")).unwrap().commands.cache_max,
            size
        );
    }
}

#[test]
fn lists_can_be_given_in_the_environment() {
    let urls = |value: &str| {
        from_environment("QUOKKA_CLUSTER__ETCD", value).map(|config| config.cluster.etcd)
    };
    let expected = Ok(vec!["http://a:2379".to_owned(), "http://b:2379".to_owned()]);
    assert_eq!(urls("http://a:2379, http://b:2379"), expected);
    assert_eq!(urls("[\"http://a:2379\", \"http://b:2379\"]"), expected);
    assert!(urls("[oops").unwrap_err()[0].contains("allowed: a list of http URLs"));
    let nodes = from_environment("QUOKKA_CLUSTER__NODES", "[{ id = \"a\", url = \"http://a:1\" }]")
        .unwrap()
        .cluster
        .nodes;
    assert_eq!(nodes, [Node { id: "a".into(), url: "http://a:1".into() }]);
}

#[test]
fn callers_can_be_given_in_the_file_and_in_the_environment() {
    let hash = "ab".repeat(32);
    let file = format!("[auth.tokens.shop]\nsha256 = \"{hash}\"\nroles = [\"service\"]");
    let expected = from_file(&file).unwrap().auth;
    assert!(!expected.is_open() && Config::default().auth.is_open());
    let tokens = format!("{{ shop = {{ sha256 = \"{hash}\", roles = [\"service\"] }} }}");
    assert_eq!(from_environment("QUOKKA_AUTH__TOKENS", &tokens).unwrap().auth, expected);
    let jwt = r#"{ issuer = "i", audience = "a", keys = "k.json" }"#;
    assert!(from_environment("QUOKKA_AUTH__JWT", jwt).unwrap().auth.jwt.is_some());
    let parts = [
        ("QUOKKA_AUTH__TOKENS__SHOP__SHA256", hash.as_str()),
        ("QUOKKA_AUTH__TOKENS__SHOP__ROLES", "[\"service\"]"),
    ];
    assert_eq!(loaded("", &parts, &Overrides::default()).unwrap().auth, expected);
}

#[test]
fn errors_in_the_auth_section_are_reported() {
    let hash = "ab".repeat(32);
    for (file, expected) in [
        ("[auth]\ntokens = 5".to_owned(), "auth.tokens"),
        ("[auth.tokens.shop]\nroles = []".to_owned(), "auth.tokens (from FILE)"),
        ("[auth.tokens.shop]\nsha256 = \"x\"\nroles = []".to_owned(), "auth.tokens.shop.sha256"),
        (
            format!("[auth.tokens.shop]\nsha256 = \"{hash}\"\nroles = [\"boss\"]"),
            "has the unknown role \"boss\"; the roles are admin, monitor, service",
        ),
        ("[auth.roles.own]\nrules = [\"reed:*\"]".to_owned(), "auth.roles.own"),
    ] {
        let errors = from_file(&file).unwrap_err().join("\n");
        assert!(errors.contains(expected), "{errors}");
    }
}

/// Even if the value that contains it is invalid.
#[test]
fn no_error_shows_a_password() {
    for file in [
        "[sinks.cache]\nkind = \"rediss\"\nurl = \"redis://u:hunter2@h\"",
        "[sinks]\ncache = [\"redis://u:hunter2@h\"]",
        "[storage]\nurl = \"postgres://u:hunter2@h\"",
        "[storage]\nurl = \"mysql://u:/hunter2@h/q\"",
        "[archive]\nurl = \"ftp://u:hunter2@h\"",
        "[cluster]\netcd = [\"http://u:hunter2@h/x y\"]",
        "[cluster]\netcd_password = [\"hunter2\"]",
        "[auth.tokens.shop]\ntoken = \"hunter2\"",
    ] {
        let errors = from_file(file).unwrap_err().join("\n");
        assert!(!errors.contains("hunter2"), "{errors}");
    }
    let config = from_file("[archive]\nurl = \"s3://key:hunter2@bucket/folder\"").unwrap();
    assert!(config.to_toml().unwrap().contains("s3://key:***@bucket/folder"));
}

#[test]
fn the_etcd_password_is_never_shown() {
    let file = "[cluster]\netcd_user = \"root\"\netcd_password = \"hunter2\"";
    let config = from_file(file).unwrap();
    assert_eq!(config.cluster.etcd_password.as_ref().map(Secret::expose), Some("hunter2"));
    assert!(!format!("{config:?}").contains("hunter2"));
    assert!(!config.to_toml().unwrap().contains("password"));
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("password");
    std::fs::write(&path, "hunter2\n").unwrap();
    let from_its_file = format!("[cluster]\netcd_user = \"root\"\netcd_password_file = {path:?}");
    assert_eq!(
        from_file(&from_its_file).unwrap().cluster.etcd_password,
        config.cluster.etcd_password
    );
    let both = format!("{from_its_file}\netcd_password = \"other\"");
    assert!(from_file(&both).unwrap_err()[0].contains("set only one of them"));
}

#[test]
fn values_that_a_program_assigns_are_checked_against_their_ranges() {
    let mut config = Config::default();
    config.calls.insert("mail".into(), Call::default());
    config.hooks.insert("card".into(), Hook::default());
    config.deliveries.insert("crm".into(), Delivery::default());
    assert_eq!(within_ranges(config.clone()), Ok(config.clone()));

    config.storage.pool = 0;
    config.limits.document_max = Size::mebibytes(64);
    config.traces.ratio = 2.0;
    config.calls.insert("mail".into(), Call { give_up: Duration::ZERO, ..Call::default() });
    let ConfigError(problems) = within_ranges(config).unwrap_err();
    let keys: Vec<&str> = problems.iter().map(|problem| problem.key.as_str()).collect();
    assert_eq!(keys, ["storage.pool", "limits.document_max", "traces.ratio", "calls.mail.give_up"]);
    assert_eq!(
        problems[0].to_string(),
        "storage.pool (from the program): is 0; allowed: a whole number from 1 to 1000"
    );
}
