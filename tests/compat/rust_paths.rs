//! The public Rust names of each release. This module stops compiling when one of them is gone.
//!
//! Generic functions and the members of generic types are not listed, because they cannot be named without type
//! arguments. Signatures are not compared.

#![allow(unused_imports, deprecated, elided_lifetimes_in_paths, reason = "the names are only mentioned")]

/// Items of a module, or variants of an enum.
macro_rules! items {
    ($($parent:ident)::+: $($name:ident),+) => {
        use $($parent)::+::{$($name as _),+};
    };
}

/// Methods and associated constants of a type.
macro_rules! members {
    ($owner:ty: $($name:ident),+) => {
        #[allow(clippy::disallowed_methods, reason = "a released method stays")]
        const _: fn() = || { $(let _ = <$owner>::$name;)+ };
    };
}

/// Public fields of a struct.
macro_rules! fields {
    ($owner:ty: $($name:ident),+) => {
        const _: fn(&$owner) = |value| { $(let _ = &value.$name;)+ };
    };
}

include!("709a61b/rust_paths.rs");
