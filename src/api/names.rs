//! Identifiers for names of any kind.

use heck::{ToSnakeCase, ToUpperCamelCase};
use std::collections::BTreeSet;

/// `red_packet` as `RedPacket`: ASCII, and a letter first.
pub fn pascal(name: &str) -> String {
    with_letter_first(ascii(name).to_upper_camel_case(), "X")
}

/// `placedAt` as `placed_at`: ASCII, and a letter first.
pub fn snake(name: &str) -> String {
    with_letter_first(ascii(name).to_snake_case(), "x")
}

fn ascii(name: &str) -> String {
    name.replace(|character: char| !character.is_ascii_alphanumeric(), "_")
}

fn with_letter_first(name: String, letter: &str) -> String {
    if name.starts_with(char::is_alphabetic) { name } else { format!("{letter}{name}") }
}

/// The identifiers of one scope.
#[derive(Debug, Default)]
pub struct Scope(BTreeSet<String>);

impl Scope {
    /// One in which these are taken.
    pub fn new(reserved: &[&str]) -> Scope {
        Scope(reserved.iter().map(|name| (*name).to_owned()).collect())
    }

    /// Takes an identifier: the wanted one, or that with the first number from 2 on that is free.
    pub fn take(&mut self, wanted: &str) -> String {
        let (mut name, mut number) = (wanted.to_owned(), 1);
        while !self.0.insert(name.clone()) {
            number += 1;
            name = format!("{wanted}{number}");
        }
        name
    }
}
