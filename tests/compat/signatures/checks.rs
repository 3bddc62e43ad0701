//! Macros that use an item as a program would. The code that they generate never runs.

/// A value of any type.
pub(super) fn any<T>() -> T {
    unreachable!("this code only has to compile")
}

/// Compiles only if a struct literal with exactly these fields does.
macro_rules! structs {
    ($($($name:ident)::+ { $($field:ident: $type:ty),+ })*) => {
        $(const _: fn() = || {
            let _ = $($name)::+ { $($field: super::checks::any::<$type>()),+ };
        };)*
    };
}

/// Compiles only if a match on exactly these variants is exhaustive.
macro_rules! enums {
    ($($name:path { $($variant:ident $(($($item:tt)+))? $({ $($field:ident),+ })?),+ })*) => {
        $(const _: fn() = || {
            use $name as Enum;
            match super::checks::any() {
                $(Enum::$variant $(($($item)+))? $({ $($field: _),+ })? => (),)+
            }
        };)*
    };
}

/// Compiles only if each function takes these arguments, and has this result.
macro_rules! functions {
    ($($($name:ident)::+ ($($argument:ty),*) $(.$await:tt)? -> $result:ty;)*) => {
        $(const _: () = {
            async fn call() {
                let _result: $result = $($name)::+($(super::checks::any::<$argument>()),*)$(.$await)?;
            }
        };)*
    };
}
