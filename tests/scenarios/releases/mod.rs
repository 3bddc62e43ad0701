//! Releases, and the code of nodes that serve files.

mod access;
mod checks;
mod files;
mod late_node;
mod lifecycle;
mod loading;
mod nodes;

use crate::documents::*;
use crate::support::cluster::Nodes;
use crate::support::test_db::on_each_engine;

const SECRET: &str = "a-secret-for-this-test";
/// The type that [`with_hook`] delivers to.
const PAYMENT: &str = "export const id = { maxLength: 64 }; \
    export const commands = { receive: { creates: true, internal: true, handle() {} } };";

fn with_hook(setup: Setup) -> Setup {
    let hook =
        format!("{{verify='hmac',header='x-signature',secret='{SECRET}',run='payment.receive'}}");
    setup.set("hooks.pay", &hook)
}

/// A type whose command `price` records and returns this number.
fn shop(price: u32, exports: &str) -> String {
    format!(
        "export const commands = {{ price: {{ creates: 'if-missing', handle(state) {{ \
         return (state.price = {price}); }} }} }};\n{exports}"
    )
}

/// A view of `shop` whose rows have this tag.
fn tagged(tag: u32) -> String {
    format!(
        "export default {{ from: ['shop'], columns: {{ tag: 'integer' }}, \
         map: (event) => ({{ key: event.entity_id, set: {{ tag: {tag} }} }}) }};"
    )
}

/// The code of `shop` and its view `tagged`.
fn version(number: u32) -> Code {
    let code = Code(tempfile::tempdir().unwrap());
    code.write("entities/shop.js", &shop(number, ""));
    code.write("views/tagged.js", &tagged(number));
    code
}

/// The same as an upload.
fn upload(number: u32) -> Value {
    json!({"entities": {"shop.js": shop(number, "")}, "views": {"tagged.js": tagged(number)}})
}

/// A node that has no files, and accepts deploys.
fn without_files(db: &TestDb) -> Setup {
    let setup = db.setup().set("handlers.deploy", "true").set("storage.shards", "6");
    setup.set("commands.timeout", "25s").set("commands.bundle_timeout", "25s")
}

async fn elected(setups: impl IntoIterator<Item = Setup>) -> (Nodes, Vec<Api>) {
    let setups = setups.into_iter().map(|setup| setup.set("cluster.topology", "elected"));
    let cluster = Nodes::start(setups.collect()).await;
    cluster.agree(&cluster.all()).await;
    let nodes = cluster.bases().iter().map(|base| Api::at(base)).collect();
    (cluster, nodes)
}

impl Api {
    async fn deploy(&self, body: Value) -> Reply {
        self.post("admin/releases", body).await
    }

    /// Deploys these types, and overrides these checks.
    async fn deploy_types(&self, entities: Value, allow: &[&str]) -> Reply {
        self.deploy(json!({"entities": entities, "allow": allow})).await
    }

    /// Delivers a webhook to a hook of [`with_hook`].
    async fn deliver(&self, body: &str) -> Reply {
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, SECRET.as_bytes());
        let signed = ring::hmac::sign(&key, body.as_bytes());
        let request = self.0.post(format!("{}/v1/hooks/pay", self.1)).body(body.to_owned());
        let signature = data_encoding::HEXLOWER.encode(signed.as_ref());
        send(request.header("x-signature", signature)).await.unwrap()
    }

    async fn turn_off(&self) -> Reply {
        send(self.0.delete(format!("{}/v1/admin/releases", self.1))).await.unwrap()
    }

    async fn price(&self) -> Value {
        self.ok("shop/a/price", Value::Null).await["response"].clone()
    }

    /// Waits until readers see this version of the view.
    async fn shows_tag(&self, tag: u32) {
        self.until("views/tagged/a", |row| row["document"]["tag"] == tag).await;
    }

    /// Waits until the node is ready with exactly these warnings, and returns the response.
    async fn warns(&self, codes: &[&str]) -> Value {
        self.until("../health/ready", |ready| {
            let warnings = ready["warnings"].as_array().into_iter().flatten();
            ready["status"] == "ready" && warnings.map(|one| &one["code"]).eq(codes)
        })
        .await
    }

    /// Runs a subcommand against this node, and checks its exit status and output.
    #[track_caller]
    fn cli(&self, arguments: &[&str], is_fine: bool, texts: &[&str]) {
        let arguments = [arguments, &["--url", &self.1]].concat();
        let (succeeded, output) = Setup::on("sqlite:unused").run(&arguments);
        assert!(succeeded == is_fine && texts.iter().all(|text| output.contains(text)), "{output}");
    }
}
