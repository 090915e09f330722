//! Makes [`super::JobExtensions`] and its encoding from a row for each field.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::ids::JobId;

/// The encoding. The order of the variants must not change.
#[derive(Serialize, Deserialize)]
pub(super) enum Wire<E> {
    Nothing,
    RetryOf(JobId),
    /// At most one of each kind.
    Extensions(Vec<E>),
}

/// The type of a field. A field that has its default is not stored.
pub(super) trait Stored {
    /// What is stored of any other value.
    type Value;

    fn is_set(&self) -> bool;
    fn stored(&self) -> Option<Self::Value>;
    fn of(value: Self::Value) -> Self;
}

impl<T: Clone> Stored for Option<T> {
    type Value = T;

    fn is_set(&self) -> bool {
        self.is_some()
    }

    fn stored(&self) -> Option<T> {
        self.clone()
    }

    fn of(value: T) -> Self {
        Some(value)
    }
}

impl Stored for bool {
    type Value = ();

    fn is_set(&self) -> bool {
        *self
    }

    fn stored(&self) -> Option<()> {
        self.then_some(())
    }

    fn of((): ()) -> Self {
        true
    }
}

/// Implements [`Stored`] for types that are stored as they are.
macro_rules! stored_whole {
    ($([$($generic:ident)?] $type:ty),*) => {$(
        impl<$($generic: Clone + PartialEq)?> Stored for $type {
            type Value = Self;

            fn is_set(&self) -> bool {
                *self != Self::default()
            }

            fn stored(&self) -> Option<Self> {
                self.is_set().then(|| self.clone())
            }

            fn of(value: Self) -> Self {
                value
            }
        }
    )*};
}

stored_whole!([] u8, [] u64, [] String, [T] Vec<T>, [T] BTreeMap<String, T>);

macro_rules! extensions {
    ($(
        $(#[$doc:meta])* $([feature $feature:literal])?
        $variant:ident $field:ident: $type:ty, level $level:expr, cached $cached:literal $(, as $name:literal)?;
    )*) => {
        /// Fields of a job that were added after the first version.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
        #[serde(from = "Wire<Extension>")]
        pub struct JobExtensions {
            $($(#[$doc])* $(#[cfg(feature = $feature)])? pub $field: $type,)*
        }

        #[derive(Serialize, Deserialize)]
        enum Extension {
            $($(#[cfg(feature = $feature)])? $variant(<$type as Stored>::Value),)*
        }

        impl JobExtensions {
            /// Name and level of each field in use that needs a level above 0.
            fn levels(&self) -> Vec<(&'static str, u16)> {
                let mut levels = Vec::new();
                $($(#[cfg(feature = $feature)])?
                if !matches!($level, 0_u16) && self.$field.is_set() {
                    levels.push(([$($name,)? stringify!($field)][0], $level));
                })*
                levels
            }

            /// Only the fields that the result depends on.
            pub(crate) fn cached(&self) -> Self {
                Self {
                    $($(#[cfg(feature = $feature)])? $field: if $cached { self.$field.clone() } else { Default::default() },)*
                }
            }
        }

        impl Serialize for JobExtensions {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let mut extensions = Vec::new();
                $($(#[cfg(feature = $feature)])? extensions.extend(self.$field.stored().map(Extension::$variant));)*
                match extensions[..] {
                    // Encoded as an option, not as the variant with the same bytes: the ledger's digest distinguishes them,
                    // and must stay the same for entries in existing logs.
                    [] | [Extension::RetryOf(_)] => self.retry_of.serialize(serializer),
                    _ => Wire::Extensions(extensions).serialize(serializer),
                }
            }
        }

        impl From<Wire<Extension>> for JobExtensions {
            fn from(wire: Wire<Extension>) -> Self {
                let mut all = Self::default();
                match wire {
                    Wire::Nothing => {}
                    Wire::RetryOf(id) => all.retry_of = Some(id),
                    Wire::Extensions(extensions) => extensions.into_iter().for_each(|extension| match extension {
                        $($(#[cfg(feature = $feature)])? Extension::$variant(value) => all.$field = Stored::of(value),)*
                    }),
                }
                all
            }
        }
    };
}
