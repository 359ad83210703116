//! The releases of the service: the original one, each change to it, and a repair.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::service::{Replica, Servers};

/// What the second release changes. Fields change in events, saga inputs and pipeline payloads at
/// once, and steps in both the saga and the pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    NewType,
    NewVariant,
    OptionalField,
    RequiredField,
    NewStep,
    RemovedType,
    RemovedField,
    RemovedStep,
    RenamedType,
    RenamedField,
    RenamedStep,
}

impl Change {
    pub(super) const ALL: [Self; 11] = [
        Self::NewType,
        Self::NewVariant,
        Self::OptionalField,
        Self::RequiredField,
        Self::NewStep,
        Self::RemovedType,
        Self::RemovedField,
        Self::RemovedStep,
        Self::RenamedType,
        Self::RenamedField,
        Self::RenamedStep,
    ];

    fn types(self) -> &'static [Type] {
        match self {
            Self::NewType => &[Type::Posted, Type::Corrected, Type::Reversed],
            Self::RemovedType => &[Type::Posted],
            Self::RenamedType => &[Type::Posted, Type::Reversed],
            _ => ORIGINAL_TYPES,
        }
    }

    fn steps(self) -> Steps {
        match self {
            Self::NewStep => &["check", "redact"],
            Self::RemovedStep => &[],
            Self::RenamedStep => &["verify"],
            _ => ORIGINAL_STEPS,
        }
    }
}

/// The event types. All of them carry an entry.
#[derive(Clone, Copy, Debug)]
pub(super) enum Type {
    Posted,
    Corrected,
    Reversed,
}

/// The steps before the last one of the saga and of the pipeline.
pub(super) type Steps = &'static [&'static str];

const ORIGINAL_TYPES: &[Type] = &[Type::Posted, Type::Corrected];
const ORIGINAL_STEPS: Steps = &["check"];

#[derive(Clone, Copy, Debug)]
pub(super) enum Release {
    Original,
    Changed(Change),
    /// The original, with partitions for its subscription.
    Partitioned,
    /// Has a new event type, and shares transactions in its subscription.
    Sharing {
        partitions: Option<u32>,
    },
    /// Reads what either release wrote, and runs the steps of both.
    Repair(Change),
}

impl Release {
    pub(super) async fn start(self, servers: &Servers) -> Replica {
        match self {
            Self::Original => {
                Replica::start::<Original>(servers, ORIGINAL_TYPES, &[ORIGINAL_STEPS]).await
            }
            Self::Partitioned => {
                let servers = Servers { partitions: Some(8), ..servers.clone() };
                Replica::start::<Original>(&servers, ORIGINAL_TYPES, &[ORIGINAL_STEPS]).await
            }
            Self::Sharing { partitions } => {
                let servers = Servers { partitions, shares: true, ..servers.clone() };
                Replica::start::<Original>(&servers, Change::NewType.types(), &[ORIGINAL_STEPS])
                    .await
            }
            Self::Changed(change) => {
                let (types, steps) = (change.types(), &[change.steps()]);
                match change {
                    Change::NewVariant => Replica::start::<Variant>(servers, types, steps).await,
                    Change::OptionalField => {
                        Replica::start::<Optional>(servers, types, steps).await
                    }
                    Change::RequiredField => {
                        Replica::start::<Required>(servers, types, steps).await
                    }
                    Change::RemovedField => Replica::start::<Removed>(servers, types, steps).await,
                    Change::RenamedField => Replica::start::<Renamed>(servers, types, steps).await,
                    _ => Replica::start::<Original>(servers, types, steps).await,
                }
            }
            Self::Repair(change) => {
                let mut steps = vec![ORIGINAL_STEPS, change.steps()];
                steps.dedup();
                Replica::start::<Removed>(servers, Change::NewType.types(), &steps).await
            }
        }
    }
}

/// The fields of an entry that differ between releases. A release writes their default.
pub(super) trait Fields:
    Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static
{
}

impl<F: Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static> Fields for F {}

#[derive(Clone, Default, Serialize, Deserialize)]
enum Method {
    #[default]
    Card,
}

#[derive(Clone, Default, Serialize, Deserialize)]
enum WiderMethod {
    Card,
    #[default]
    Voucher,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Original {
    method: Method,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Variant {
    method: WiderMethod,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Optional {
    method: Method,
    #[serde(default)]
    note: String,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Required {
    method: Method,
    note: String,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Removed {}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Renamed {
    means: Method,
}
