//! The re-exports of the crate's root that are hidden to keep the front page short.

// For acemq-sql and the CLI. Not part of the stable API.
pub use crate::{handler::inbox_key, runtime::purge_progress::report_purged, util::text_file};

// The others are stable API.
pub use crate::{
    claim_check::{
        ClaimCheck, ClaimCheckStore, FileClaimCheckStore, MemoryClaimCheckStore,
        SharedClaimCheckStore,
    },
    codec::{AnyFormat, ByType, Decode, Encode, Format, RawBytes, Text},
    connection::{
        ComponentKind, ConnectionEvent, ConnectionEvents, ConnectionRole, ConnectionState,
        RunUntilSignal, StateWatch, StopAsked,
    },
    consume::{
        CommitError, ConsumeContext, ConsumeInterceptor, ConsumerCounters, ConsumerGroup,
        ConsumerState, HaltedKey, OnFailure, Settlement, StartConsumer, StartConsumerGroup,
        TransactionClaim, TransactionalStore,
    },
    envelope::{Replayed, Route},
    health::{Health, HealthComponent, HealthStatus},
    idempotency::{Claim, IdempotencyStore, Lease, MemoryIdempotencyStore, SharedIdempotencyStore},
    itinerary::{Itinerary, Stop},
    maintenance::{Maintenance, MaintenanceBuilder},
    outbox::{
        ClaimRequest, ClaimedRecord, Discard, FailedRecord, MemoryOutboxStore, OutboxCounts,
        OutboxRelayBuilder, OutboxSignal, OutboxStore, RecordClaim, RelayLock, RelayOrder,
        RelayState, SharedOutboxStore, StoredRecord, StuckRecord,
    },
    partition::{
        DeclarePartitions, HaltedPartition, PartitionedBatchBuilder, PartitionedConsumer,
        PartitionedConsumerBuilder, PartitionedPublisher, Partitions, StartPartitionedConsumer,
    },
    pipeline::{
        Pipeline, PipelineBuilder, PipelineCounters, PipelineStep, RunReceipt, SendRun,
        StartPipeline, StartStep, StepStats,
    },
    publish::{BatchError, MakeRecord, PublishContext, PublishInterceptor, SendBatch, SendMessage},
    replay::{
        BodyView, Peek, PeekHazard, QueuedMessage, ReasonCount, ReasonCounts, Replay,
        ReplayBuilder, ReplayOutcome, ReplayProgress, ReplayReason,
    },
    request::{
        Requester, RequesterBuilder, RequesterCounters, Requests, Responder, ResponderCounters,
        SendRequest, StartResponder,
    },
    saga::{
        ClaimedSaga, DurableSaga, DurableSagaBuilder, DurableStepBuilder, JoinsTransaction,
        MemorySagaStore, NewSaga, ReplyOutcome, RunSaga, SagaBegun, SagaBuilder, SagaClaim,
        SagaFilter, SagaInstance, SagaInstances, SagaNext, SagaQuery, SagaResolution, SagaResult,
        SagaStatus, SagaStep, SagaStepBuilder, SagaStepStatus, SagaStore, SagaWorker,
        SagaWorkerBuilder, SagaWorkerCounters, SagaWorkerState, SagaWrite, StepAttempts,
        StepContext, StepFailure, StoredSaga, TransactionalSagaStore,
    },
    scheduler::{Schedule, ScheduleMessage, Scheduler, SchedulerBuilder, SchedulerCounters},
    schema::{
        MemorySchemaRegistry, RegisteredSchema, SchemaFormat, SchemaId, SchemaRegistry,
        SharedSchemaRegistry,
    },
    streams::{
        MemoryStreamCheckpoints, STREAM_FILTER_VALUE, StartStreamConsumer, StreamCheckpointStore,
        StreamConsumer, StreamConsumerBuilder, StreamCounters, StreamGap, StreamOffset, StreamStop,
        TransactionalCheckpointStore,
    },
    topology::{
        HeaderMatch, Overflow, PlannedObject, PlannedStatus, Stream, TopologyObject, TopologyPlan,
    },
};

#[cfg(feature = "actuator")]
pub use crate::actuator::{Actuator, ActuatorBuilder, Prometheus};
#[cfg(feature = "object-store")]
pub use crate::claim_check::ObjectClaimCheckStore;
#[cfg(feature = "protobuf")]
pub use crate::codec::Protobuf;
#[cfg(feature = "toml")]
pub use crate::codec::Toml;
#[cfg(feature = "xml")]
pub use crate::codec::Xml;
#[cfg(feature = "yaml")]
pub use crate::codec::Yaml;
#[cfg(feature = "avro")]
pub use crate::codec::{Avro, AvroReader, AvroValues};
#[cfg(feature = "encryption")]
pub use crate::encryption::{Encrypted, Keyring};
#[cfg(feature = "dev-certificates")]
pub use crate::security::DevelopmentCertificates;
#[cfg(feature = "_amqp")]
pub use crate::security::{Credentials, CredentialsProvider, Tls};
