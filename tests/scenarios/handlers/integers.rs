//! Fields of format `int64` and `uint64` are `BigInt` in handlers, whatever their size, and JSON
//! integers everywhere else.

use super::*;

/// Reports the type of each number, adds to it, and inserts new numbers.
const SOURCE: &str = r#"
    const cents = { type: "integer", format: "int64" };
    export const state = {
      type: "object",
      properties: { sum: cents, plain: { type: "integer" }, list: { type: "array", items: { properties: { amount: cents } } } },
      additionalProperties: { type: "object", additionalProperties: { format: "uint64" } },
    };
    const kinds = (state) => [typeof state.sum, typeof state.plain, ...(state.list ?? []).map((item) => typeof item.amount)].join(" ");
    export const commands = {
      add: {
        creates: "if-missing",
        request: { type: "object", properties: { by: cents, plain: { type: "integer" } }, required: ["by"] },
        handle(state, request) {
          const before = kinds(state);
          state.sum = (state.sum ?? 0n) + request.by;
          state.plain = (state.plain ?? 0) + (request.plain ?? 1);
          (state.list ??= []).push({ amount: request.by }, { amount: 7 });
          state.at ??= {};
          state.at[context_key(request)] = 5;
          return `${before} | ${typeof request.by}`;
        },
      },
      take: { handle(state) { return [state.list.shift().amount === 0n ? "zero" : "some", ...Object.values(state.at).map((n) => typeof n)].join(" "); } },
      kinds: { handle(state) { return kinds(state); } },
      wrong: { handle(state) { state.sum += 1; } },
      beyond: { handle(state) { state.sum = 2n ** 63n; } },
      half: { handle(state) { state.sum = 0.5; } },
    };
    const context_key = (request) => `k${request.by}`;
"#;

async fn outcomes(options: &Options) -> Vec<String> {
    let module = Module::with(SOURCE, options).await;
    let commands = [
        ("add", r#"{"by":0}"#),
        ("add", r#"{"by":9007199254740993}"#),
        ("kinds", "null"),
        ("add", r#"{"by":-9007199254740994,"plain":9007199254740993}"#),
        ("take", "null"),
        ("take", "null"),
        ("kinds", "null"),
        ("wrong", "null"),
        ("beyond", "null"),
        ("half", "null"),
        ("kinds", "null"),
        ("add", r#"{"by":9223372036854775808}"#),
    ];
    let mut shown = Vec::new();
    let mut state = Some("{}".to_owned());
    // Run each command in its own batch, then all of them in one.
    for command in commands {
        let outcome = module.run_on(state.as_deref(), &[command]).await.pop().unwrap();
        if let Some((_, after)) = show(&outcome).split_once(" {") {
            state = Some(format!("{{{after}"));
        }
        shown.push(show(&outcome));
    }
    let together: Vec<String> =
        module.run_on(Some("{}"), &commands).await.iter().map(show).collect();
    assert_eq!(together, shown);
    shown
}

#[tokio::test]
async fn integers_of_64_bits_are_big_ints_whatever_their_size() {
    let [small, large] = small_and_large();
    let plain = outcomes(&small).await;
    for (number, expected) in [
        (
            0,
            r#""undefined undefined | bigint" {"at":{"k0":5},"list":[{"amount":0},{"amount":7}],"plain":1,"sum":0}"#,
        ),
        (
            1,
            r#""bigint number bigint bigint | bigint" {"at":{"k0":5,"k9007199254740993":5},"list":[{"amount":0},{"amount":7},{"amount":9007199254740993},{"amount":7}],"plain":2,"sum":9007199254740993}"#,
        ),
    ] {
        assert_eq!(plain[number], expected);
    }
    assert!(plain[2].starts_with(r#""bigint number bigint bigint bigint bigint""#), "{}", plain[2]);
    assert!(plain[4].starts_with(r#""zero bigint bigint"#), "{}", plain[4]);
    assert!(plain[7].contains("TypeError"), "BigInt and Number do not mix: {}", plain[7]);
    for at in [8, 9] {
        assert!(plain[at].contains("/sum"), "{}", plain[at]);
    }
    assert!(plain[11].contains("/by"), "{}", plain[11]);
    // The response does not depend on whether the state is resident in the process.
    assert_eq!(outcomes(&large).await, plain);
}
