//! Every released path still resolves. This file only has to compile.

#![expect(unused_imports, reason = "importing is the test")]

mod root {
    use acemq::{
        Ack, Actuator, ActuatorBuilder, AnyFormat, Avro, AvroReader, AvroValues, BatchError,
        BodyView, BoxError, ByType, Claim, ClaimCheck, ClaimCheckStore, ClaimRequest,
        ClaimedRecord, ClaimedSaga, Client, CommitError, ComponentKind, Conflict, Connect,
        ConnectionEvent, ConnectionEvents, ConnectionRole, ConnectionState, ConsumeContext,
        ConsumeInterceptor, Consumer, ConsumerBuilder, ConsumerCounters, ConsumerGroup,
        ConsumerState, Credentials, CredentialsProvider, DeclarePartitions, Decode,
        DevelopmentCertificates, Discard, DurableSaga, DurableSagaBuilder, DurableStepBuilder,
        Encode, Encrypted, Envelope, Error, ErrorKind, Exchange, ExchangeKind, FailedRecord,
        FileClaimCheckStore, Format, HaltedKey, HaltedPartition, HandlerError, HeaderMatch,
        HeaderValue, Headers, Health, HealthComponent, HealthStatus, IdempotencyStore, Itinerary,
        JoinsTransaction, Json, Keyring, Lease, Maintenance, MaintenanceBuilder, MakeRecord,
        MemoryClaimCheckStore, MemoryIdempotencyStore, MemoryOutboxStore, MemorySagaStore,
        MemorySchemaRegistry, MemoryStreamCheckpoints, Message, NewSaga, ObjectClaimCheckStore,
        OnFailure, OutboxCounts, OutboxRecord, OutboxRelay, OutboxRelayBuilder, OutboxSignal,
        OutboxStore, Overflow, PartitionedBatchBuilder, PartitionedConsumer,
        PartitionedConsumerBuilder, PartitionedPublisher, Partitions, Peek, PeekHazard, Pipeline,
        PipelineBuilder, PipelineCounters, PipelineStep, PlannedObject, PlannedStatus, Prometheus,
        Protobuf, PublishContext, PublishInterceptor, Publisher, Queue, QueueInfo, QueuedMessage,
        RawBytes, ReasonCount, ReasonCounts, Receipt, RecordClaim, RegisteredSchema, RelayLock,
        RelayOrder, RelayState, Replay, ReplayBuilder, ReplayOutcome, ReplayProgress, ReplayReason,
        Replayed, ReplyOutcome, Requester, RequesterBuilder, RequesterCounters, Requests,
        Responder, ResponderCounters, Result, RetryPolicy, Route, RunReceipt, RunSaga,
        RunUntilSignal, STREAM_FILTER_VALUE, Saga, SagaBegun, SagaBuilder, SagaClaim, SagaFilter,
        SagaInstance, SagaInstances, SagaNext, SagaQuery, SagaResolution, SagaResult, SagaStatus,
        SagaStep, SagaStepBuilder, SagaStepStatus, SagaStore, SagaWorker, SagaWorkerBuilder,
        SagaWorkerCounters, SagaWorkerState, SagaWrite, Schedule, ScheduleMessage, Scheduler,
        SchedulerBuilder, SchedulerCounters, SchemaFormat, SchemaId, SchemaRegistry, SendBatch,
        SendMessage, SendRequest, SendRun, Settlement, SharedClaimCheckStore,
        SharedIdempotencyStore, SharedOutboxStore, SharedSchemaRegistry, StartConsumer,
        StartConsumerGroup, StartPartitionedConsumer, StartPipeline, StartResponder, StartStep,
        StartStreamConsumer, StateWatch, StepAttempts, StepContext, StepFailure, StepStats, Stop,
        StopAsked, StoredRecord, StoredSaga, Stream, StreamCheckpointStore, StreamConsumer,
        StreamConsumerBuilder, StreamCounters, StreamGap, StreamOffset, StreamStop, StuckRecord,
        Text, Tls, Toml, Topology, TopologyObject, TopologyPlan, TransactionClaim,
        TransactionalCheckpointStore, TransactionalSagaStore, TransactionalStore, Xml, Yaml,
        connect, connect_lazy, describe_metrics, object_store,
    };
}

mod management {
    use acemq::management::{
        Binding, Cluster, Consumer, ExchangeDetails, Management, ManagementBuilder, Node,
        Permissions, QueueDetails, User,
    };
}

mod pipeline {
    use acemq::pipeline::{
        AfterFilter, AfterJoin, AfterJoinLast, AfterLast, AfterStep, Entry, HasFormat, HasStep,
        Pipeline, PipelineBuilder, PipelineCounters, PipelineStep, RunReceipt, SendRun,
        StartPipeline, StartStep, StepCodec, StepStats, TakesStep,
    };
}

mod testing {
    use acemq::testing::{MemoryBroker, MemoryMessage};
}

mod sql {
    use acemq_sql::{
        HandlerTransaction, IdempotencyCounts, MySqlIdempotency, MySqlOutbox, MySqlSagaStore,
        MySqlSchemaRegistry, MySqlStreamCheckpoints, OpenTransaction, PostgresIdempotency,
        PostgresOutbox, PostgresSagaStore, PostgresSchemaRegistry, PostgresStreamCheckpoints,
        RecordState, RecordStatement, SqlDatabase, SqlIdempotency, SqlOutbox, SqlSagaStore,
        SqlSchemaRegistry, SqlStreamCheckpoints, SqliteIdempotency, SqliteOutbox, SqliteSagaStore,
        SqliteSchemaRegistry, SqliteStreamCheckpoints, TransactionHold,
    };
}

#[test]
fn glob_import_does_not_clash_with_futures_modules() {
    use acemq::*;
    use futures_util::*;

    let _unpolled = (stream::iter([Json]), future::ready(()), task::noop_waker());
}

/// The API record has no auto traits of hidden types.
const _: fn() = || {
    use acemq::pipeline::{AfterFilter, AfterJoin, AfterJoinLast, PipelineBuilder};

    fn is_send<T: Send>() {}
    is_send::<PipelineBuilder<u8, u8, AfterFilter, acemq::Json>>();
    is_send::<(AfterJoin<u8>, AfterJoinLast)>();
};
