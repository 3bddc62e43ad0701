//! Views that share code with the entity types.

use super::served::{command, until, with_views};
use crate::support::test_db::TestDb;
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_can_import_from_the_entities_directory_but_no_other() {
    for (views, up) in [("views", ".."), ("read/lists", "../..")] {
        let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
        let write = |name: &str, text: &str| {
            let path = directory.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        let import_from = |path: &str| {
            let text = format!(
                "import {{ cents }} from '{up}/{path}';
                 export default {{ from: ['account'], columns: {{ cents: 'integer' }},
                   map: ({{ entity_id, state }}) => ({{ key: entity_id, set: {{ cents: cents(state.balance) }} }}) }};"
            );
            write(&format!("{views}/account.js"), &text);
        };
        write("types/account.js", include_str!("../../../examples/bank/entities/account.js"));
        write(
            "types/lib/money.js",
            "import rate from './rate.js'; export const cents = (n) => n * rate;",
        );
        import_from("types/lib/money.js");
        let setup = db.setup().entities(&directory.path().join("types"));
        let setup = with_views(setup, &directory.path().join(views));
        // Changing an imported file rebuilds the view.
        for (rate, cents) in [(100, 300), (10, 30)] {
            write("types/lib/rate.js", &format!("export default {rate};"));
            let server = setup.start();
            command(&server, &format!("account/a{rate}/deposit"), &json!({ "amount": 3 })).await;
            until(&server, "/v1/views/account/a100", |found| found["document"]["cents"] == cents)
                .await;
        }
        write("types/lib/rate.js", "\nexport default (;");
        let summary = setup.try_start().err().unwrap();
        assert!(summary.contains(&format!("{views}/{up}/types/lib/rate.js:2")), "{summary}");
        write("other/money.js", "export const cents = () => 0;");
        import_from("other/money.js");
        let summary = setup.try_start().err().unwrap();
        assert!(summary.contains("cannot import") && summary.contains("--entities"), "{summary}");
    }
}
