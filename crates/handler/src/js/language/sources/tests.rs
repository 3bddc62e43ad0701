use super::*;
use std::os::unix::fs::symlink;

fn files(names: &[&str]) -> BTreeMap<String, String> {
    names.iter().map(|name| ((*name).to_owned(), String::new())).collect()
}

#[test]
fn typescript_is_a_module_if_it_exports_like_one() {
    let is_module = |text| EXPORT.as_ref().unwrap().is_match(text);
    for text in [
        "\u{feff}export const commands: A = {}",
        "import a from './a'; export let state = a",
        "/** a */ export default {}",
        "a\r\n  export * from './lib/a'",
        "export const { commands } = make()",
        "export { // ä\n a as commands }",
    ] {
        assert!(is_module(text), "{text}");
    }
    for text in ["// was: export const commands", "export const stateless = (state) => 1"] {
        assert!(!is_module(text), "{text}");
    }
}

#[test]
fn typescript_is_needed_if_a_module_can_reach_it() {
    let mut files = files(&["b.js", "b.ts", "lib/ring.ts", "lib/unused.js", "lib/unused.ts"]);
    files.insert("a.ts".into(), "// it's\nimport \"./lib/one\"".into());
    files.insert("lib/one.ts".into(), "import './two.js'; import '../a.ts'".into());
    files.insert("lib/two.js".into(), "import './ring.js'".into());
    let modules = vec![EntityType::trusted("a"), EntityType::trusted("b")];
    let needed = Sources { files, modules }.needed().into_keys().collect::<Vec<_>>().join(" ");
    assert_eq!(needed, "a.ts b.js lib/one.ts lib/ring.ts lib/two.js lib/unused.js");
}

#[test]
fn imports_stay_inside_the_directory() {
    let files = files(&["account.js", "lib/money.js", "lib/deep/round.js"]);
    for (base, name, expected) in [
        ("account.js", "./lib/money.js", Ok("lib/money.js")),
        ("lib/money.js", "./deep/round.js", Ok("lib/deep/round.js")),
        ("lib/deep/round.js", "../money.js", Ok("lib/money.js")),
        ("lib/deep/round.js", "../../account.js", Ok("account.js")),
        ("account.js", "./lib/../lib//./money.js", Ok("lib/money.js")),
        ("account.js", "../account.js", Err("outside")),
        ("lib/money.js", "../../etc/passwd", Err("outside")),
        ("account.js", "/etc/passwd", Err("only files of this folder")),
        ("account.js", "fs", Err("only files of this folder")),
        ("account.js", "https://example.com/a.js", Err("only files of this folder")),
        ("account.js", "./lib/other.js", Err("there is no file lib/other.js")),
        ("account.js", "./lib/money", Err("there is no file")),
        ("account.js", "./lib/money.cjs", Err("named *.js, *.mjs or *.ts")),
        ("account.js", "./lib/money.mjs", Err("there is no file")),
        ("lib/money.js", "quokka:time", Ok("quokka:time")),
    ] {
        let resolved = resolve(&files, base, name);
        match expected {
            Ok(path) => assert_eq!(resolved.as_deref(), Ok(path), "{name}"),
            Err(part) => assert!(
                resolved.as_ref().is_err_and(|error| error.contains(part)),
                "{name}: {resolved:?}"
            ),
        }
    }
}

#[test]
fn words_are_located() {
    let source = "export const commands = {\n  reopen: {},\n  open: { handel() {} },\n};\n";
    for (words, location) in [
        (&["commands"][..], Some((1, 14))),
        (&["commands", "open"], Some((3, 3))),
        (&["commands", "open", "handel"], Some((3, 11))),
        (&["commands", "open", "missing"], Some((3, 3))),
        (&["missing"], None),
        (&[""], None),
    ] {
        assert_eq!(locate(source, words), location, "{words:?}");
    }
}

#[test]
fn a_directory_is_read() {
    let directory = tempfile::tempdir().unwrap();
    let write =
        |name: &str, text: &[u8]| std::fs::write(directory.path().join(name), text).unwrap();
    let messages = || {
        Sources::read(directory.path())
            .unwrap_err()
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
    };
    assert!(messages()[0].contains("contains no module"), "{:?}", messages());
    write("account.js", b"a");
    write("readme.md", b"b");
    write(".hidden.js", b"c");
    std::fs::create_dir(directory.path().join("lib")).unwrap();
    write("lib/money.js", b"d");
    let sources = Sources::read(directory.path()).unwrap();
    assert_eq!(sources.files.keys().collect::<Vec<_>>(), ["account.js", "lib/money.js"]);
    assert_eq!(sources.modules, [EntityType::trusted("account")]);
    write("Bad-Name.js", b"");
    write("binary.js", b"\xff");
    write("zero.js", b"\0");
    assert_eq!(messages().len(), 3, "{:?}", messages());
    assert!(
        Sources::read(&directory.path().join("missing")).unwrap_err()[0]
            .message
            .contains("cannot be read")
    );
}

