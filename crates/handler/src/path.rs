//! Paths into documents.

/// One step of a path into a document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// A field of an object.
    Key(String),
    /// An element of an array.
    Index(usize),
}

impl Step {
    /// The length of its key; 0 for an index.
    pub fn key_bytes(&self) -> usize {
        if let Step::Key(name) = self { name.len() } else { 0 }
    }

    /// Appends it to a JSON pointer.
    pub fn write_pointer(&self, pointer: &mut String) {
        pointer.push('/');
        match self {
            Step::Key(name) => pointer.push_str(&name.replace('~', "~0").replace('/', "~1")),
            Step::Index(index) => pointer.push_str(&index.to_string()),
        }
    }
}
