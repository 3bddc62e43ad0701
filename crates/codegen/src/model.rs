//! Schemas as programming languages can say them: flat, named records. Bounds and patterns are
//! left out, so a type may allow more than its schema.

use serde_json::Value;

/// All entity types and views.
#[derive(Debug, Clone, Default)]
pub struct Api {
    /// In the order of their names.
    pub entities: Vec<Entity>,
    /// In the order of their names.
    pub views: Vec<View>,
    /// All records, each after those that it holds, unless they hold it as well.
    pub records: Vec<Record>,
}

/// An entity type.
#[derive(Debug, Clone)]
pub struct Entity {
    /// As in requests: `red_packet`.
    pub name: String,
    /// An identifier that no record has: `RedPacket`.
    pub type_name: String,
    /// Its states; a record is named like `AccountState`.
    pub state: Type,
    /// In the order of their names.
    pub commands: Vec<Command>,
}

/// A command.
#[derive(Debug, Clone)]
pub struct Command {
    /// As in requests.
    pub name: String,
    /// Whether it takes entities that do not exist.
    pub is_for_new: bool,
    /// Whether it takes those that do.
    pub is_for_existing: bool,
    /// Whether it only reads.
    pub reads: bool,
    /// A record is named like `AccountCharge`. It may be left out where it allows `null`.
    pub request: Type,
    /// A record is named like `AccountChargeResponse`.
    pub response: Type,
    /// The codes of its rejections with their details; none where it does not tell.
    pub rejects: Option<Vec<(String, Type)>>,
}

/// A view.
#[derive(Debug, Clone)]
pub struct View {
    /// As in requests.
    pub name: String,
    /// A record of `key` and the columns, named like `AccountByOwnerDocument`.
    pub document: Type,
}

/// An object whose members have names.
#[derive(Debug, Clone)]
pub struct Record {
    /// An identifier that nothing else has.
    pub name: String,
    /// Any text, of several lines too.
    pub description: Option<String>,
    /// In the order of their names.
    pub members: Vec<Member>,
    /// What further members hold, where the schema says so.
    pub others: Option<Type>,
    /// Whether it may hold itself. Each ring of records has at least one that says so.
    pub is_recursive: bool,
}

/// A member of a record.
#[derive(Debug, Clone)]
pub struct Member {
    /// As in JSON: any text.
    pub name: String,
    /// Any text, of several lines too.
    pub description: Option<String>,
    /// What it holds.
    pub holds: Type,
    /// Whether it is always there.
    pub is_required: bool,
}

/// What a value can be.
#[derive(Debug, Clone, PartialEq)]
pub enum Type {
    /// Any JSON.
    Any,
    /// `null`.
    Null,
    /// `true` or `false`.
    Boolean,
    /// A string.
    Text,
    /// A number that may have a fraction.
    Number,
    /// A whole number without a format, which is a Number to handlers.
    Integer,
    /// A BigInt to handlers.
    Int64,
    /// A BigInt to handlers, which is not negative.
    Uint64,
    /// This very string, number or boolean.
    Literal(Value),
    /// An array.
    List(Box<Type>),
    /// An object with members of any names.
    Map(Box<Type>),
    /// The record of this name.
    Record(String),
    /// One of two or more, none of which is a choice or [`Type::Any`].
    Choice(Vec<Type>),
}

impl Type {
    /// One of these; anything where there is none.
    pub fn choice(options: impl IntoIterator<Item = Type>) -> Type {
        let mut distinct = Vec::new();
        for option in options {
            for one in option.options() {
                if !distinct.contains(one) {
                    distinct.push(one.clone());
                }
            }
        }
        match distinct.len() {
            _ if distinct.contains(&Type::Any) => Type::Any,
            0 | 1 => distinct.pop().unwrap_or(Type::Any),
            _ => Type::Choice(distinct),
        }
    }

    /// Those of a choice; else itself.
    pub fn options(&self) -> &[Type] {
        if let Type::Choice(options) = self { options } else { std::slice::from_ref(self) }
    }

    /// Whether it may be `null`.
    pub fn allows_null(&self) -> bool {
        self.options().iter().any(|option| matches!(option, Type::Any | Type::Null))
    }
}
