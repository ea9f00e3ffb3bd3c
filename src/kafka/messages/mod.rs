//! The supported Kafka messages, with the versions of each field.
//!
//! A field declared as `name: type [versions]` has its default value, or the value after `=`, in all other versions.
//! The layouts follow Apache Kafka's message definitions.

mod access;
mod admin;
mod cluster;
mod consumers;
mod queues;
mod quotas;
mod records;
mod replicas;
mod share_groups;
mod subscribers;
mod transactions;

pub use super::topic_ref::{OffsetsTopic, RecordsTopic, TopicRef};
pub use access::*;
pub use admin::*;
pub use cluster::*;
pub use consumers::*;
pub use queues::*;
pub use quotas::*;
pub use records::*;
pub use replicas::*;
pub use share_groups::*;
pub use subscribers::*;
pub use transactions::*;

use super::codec::{Field, Malformed, Reader, Writer};

macro_rules! messages {
    ($($name:ident { $($field:ident: $type:ty [$versions:expr] $(= $default:expr)?,)* })*) => { $(
        #[derive(Clone, PartialEq, Debug)]
        pub struct $name { $(pub $field: $type,)* }

        impl Default for $name {
            fn default() -> $name {
                $name { $($field: $crate::messages::or_default!($($default)?),)* }
            }
        }

        impl $crate::codec::Field for $name {
            fn read(from: &mut $crate::codec::Reader)
                -> Result<$name, $crate::codec::Malformed> {
                let version = from.version();
                $(let $field = match std::ops::RangeBounds::<i16>::contains(&($versions), &version) {
                    true => $crate::codec::Field::read(from)?,
                    false => $crate::messages::or_default!($($default)?),
                };)*
                from.skip_tagged()?;
                Ok($name { $($field,)* })
            }

            fn write(&self, into: &mut $crate::codec::Writer) {
                let version = into.version();
                $(if std::ops::RangeBounds::<i16>::contains(&($versions), &version) {
                    $crate::codec::Field::write(&self.$field, into);
                })*
                into.no_tagged();
            }

            fn heap_bytes(&self) -> usize {
                0 $(+ $crate::codec::Field::heap_bytes(&self.$field))*
            }
        }
    )* };
}

macro_rules! or_default {
    () => {
        Default::default()
    };
    ($default:expr) => {
        $default
    };
}

use {messages, or_default};

/// The `replica_id` with which a mirror asks Balsa for append times and guards: see [`balsa_batch::note`].
pub const MIRROR_REPLICA_ID: i32 = -100;

/// A nullable structure follows a byte that is negative for null.
impl<T: Nullable> Field for Option<T> {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        (i8::read(from)? >= 0).then(|| T::read(from)).transpose()
    }

    fn write(&self, into: &mut Writer) {
        self.as_ref().map_or(-1_i8, |_| 1).write(into);
        self.iter().for_each(|value| value.write(into));
    }

    fn heap_bytes(&self) -> usize {
        self.as_ref().map_or(0, T::heap_bytes)
    }
}

/// A structure that may be null.
pub trait Nullable: Field {}
impl Nullable for HeartbeatAssignment {}
impl Nullable for TopicCursor {}

/// Reads a message. What follows it is passed over, as Kafka does: librdkafka asks for all topics with some bytes too many.
pub fn read<T: Field>(mut from: Reader) -> Result<T, Malformed> {
    T::read(&mut from)
}
