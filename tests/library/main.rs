//! A program written against the releases, which uses everything that the library promises: every path, field,
//! variant, function and trait of `balsa::{client, ids, batch, usage}`, and since 0.3.0 of `balsa::{machine, simulation}`.
//!
//! It compiles as long as programs of that time do. They build these types field by field and match them without a
//! wildcard, so an additional field or variant breaks them as surely as a missing one: what is new gets types and
//! functions of its own. Nothing here is ever changed; what a later release promises is added.
#![cfg(not(madsim))]
#![allow(clippy::type_complexity)] // types are written out, as a program might

/// Types with these traits. All can be sent to other threads and shared among them.
macro_rules! implement {
    ($($type:ty: $($trait:ident)+;)*) => {$(
        const _: fn() = || {
            fn check<T: Send + Sync + Unpin + 'static $(+ $trait)+>() {}
            check::<$type>();
        };
    )*};
}

/// Structs with these traits and these fields: built literally, and matched without `..`.
macro_rules! structs {
    ($($name:ident $(<$life:lifetime>)?: $($trait:ident)+ { $($field:ident: $type:ty),* $(,)? })*) => {$(
        implement! { $name $(<$life>)?: $($trait)+; }
        const _: fn($($type),*) -> $name $(<$life>)? = |$($field),*| $name { $($field),* };
        const _: fn($name $(<$life>)?) = |$name { $($field: _),* }| {};
    )*};
}

/// Enums with these traits and these variants: each built, and all matched without a wildcard.
macro_rules! enums {
    ($($name:ident: $($trait:ident)+ {
        $($variant:ident $(($inner:ty))? $({ $($field:ident: $type:ty),* })?),* $(,)?
    })*) => {$(
        implement! { $name: $($trait)+; }
        $(built! { $name $variant $(($inner))? $({ $($field: $type),* })? })*
        const _: fn($name) = |value| match value {
            $($name::$variant $((any!($inner)))? $({ $($field: _),* })? => {})*
        };
    )*};
}

macro_rules! built {
    ($name:ident $variant:ident) => {
        const _: fn() -> $name = || $name::$variant;
    };
    ($name:ident $variant:ident ($inner:ty)) => {
        const _: fn($inner) -> $name = $name::$variant;
    };
    ($name:ident $variant:ident { $($field:ident: $type:ty),* }) => {
        const _: fn($($type),*) -> $name = |$($field),*| $name::$variant { $($field),* };
    };
}

/// The pattern that any value of a type matches.
macro_rules! any {
    ($type:ty) => {
        _
    };
}

/// Structs that may grow, with these traits and at least these fields.
macro_rules! open_structs {
    ($($name:ident: $($trait:ident)+ { $($field:ident: $type:ty),* $(,)? })*) => {$(
        implement! { $name: $($trait)+; }
        $(const _: fn(&$name) -> &$type = |value| &value.$field;)*
    )*};
}

/// Enums that may grow, with these traits and at least these variants.
macro_rules! open_enums {
    ($($name:ident: $($trait:ident)+ {
        $($variant:ident $(($inner:ty))? $({ $($field:ident: $type:ty),* })?),* $(,)?
    })*) => {$(
        implement! { $name: $($trait)+; }
        $(built! { $name $variant $(($inner))? $({ $($field: $type),* })? })*
    )*};
}

/// Asynchronous functions with these arguments and results. Their futures can be sent to other threads.
macro_rules! futures {
    ($($($function:ident)::+ ($($argument:ty),*) -> $output:ty;)*) => {$(
        const _: fn() = || {
            fn check(_: impl std::future::Future<Output = $output> + Send) {}
            check($($function)::+($(crate::value::<$argument>()),*));
        };
    )*};
}

/// An argument for a call that is compiled, and never run.
fn value<T>() -> T {
    unreachable!("the call is never run")
}

mod batch;
mod client;
mod client_additions;
mod ids;
mod machine;
mod proto;
mod scripted;
#[cfg(feature = "simulation")]
mod simulation;
#[path = "../support/stand_in/mod.rs"]
mod stand_in;
#[path = "../support/mod.rs"]
mod support;
mod views;
mod wire;

#[allow(dead_code)] // its `main`
#[path = "../../examples/produce_and_read.rs"]
mod example;

#[cfg(not(feature = "simulation"))]
#[test]
#[ignore = "needs a feature; run: cargo test --features simulation --test library"]
fn simulation() {
    panic!("the feature `simulation` is off");
}
