//! The futures of the public async methods are `Send`, so that `tokio::spawn` accepts them.
//!
//! The functions here are only compiled. Trait methods and builders state the bound in their signatures.

#![expect(dead_code, reason = "compiling these functions is the test")]

use std::{fs, net::SocketAddr, path::Path};

use acemq::{
    Client, Consumer, Event, OutboxRecord, OutboxRelay, Publisher, Saga, actuator, claim_check,
    connection, consume, maintenance, management, outbox, partition, pipeline, portable, recurring,
    replay, request, saga, scheduler, streams, testing,
};
use acemq_sql::{
    PostgresIdempotency, PostgresOutbox, PostgresSagaStore, PostgresTx, Republish,
    SqlSchemaRegistry, driver,
};
use anyhow::{Result, ensure};
use sqlx::Postgres;

fn any<T>() -> T {
    unreachable!("it is only compiled")
}

fn tx() -> &'static mut sqlx::Transaction<'static, Postgres> {
    any()
}

macro_rules! spawn {
    ($($call:expr;)+) => {
        $(tokio::spawn(async { let _ = $call.await; });)+
    };
}

macro_rules! spawn_methods {
    ($($receiver:ty { $($method:ident $arguments:tt),+ })+) => {
        $(spawn! { $(any::<$receiver>().$method $arguments;)+ })+
    };
}

fn client() {
    spawn_methods! {
        Client { close(), closing(), pause(), drain(), resume(), health(), is_ready_without_broker() }
        Client { plan(any()), apply(any()), validate(any()), import("", any()) }
        Client { drain_queue("", 1, 1, async {}, |_| true) }
        Client { plan_with(any(), any()), validate_with(any(), any()) }
        Client { declare(any()), declare_queue(any()), declare_stream(any()) }
        Client { inspect_queue(""), exchange_exists(""), purge_queue("") }
        Client { delete_queue(""), delete_exchange(""), unbind("", "", ""), unbind_exchange("", "", "") }
        Client { unbind_headers("", "", any()), unbind_exchange_headers("", "", any()) }
        connection::ConnectionEvents { next() }
        connection::StateWatch { changed(), wait_for(|_| true) }
        management::Management { cluster(), nodes(), time(), user(), permissions(), consumers() }
        management::Management { queues(), queue_totals(), queue(""), exchanges(), exchange("") }
        management::Management { bindings_of(""), exchange_bindings_of(""), bindings_from("") }
        management::Management { is_stalled("", any()), routes_of("", "", any()) }
        management::Management { lacks_live_consumer("", any()), queue_bindings_from("") }
        management::Management { keeps_dead_letters("", any()) }
    }
}

fn components<E: Event + serde::Serialize>() {
    spawn_methods! {
        actuator::ActuatorBuilder { serve(), serve_at(any::<SocketAddr>()) }
        actuator::Actuator { close() }
        claim_check::FileClaimCheckStore { create_if_absent() }
        Consumer { pause(), resume(), set_prefetch(1), close() }
        consume::StartConsumer { group(1) }
        consume::ConsumerGroup { scale_to(1), pause(), resume(), set_prefetch(1), close() }
        consume::ConsumerBuilder<u32> { deliveries() }
        consume::Deliveries<u32> { close() }
        consume::Next { run() }
        consume::RateLimit { acquire_within(any()), wait_time(), pause(any()) }
        maintenance::Maintenance { close() }
        outbox::store::RelayLock { release() }
        OutboxRelay { drain_once(), drain(), close() }
        partition::PartitionedConsumer { resume(0), close() }
        pipeline::Pipeline<u32> { close() }
        pipeline::PipelineStep { scale_to(1), stats(), close() }
        recurring::Recurring { close() }
        recurring::RecurringBuilder {
            start(any(), any::<PostgresOutbox>(), |_| any::<E>()),
            start_with(any::<Publisher<u32>>(), any::<PostgresOutbox>(), |_| 1)
        }
        replay::Replay { outcome(), close() }
        replay::Peek { messages(), reasons(), find(""), scan(|_| true) }
        replay::Peek { hazard(), delivery_limit(), facts(), check() }
        request::Requester { close() }
        request::Responder { close() }
        request::SendRequest<'_, u32> { message() }
        scheduler::Scheduler { close() }
        streams::StreamConsumer { close() }
        testing::MemoryBroker { wait_until_idle(any()) }
    }
    spawn! {
        acemq::spawn_blocking(|| ());
        recurring::Recurring::retire("", any(), any::<PostgresOutbox>());
        any::<testing::MemoryBroker>().messages::<u32>("");
        any::<OutboxRecord>().to_message::<u32>();
    }
}

fn sagas() {
    spawn_methods! {
        Saga<u32, u32> { run(1), drain() }
        saga::SagaWorker { close() }
        saga::DurableSaga<u32, u32, PostgresSagaStore> {
            run("", &1), start("", &1), begin(tx(), "", &1), cancel(tx(), "", ""), notify(tx(), "", ""),
            route_reply(tx(), any(), "", Ok(1)), pass_time(any())
        }
        saga::SagaInstances<'_, PostgresSagaStore> {
            find(""), list(any()), resolve("", "", ""), retry_compensation("", ""), resume(""),
            rule_out_pivot("", ""), cancel("", ""), abandon("", "")
        }
    }
}

fn stores<C: portable::Connection, D: driver::Driver>() {
    spawn_methods! {
        portable::Database<C> { begin() }
        portable::PortableInbox<C> { create_table_if_absent() }
        portable::PortableOutbox<C> { create_table_if_absent(), add(any(), any()) }
        portable::Tx<C> { execute("", any()), query("", any()), call(async |_| Ok(())) }
        portable::Transaction<C> { commit(), rollback() }
        PostgresIdempotency {
            create_table_if_absent(), purge_expired_with(drop), counts(), waiting_limits(),
            resume_limit("")
        }
        PostgresOutbox {
            create_table_if_absent(), add(tx(), any()), add_all(tx(), any()), statement(any()),
            statements(any()), entries(any()), inspect(None), upgrade_keys_table(),
            state_of(""), since_last_published(), published_count(any()), discard_stuck(any()),
            states_of(any()), retry_each(any()), discard_each(any()), entries_without_bodies(any()),
            published_count_up_to(any(), 1), purge_published_with(any(), drop), retry_all_with(drop),
            records(tx()), fast_forward(any()), set_timer(tx(), "", any()), cancel_timer(tx(), ""),
            waiting_timers(None, 1)
        }
        PostgresSagaStore { create_table_if_absent(), sagas_with(any()), latest_steps("") }
        Republish<Postgres> { preview(), run(drop) }
        SqlSchemaRegistry<Postgres> { create_table_if_absent(), all() }
    }
    spawn! {
        driver::connect("");
        driver::Tx::<D>::for_test(any());
        PostgresTx::for_test(any());
    }
}

/// It compares only names. The conformance suites are left out, because a test awaits them directly.
#[test]
fn every_public_async_method_is_listed() -> Result<()> {
    let listed = include_str!("mod.rs").replace("::<u32>", "");
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut pending = vec![root.join("acemq/src"), root.join("acemq-sql/src")];
    while let Some(path) = pending.pop() {
        if path.is_dir() && !path.ends_with("conformance") {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            for rest in fs::read_to_string(&path)?.split("pub async fn ").skip(1) {
                let name = rest.split(['(', '<']).next().unwrap_or_default();
                ensure!(listed.contains(&format!("{name}(")), "add {name} of {}", path.display());
            }
        }
    }
    Ok(())
}
