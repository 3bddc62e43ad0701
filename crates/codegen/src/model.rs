//! A language-neutral model of schemas: flat, named records. Bounds and patterns are omitted, so a
//! type may allow more than its schema.

use serde_json::Value;

/// All entity types and views.
#[derive(Debug, Clone, Default)]
pub struct Api {
    /// Sorted by name.
    pub entities: Vec<Entity>,
    /// Sorted by name.
    pub views: Vec<View>,
    /// All records. Each comes after the records that it contains, except in cycles.
    pub records: Vec<Record>,
}

/// An entity type.
#[derive(Debug, Clone)]
pub struct Entity {
    /// The name used in requests: `red_packet`.
    pub name: String,
    /// An identifier that no record has: `RedPacket`.
    pub type_name: String,
    /// The type of its state. A record is named like `AccountState`.
    pub state: Type,
    /// Sorted by name.
    pub commands: Vec<Command>,
}

/// A command.
#[derive(Debug, Clone)]
pub struct Command {
    /// The name used in requests.
    pub name: String,
    /// Whether it accepts entities that do not exist.
    pub is_for_new: bool,
    /// Whether it accepts entities that exist.
    pub is_for_existing: bool,
    /// Whether it is read-only.
    pub reads: bool,
    /// A record is named like `AccountCharge`. The request may be omitted if it allows `null`.
    pub request: Type,
    /// A record is named like `AccountChargeResponse`.
    pub response: Type,
    /// Its rejection codes with the types of their details, or `None` if they are not declared.
    pub rejects: Option<Vec<(String, Type)>>,
}

/// A view.
#[derive(Debug, Clone)]
pub struct View {
    /// The name used in requests.
    pub name: String,
    /// A record of `key` and the columns, named like `AccountByOwnerDocument`.
    pub document: Type,
}

/// An object with named fields.
#[derive(Debug, Clone)]
pub struct Record {
    /// A unique identifier.
    pub name: String,
    /// Arbitrary text, possibly with several lines.
    pub description: Option<String>,
    /// Sorted by name.
    pub members: Vec<Member>,
    /// The type of additional fields, if the schema specifies it.
    pub others: Option<Type>,
    /// Whether it may contain itself. Every cycle of records has at least one with this flag.
    pub is_recursive: bool,
}

/// A field of a record.
#[derive(Debug, Clone)]
pub struct Member {
    /// The name in JSON, which can be any string.
    pub name: String,
    /// Arbitrary text, possibly with several lines.
    pub description: Option<String>,
    /// Its type.
    pub holds: Type,
    /// Whether it is always present.
    pub is_required: bool,
}

/// The type of a value.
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
    /// An integer without a format, which handlers see as a `Number`.
    Integer,
    /// A signed integer, which handlers see as a `BigInt`.
    Int64,
    /// An unsigned integer, which handlers see as a `BigInt`.
    Uint64,
    /// Exactly this string, number or boolean.
    Literal(Value),
    /// An array.
    List(Box<Type>),
    /// An object with arbitrary field names.
    Map(Box<Type>),
    /// The record of this name.
    Record(String),
    /// A union of two or more types, none of which is a union or [`Type::Any`].
    Choice(Vec<Type>),
}

impl Type {
    /// The union of these types, or [`Type::Any`] if there are none.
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

    /// The alternatives of a union, or else the type itself.
    pub fn options(&self) -> &[Type] {
        if let Type::Choice(options) = self { options } else { std::slice::from_ref(self) }
    }

    /// The union of its alternatives other than `null`.
    pub(crate) fn without_null(&self) -> Type {
        Type::choice(self.options().iter().filter(|option| **option != Type::Null).cloned())
    }

    /// Whether it may be `null`.
    pub fn allows_null(&self) -> bool {
        self.options().iter().any(|option| matches!(option, Type::Any | Type::Null))
    }
}
