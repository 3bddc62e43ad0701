//! Tables of changes, and a check of the verdicts against a validator.

use super::{Change, Verdict, between};
use crate::Declared;
use serde_json::{Value, json};

/// Parses JSON in which names and strings need no quotes.
fn loose(text: &str) -> Value {
    let word = regex::Regex::new(r"[$#A-Za-z^_][\w$#/^-]*").unwrap();
    let quoted = word.replace_all(text, |found: &regex::Captures<'_>| match &found[0] {
        word @ ("true" | "false" | "null") => word.to_owned(),
        word => format!("{:?}", if word == "NULL" { "null" } else { word }),
    });
    serde_json::from_str(&quoted).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn changes(old: Value, new: Value) -> Vec<Change> {
    let [old, new] = [old, new].map(|it| serde_json::from_value::<Declared>(it).unwrap());
    between(&old, &new)
}

/// The worst verdict on a schema as a request, as a response and as a state; `-` for no change.
fn verdicts(old: &Value, new: &Value) -> [&'static str; 3] {
    let wrappers: [fn(&Value) -> Value; 3] = [
        |schema| json!({"commands": {"c": {"request": schema}}}),
        |schema| json!({"commands": {"c": {"response": schema}}}),
        |schema| json!({"commands": {"c": {}}, "state": schema}),
    ];
    wrappers.map(|wrap| {
        let [old, new] = [old, new].map(|schema| json!({"entities": {"t": wrap(schema)}}));
        let found = changes(old, new);
        [(Verdict::Breaks, "breaks"), (Verdict::Undecided, "?"), (Verdict::Safe, "safe")]
            .into_iter()
            .find(|(verdict, _)| found.iter().any(|change| change.verdict == *verdict))
            .map_or("-", |(_, word)| word)
    })
}

