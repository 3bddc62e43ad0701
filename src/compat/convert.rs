//! Conversions between a frozen type and its internal counterpart.

/// Implements `From` for each pair of structs, by converting the listed fields. The target's other
/// fields follow a semicolon, as a closure on the source for each.
macro_rules! convert {
    ($($source:ty => $target:ty {
        $($field:ident),+ $(; $($other:ident: |$from:pat_param| $value:expr),+)?
    })+) => {
        $(impl From<$source> for $target {
            fn from(source: $source) -> Self {
                $($(let $other = {
                    let $from = &source;
                    $value
                };)+)?
                Self { $($field: source.$field.into(),)+ $($($other),+)? }
            }
        })+
    };
}

/// Declares methods of a newtype that call the methods of the same name, or of the name after `=`,
/// on the type that it wraps. All of them are asynchronous.
macro_rules! delegate {
    ($($name:ident $(= $target:ident)? ($($argument:ident: $type:ty),*) -> $result:ty;)+) => {
        $(pub async fn $name(&self, $($argument: $type),*) -> $result {
            delegate!(@call self.0, $($target)? $name, $($argument),*).await
        })+
    };
    (@call $inner:expr, $target:ident $($_name:ident)?, $($argument:ident),*) => {
        $inner.$target($($argument),*)
    };
}

pub(super) use {convert, delegate};
