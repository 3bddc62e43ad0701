//! Copies the fields of a frozen section to and from the internal section, which may have more.

/// A frozen value that holds a part of the internal value `T`.
pub(super) trait Mirror<T> {
    fn read(internal: T) -> Self;

    /// Overwrites that part, and leaves the rest unchanged.
    fn write(self, internal: &mut T);
}

impl<T> Mirror<T> for T {
    fn read(internal: T) -> T {
        internal
    }

    fn write(self, internal: &mut T) {
        *internal = self;
    }
}

/// Declares frozen sections, and implements [`Mirror`] and `From` for them.
macro_rules! mirror {
    ($(
        $(#[$attribute:meta])*
        pub struct $name:ident of $internal:ty {
            $($(#[$field_attribute:meta])* pub $field:ident: $type:ty,)+
        }
    )+) => {$(
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        $(#[$attribute])*
        pub struct $name {
            $($(#[$field_attribute])* pub $field: $type,)+
        }

        impl From<$internal> for $name {
            fn from(internal: $internal) -> $name {
                $name { $($field: Mirror::read(internal.$field),)+ }
            }
        }

        impl Mirror<$internal> for $name {
            fn read(internal: $internal) -> $name {
                internal.into()
            }

            fn write(self, internal: &mut $internal) {
                $(Mirror::write(self.$field, &mut internal.$field);)+
            }
        }
    )+};
}

pub(super) use mirror;