#[test]
fn mjs_files_are_read_only_if_they_are_named() {
    let directory = tempfile::tempdir().unwrap();
    let huge = vec![b' '; BYTES_MAX as usize + 1];
    for (name, text) in [
        ("account.js", &b"import './top.mjs'; import './lib/typed'; // not './huge.mjs'"[..]),
        ("top.mjs", b"export * from './lib/one.mjs'"),
        ("lib/one.mjs", b"import '../top.mjs'"),
        ("lib/typed.ts", b"import '../node_modules/a/index.js'"),
        ("node_modules/a/index.js", b"import './a.mjs'"),
        ("node_modules/a/a.mjs", b""),
        ("node_modules/b/index.js", b"import './b.mjs'"),
        ("node_modules/b/b.mjs", b""),
        ("tests/account.js", b"import './helper.mjs'"),
        ("tests/helper.mjs", b""),
        ("huge.mjs", &huge),
        ("Build-Script.mjs", b"\xff\0"),
        ("lib/for_views.mjs", b""),
    ] {
        let file = directory.path().join(name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    }
    let mjs = |files: &BTreeMap<String, String>| {
        let names = files.keys().filter_map(|file| file.strip_suffix(".mjs"));
        Vec::from_iter(names).join(" ")
    };
    let sources = Sources::read(directory.path()).unwrap();
    assert_eq!(sources.modules, [EntityType::trusted("account")]);
    assert_eq!(mjs(&sources.files), "huge lib/one node_modules/a/a tests/helper top");
    assert_eq!(mjs(&sources.needed()), "huge lib/one node_modules/a/a top");
    assert!(sources.files["huge.mjs"].starts_with("throw new Error(\"the sources take more"));
    assert_eq!(Sources::uploaded(sources.files.clone(), "entities"), Ok(sources));
    let sources = Sources::read_also(directory.path(), &|path| path.contains("views")).unwrap();
    assert!(sources.files.contains_key("lib/for_views.mjs"));
}

/// Writes a version of a ConfigMap and activates it, as the kubelet does.
fn publish(directory: &Path, version: &str) {
    let data = directory.join(version);
    std::fs::create_dir_all(data.join("lib/deep")).unwrap();
    for file in ["account.js", "lib/money.js", "lib/deep/round.ts"] {
        std::fs::write(data.join(file), version).unwrap();
    }
    symlink(version, directory.join("..data_tmp")).unwrap();
    std::fs::rename(directory.join("..data_tmp"), directory.join("..data")).unwrap();
}

#[test]
fn a_config_map_is_read_in_one_version() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    publish(directory, "..2026_1");
    for name in ["account.js", "lib"] {
        symlink(format!("..data/{name}"), directory.join(name)).unwrap();
    }
    let expected = |version: &str| {
        let names = ["account.js", "lib/money.js", "lib/deep/round.ts"];
        BTreeMap::from(names.map(|name| (name.to_owned(), version.to_owned())))
    };
    assert_eq!(Sources::read(directory).unwrap().files, expected("..2026_1"));
    let overtaken = Reading::of(directory, &|_| false);
    publish(directory, "..2026_2");
    assert!(!overtaken.is_current());
    assert_eq!(Sources::read(directory).unwrap().files, expected("..2026_2"));
}

#[test]
fn links_neither_leave_the_directory_nor_form_cycles() {
    let top = tempfile::tempdir().unwrap();
    let path = |name: &str| top.path().join(name);
    for file in ["outside/secret.js", "in/account.js", "in/a/one.js", "in/b/two.js"] {
        std::fs::create_dir_all(path(file).parent().unwrap()).unwrap();
        std::fs::write(path(file), "").unwrap();
    }
    for (link, target) in
        [("out", "../outside"), ("own", "."), ("a/up", ".."), ("a/b", "../b"), ("b/a", "../a")]
    {
        symlink(target, path("in").join(link)).unwrap();
    }
    let files: Vec<String> = Sources::read(&path("in")).unwrap().files.into_keys().collect();
    assert_eq!(files, ["a/b/two.js", "a/one.js", "account.js", "b/a/one.js", "b/two.js"]);
    symlink("../../outside/secret.js", path("in/b/secret.js")).unwrap();
    let problems = Sources::read(&path("in")).unwrap_err();
    assert!(problems.iter().all(|it| it.message.contains("leads out")), "{problems:?}");
}

#[test]
fn the_version_covers_the_module_and_its_imports() {
    let mut sources =
        Sources { files: files(&["a.js", "lib/b.js", "lib/c.js"]), modules: Vec::new() };
    let imports: BTreeSet<String> = ["lib/b.js".to_owned()].into();
    let version = |sources: &Sources| sources.version(&EntityType::trusted("a"), &imports);
    let first = version(&sources);
    assert_eq!(first.len(), 16);
    sources.files.insert("lib/c.js".into(), "not imported".into());
    assert_eq!(version(&sources), first);
    sources.files.insert("lib/b.js".into(), "imported".into());
    let second = version(&sources);
    assert_ne!(second, first);
    sources.files.insert("a.js".into(), "own".into());
    assert_ne!(version(&sources), second);
}
