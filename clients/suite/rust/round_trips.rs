//! Checks that the generated types preserve their data, which compiling alone does not show.

use crate::awkward::{Client, Error, ViewMeasures};
use crate::awkward::{Event, EventPutRejection, EventPutResponse, EventState, ViewState};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

#[track_caller]
fn round_trip<T: Serialize + DeserializeOwned>(given: Value) -> T {
    let typed: T = serde_json::from_value(given.clone()).expect("matches its type");
    assert_eq!(json!(typed), given);
    typed
}

pub fn check() {
    let state = json!({
        "type": i64::MIN, "a-b": i64::MAX, "__proto__": 1, "a_b": 2, "aB": 3, "": 4, "名前": 5,
        "a\"b": 6, "a\\b": 7, "a\nb": 8, "self": 9, "Self": 10,
    });
    assert_eq!(round_trip::<EventState>(state.clone()).type_, i64::MIN);
    round_trip::<EventPutRejection>(json!({"code": "a.b", "details": state}));
    round_trip::<EventPutRejection>(json!({"code": "a-b", "details": null}));
    assert_eq!(round_trip::<EventPutResponse>(json!("type")), EventPutResponse::Type);
    assert_eq!(
        round_trip::<EventPutResponse>(json!("new")),
        EventPutResponse::Unlisted("new".into())
    );
    round_trip::<ViewState>(json!({
        "parent": {"maybe": null, "anything": null, "children": [{}, {"maybe": u64::MAX}]},
        "left": {"right": {"left": {"size": i64::MAX}}},
        "open": {"name": "a", "further": i64::MIN},
        "shape": {"kind": "circle", "radius": i64::MAX},
        "mixed": 1.5, "pair": ["a", 1], "maps": {"a": [1]}, "empty": {},
    }));
    let grown: ViewState = serde_json::from_value(json!({"newer": 1})).expect("states may grow");
    assert_eq!(grown, ViewState::default());

    let client = crate::awkward::connect("http://127.0.0.1:1").expect("valid address");
    let event: Event = client.event("e");
    assert_eq!(event.put(round_trip(state.clone())).command().request, state);
    let _: (crate::awkward::Page, crate::awkward::Document) =
        (client.page("p"), client.document("d"));
    let named_alike = client.client("c");
    // `get` is reserved, and the command `get_` would also map to `get2`.
    assert_eq!(named_alike.get25187(Default::default()).command().command, "get");
    assert_eq!(named_alike.clone2(Default::default()).command().command, "clone");
    numbers_are_sent_unchanged_or_not_at_all(&client);
    two_groupings_of_one_field_are_refused();
}

#[tokio::main]
async fn two_groupings_of_one_field_are_refused() {
    use crate::suite::{Error, ProductFields as Product, connect, find::Period};
    let client = connect("http://127.0.0.1:1").expect("valid address");
    let days = || client.entities().product().groups().by_period(Product::NAME, Period::Day, "UTC");
    let months = days().by_period(Product::NAME, Period::Month, "UTC");
    for query in [months, days().by(Product::NAME), days().by(Product::field("name"))] {
        assert!(matches!(query.all().await, Err(Error::Invalid(_))));
    }
}

#[tokio::main]
async fn numbers_are_sent_unchanged_or_not_at_all(client: &Client) {
    let view = client.view("v");
    let series = |number| ViewMeasures { series: Some(vec![number]), ..Default::default() };
    let written = view.measures(series(1e17)).command().request.to_string();
    let read: Value = serde_json::from_str(&written).expect("valid JSON");
    assert!(read["series"][0].is_f64(), "{written}");
    let weight = ViewMeasures { weight: Some(Some(f64::NAN)), ..Default::default() };
    for request in [weight, series(f64::INFINITY), series(f64::NEG_INFINITY)] {
        let call = || view.measures(request.clone());
        assert!(matches!(call().await, Err(Error::Invalid(_))));
        assert!(matches!(client.bundle([call()]).await, Err(Error::Invalid(_))));
        assert!(matches!(client.bulk([call()]).await[..], [Err(Error::Invalid(_))]));
        let stored = json!(call().command());
        let stored: crate::awkward::Command =
            serde_json::from_value(stored).expect("valid command");
        assert!(matches!(client.send(stored).await, Err(Error::Invalid(_))));
    }
}