/// Old schema | new schema | as request, response, state. `NULL` is the name of the type.
const SCHEMAS: &str = "
{type:string} | {type:[string],description:words,x-any:1} | - - -
{required:[a,b],enum:[1,2]} | {required:[b,a],enum:[2,1]} | - - -
{minLength:0,uniqueItems:false,type:string} | {type:string} | - - -
{type:integer} | {type:number} | safe breaks breaks
{type:[string,NULL]} | {type:string} | breaks breaks safe
{type:string} | {type:integer} | breaks breaks breaks
{type:string} | {type:[string,integer],minimum:1} | safe breaks breaks
{type:integer} | true | safe breaks breaks
true | {type:integer} | breaks breaks safe
{type:integer} | false | breaks breaks safe
{enum:[a,b]} | {enum:[a,b,1]} | safe breaks breaks
{enum:[a,b]} | {const:a} | breaks breaks safe
{enum:[a,1]} | {enum:[a,1,b],type:string} | breaks breaks breaks
{maximum:10} | {maximum:11} | safe breaks breaks
{minimum:1} | {minimum:1.5} | breaks breaks safe
{maximum:9007199254740993} | {maximum:9007199254740992} | breaks breaks safe
{type:string} | {type:string,maxLength:5} | breaks breaks safe
{multipleOf:10} | {multipleOf:5} | safe breaks breaks
{multipleOf:10} | {multipleOf:3} | breaks breaks breaks
{multipleOf:0.1} | {multipleOf:0.5} | ? ? ?
{pattern:^a} | {pattern:^ab} | ? ? ?
{format:int64} | {format:uint64} | breaks breaks breaks
{format:date} | {format:date-time} | ? ? ?
{additionalProperties:false} | {properties:{a:{}},additionalProperties:false} | safe safe safe
{type:object} | {type:object,properties:{a:{type:string}}} | ? safe safe
{type:object} | {type:object,properties:{a:{}},required:[a]} | breaks breaks safe
{properties:{a:{}}} | {properties:{a:{}},required:[a]} | breaks breaks safe
{properties:{a:{}},required:[a]} | {properties:{a:{}}} | safe breaks breaks
{properties:{a:{}},additionalProperties:false} | {additionalProperties:false} | breaks breaks breaks
{properties:{a:{},b:{}}} | {properties:{b:{}}} | ? breaks breaks
{type:object,additionalProperties:false} | {type:object} | safe safe safe
{type:object} | {type:object,additionalProperties:false} | breaks breaks safe
{additionalProperties:{maximum:1}} | {additionalProperties:{maximum:2}} | safe breaks breaks
{additionalProperties:{maximum:2}} | {additionalProperties:{maximum:2},properties:{a:{maximum:1}}} | breaks breaks safe
{patternProperties:{^a:{maximum:1}}} | {patternProperties:{^a:{maximum:2}}} | ? ? ?
{items:{maximum:1}} | {items:{maximum:2}} | safe breaks breaks
{items:{maximum:2}} | {items:{maximum:2},prefixItems:[{maximum:1}]} | breaks breaks safe
{type:string} | {anyOf:[{type:NULL},{type:string}]} | safe breaks breaks
{anyOf:[{type:NULL},{type:string}]} | {oneOf:[{type:string},{type:NULL}]} | - - -
{anyOf:[{type:NULL},{type:integer}]} | {anyOf:[{type:number},{type:NULL}]} | safe breaks breaks
{anyOf:[{maximum:1},{minimum:5}]} | {anyOf:[{maximum:2},{minimum:6}]} | ? ? ?
{oneOf:[{maximum:1},{minimum:2}]} | {oneOf:[{maximum:2},{minimum:2}]} | ? ? ?
{oneOf:[{type:object,properties:{a:{const:1}},required:[a]}]} | {oneOf:[{type:object,properties:{a:{const:1}},required:[a]},{type:object,properties:{a:{const:2}},required:[a]}]} | safe breaks breaks
{allOf:[{maximum:1},{minimum:0}]} | {allOf:[{maximum:2},{minimum:0}]} | safe breaks breaks
{maximum:1} | {allOf:[{maximum:1}]} | ? ? ?
{not:{maximum:1}} | {not:{maximum:2}} | ? ? ?
{if:{minimum:1},then:{maximum:1}} | {if:{minimum:2},then:{maximum:1}} | ? ? ?
{properties:{a:{}},unevaluatedProperties:false} | {unevaluatedProperties:false} | ? ? ?
{items:{maximum:1}} | {items:{$ref:#a},$defs:{a:{$anchor:a,maximum:1}}} | - - -
{$ref:#/$defs/a,$defs:{a:{maximum:1}}} | {$ref:#/$defs/a,$defs:{a:{maximum:2}}} | safe breaks breaks
{not:{$ref:#/$defs/a},$defs:{a:{maximum:1}}} | {not:{$ref:#/$defs/a},$defs:{a:{maximum:2}}} | ? ? ?
{items:{$ref:#},maxItems:1} | {items:{$ref:#},maxItems:2} | safe breaks breaks
{items:{not:{$ref:#}},maxItems:1} | {items:{not:{$ref:#}},maxItems:2} | ? breaks breaks
{$dynamicAnchor:a,items:{$dynamicRef:#a}} | {$dynamicAnchor:a,items:{$dynamicRef:#a},maxItems:1} | ? ? ?
";

fn rows(table: &str) -> impl Iterator<Item = (Value, Value, &str)> {
    table.trim().lines().map(|row| {
        let [old, new, expected] = row.split(" | ").collect::<Vec<_>>()[..] else {
            panic!("{row}")
        };
        (loose(old), loose(new), expected)
    })
}

#[test]
fn verdict_depends_on_how_the_schema_is_used() {
    for (old, new, expected) in rows(SCHEMAS) {
        assert_eq!(verdicts(&old, &new).join(" "), expected, "{old} to {new}");
    }
}

#[test]
fn safe_changes_keep_all_valid_requests_valid() {
    let schemas: Vec<Value> = rows(SCHEMAS).flat_map(|(old, new, _)| [old, new]).collect();
    let values = loose(
        "[null,true,-1,0,0.5,1,1.5,2,3,5,6,10,11,9007199254740993,a,b,ab,abcdefg,[],[1],[2],[2,2],
          [[]],[[],[]],[[[],[]]],{},{a:1},{a:2},{a:x},{b:2},{a:1,b:1}]",
    );
    let fitting = |schema: &Value| -> Vec<bool> {
        let validator = jsonschema::draft202012::new(schema).unwrap();
        values.as_array().unwrap().iter().map(|value| validator.is_valid(value)).collect()
    };
    let all: Vec<_> = schemas.iter().map(|schema| (schema, fitting(schema))).collect();
    for (old, did) in &all {
        for (new, does) in &all {
            if let Some(lost) = did.iter().zip(does).position(|(did, does)| *did && !does) {
                let [request, ..] = verdicts(old, new);
                assert!(["breaks", "?"].contains(&request), "{old} to {new}: {}", values[lost]);
            }
        }
    }
}

/// Old command | new command | report.
const COMMANDS: &str = "
{is_for_new:true} | {} | no longer accepts entities that do not exist: breaks callers
{} | {is_for_existing:true} | now accepts entities that exist; callers may rely on `entity-exists`: cannot tell
{} | {reads:true} | is now read-only and records nothing: breaks callers
{reads:true} | {} | is no longer read-only: breaks callers
{request:{type:object}} | {request:{type:object,properties:{currency:{}},required:[currency]}} | `/currency` of the request is new and required: breaks callers
{} | {response:{type:object}} | the response now has a schema; recorded responses may not match it: cannot tell
{response:{maximum:2}} | {response:{maximum:1}} | the response changed maximum from 2 to 1; a retry gets its original response, which has the old schema: breaks callers
{reads:true,response:{maximum:2}} | {reads:true,response:{maximum:1}} | the response changed maximum from 2 to 1: safe
{rejects:{}} | {rejects:{low:true}} | can reject with `low`: breaks callers
{rejects:{low:true}} | {rejects:{}} | no longer rejects with `low`, but a retry can still get it: breaks callers
{reads:true,rejects:{low:true}} | {reads:true,rejects:{}} | no longer rejects with `low`: safe
{rejects:{}} | {} | no longer declares its rejections: breaks callers
{} | {rejects:{}} | declares its rejections; recorded ones may differ: cannot tell
{rejects:{low:{type:object}}} | {rejects:{low:{type:object,properties:{a:{}}}}} | `/a` of the rejection `low` is new: safe
{rejects:{low:{type:integer}}} | {rejects:{low:{type:string}}} | the rejection `low` changed from integer to string: breaks callers
";

/// Old modules | new modules | report.
const MODULES: &str = "
{} | {entities:{t:{}}} | t: new: safe
{entities:{t:{commands:{c:{}}}}} | {} | t: removed: breaks callers
{entities:{t:{},u:{}}} | {entities:{u:{commands:{c:{}}}}} | u.c: new: safe
{entities:{t:{commands:{c:{}}}}} | {entities:{t:{}}} | t.c: removed: breaks callers
{entities:{t:{id_max:20,commands:{c:{}}}}} | {entities:{t:{id_max:36,commands:{c:{}}}}} | t: maximum id length changed from 20 to 36: safe
{entities:{t:{id_max:36,commands:{c:{}}}}} | {entities:{t:{id_max:20,commands:{c:{}}}}} | t: maximum id length changed from 36 to 20: breaks callers
{} | {views:{v:{}}} | view v: new: safe
{views:{v:{}}} | {} | view v: removed: breaks callers
{views:{v:{a:time}}} | {views:{v:{a:time,b:json}}} | view v, column b: new: safe
{views:{v:{a:time}}} | {views:{v:{}}} | view v, column a: removed: breaks callers
{views:{v:{a:integer}}} | {views:{v:{a:number}}} | view v, column a: changed from integer to number: breaks callers
{entities:{t:{}}} | {entities:{t:{}},views:{_t:{a:time}}} | t: is now queryable: safe
{entities:{t:{}},views:{_t:{a:time}}} | {entities:{t:{}}} | t: is no longer queryable: breaks callers
{} | {entities:{t:{}},views:{_t:{}}} | t: new: safe
{entities:{t:{commands:{c:{}}}},views:{_t:{}}} | {} | t: removed: breaks callers
{entities:{t:{}},views:{_t:{}}} | {entities:{t:{}},views:{_t:{a:time}}} | t, query column a: new: safe
{entities:{t:{}},views:{_t:{a:time}}} | {entities:{t:{}},views:{_t:{}}} | t, query column a: removed; queries can still name it: safe
{entities:{t:{}},views:{_t:{a:time}}} | {entities:{t:{}},views:{_t:{a:string}}} | t, query column a: changed from time to string; queries may match differently: cannot tell
";

#[test]
fn each_change_is_reported_in_one_line() {
    let report = |old, new| -> Vec<String> {
        let lines = changes(old, new).into_iter();
        lines.map(|Change { words, verdict }| format!("{words}: {verdict}")).collect()
    };
    for (old, new, expected) in rows(MODULES) {
        assert_eq!(report(old, new), [expected]);
    }
    for (old, new, expected) in rows(COMMANDS) {
        let [old, new] = [old, new].map(|it| json!({"entities": {"t": {"commands": {"c": it}}}}));
        assert_eq!(report(old, new), [format!("t.c: {expected}")]);
    }
}
