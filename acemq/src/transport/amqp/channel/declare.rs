//! Exchanges, queues and bindings.

use std::sync::Arc;

use super::{
    consume,
    rpc::{Reply, call, call_all},
};
use crate::{
    envelope::Headers,
    error::{Error, ErrorKind, Result},
    transport::{
        BindTarget, BindingSpec, Declaration, DeclarationError, ExchangeSpec, QueueInfo, QueueSpec,
        QueueType, STREAM_OFFSET, Streams, Subscription,
        amqp::{
            connection::handle::Connection,
            error::{of_exchange_declare, of_queue_declare, require_queue_name},
            frame::{NOT_AMQP, request::Request},
            limits::{
                check_binding, check_exchange, check_exchange_name, check_queue, check_queue_name,
            },
        },
    },
};

/// From 4.4.1, RabbitMQ closes a connection that has over 4,000 pending replies on a channel.
const MAX_PIPELINED: usize = 1_000;

pub(crate) async fn exchange(connection: &Arc<Connection>, spec: &ExchangeSpec) -> Result<()> {
    one(connection, Declaration::Exchange(spec)).await.map(drop)
}

pub(crate) async fn queue(connection: &Arc<Connection>, spec: &QueueSpec) -> Result<QueueInfo> {
    one(connection, Declaration::Queue(spec)).await.and_then(info)
}

pub(crate) async fn bind(connection: &Arc<Connection>, spec: &BindingSpec) -> Result<()> {
    one(connection, Declaration::Binding(spec)).await.map(drop)
}

async fn one(connection: &Arc<Connection>, declaration: Declaration<'_>) -> Result<Reply> {
    let (action, request) = prepare(connection, declaration)?;
    call(connection, action, request).await.map_err(|error| explain(declaration, error))
}

pub(crate) async fn all(
    connection: &Arc<Connection>,
    declarations: &[Declaration<'_>],
) -> Result<(), DeclarationError> {
    let mut requests = Vec::new();
    let mut invalid = Ok(());
    for (position, declaration) in declarations.iter().enumerate() {
        match prepare(connection, *declaration) {
            Ok(request) => requests.push(request),
            Err(error) => {
                invalid = Err(DeclarationError { position, error });
                break;
            }
        }
    }
    let mut requests = requests.into_iter();
    for first in (0..requests.len()).step_by(MAX_PIPELINED) {
        let batch = requests.by_ref().take(MAX_PIPELINED).collect();
        call_all(connection, batch).await.map_err(|(offset, error)| {
            let position = first + offset;
            DeclarationError { position, error: explain(declarations[position], error) }
        })?;
    }
    invalid
}

/// Validates a declaration, and returns its action and its request.
fn prepare(connection: &Connection, declaration: Declaration<'_>) -> Result<(String, Request)> {
    Ok(match declaration {
        Declaration::Exchange(spec) => {
            check_exchange(spec, connection.limits)?;
            (format!("declare exchange {:?}", spec.name), Request::declare_exchange(spec))
        }
        Declaration::Queue(spec) => {
            check_queue(spec, connection.limits)?;
            (format!("declare queue {:?}", spec.name), Request::declare_queue(spec))
        }
        Declaration::Binding(spec) => {
            (binding_action(connection, spec, ("bind", "to"))?, Request::bind(spec))
        }
    })
}

fn explain(declaration: Declaration<'_>, error: Error) -> Error {
    match declaration {
        Declaration::Exchange(spec) => of_exchange_declare(spec, error).with_exchange(&spec.name),
        Declaration::Queue(spec) => of_queue_declare(spec, error).with_queue(&spec.name),
        Declaration::Binding(spec) => spec.annotate(error),
    }
}

pub(crate) async fn unbind(connection: &Arc<Connection>, spec: &BindingSpec) -> Result<()> {
    let action = binding_action(connection, spec, ("unbind", "from"))?;
    let reply = call(connection, action, Request::unbind(spec)).await;
    reply.map(drop).map_err(|error| spec.annotate(error))
}

/// Validates a binding, and describes what is done with it.
fn binding_action(
    connection: &Connection,
    spec: &BindingSpec,
    (verb, preposition): (&str, &str),
) -> Result<String> {
    check_binding(verb, spec, connection.limits)?;
    let BindingSpec { target, exchange, routing_key, .. } = spec;
    let action = format!(
        "{verb} {target} {preposition} exchange {exchange:?} with routing key {routing_key:?}"
    );
    if let BindTarget::Queue(queue) = target {
        require_queue_name(&action, queue).map_err(|error| spec.annotate(error))?;
    }
    Ok(action)
}

async fn call_on_queue(
    connection: &Arc<Connection>,
    queue: &str,
    action: String,
    request: Request,
) -> Result<Reply> {
    require_queue_name(&action, queue)?;
    call(connection, action, request).await
}

pub(crate) async fn inspect(connection: &Arc<Connection>, name: &str) -> Result<Option<QueueInfo>> {
    check_queue_name("inspect", name)?;
    let reply =
        call(connection, format!("inspect queue {name:?}"), Request::find_queue(name)).await;
    found(reply.and_then(info)).map_err(|error| error.with_queue(name))
}

/// AMQP cannot query a queue's type. Only a stream accepts a consumer with an offset, and other
/// queues name their type in the refusal, unless it is cut at 255 bytes.
pub(crate) async fn queue_type(
    connection: &Arc<Connection>,
    name: &str,
) -> Result<Option<QueueType>> {
    // A broker without streams would ignore the offset and deliver messages.
    if connection.limits.streams == Streams::Unknown {
        return Ok(None);
    }
    let subscription = Subscription {
        queue: name.to_owned(),
        prefetch: 1,
        exclusive: false,
        arguments: Headers::from([(STREAM_OFFSET.to_owned(), "next".into())]),
    };
    let refusal = match consume::subscribe(connection, subscription).await {
        Ok(_) => return Ok(Some(QueueType::Stream)),
        Err(error) if error.kind() == ErrorKind::Config => error.to_string(),
        Err(error) => return Err(error),
    };
    Ok(match refusal.rsplit_once("' of queue type rabbit_") {
        Some((_, rest)) if rest.starts_with("classic") => Some(QueueType::Classic),
        Some((_, rest)) if rest.starts_with("quorum") => Some(QueueType::Quorum),
        _ => None,
    })
}

pub(crate) async fn exchange_exists(connection: &Arc<Connection>, name: String) -> Result<bool> {
    // The default exchange always exists and refuses passive declares.
    if name.is_empty() {
        return Ok(true);
    }
    check_exchange_name("look for", &name)?;
    let action = format!("look for exchange {name:?}");
    let reply = call(connection, action, Request::find_exchange(&name)).await;
    found(reply).map(|found| found.is_some()).map_err(|error| error.with_exchange(name))
}

/// Prefers an open channel: at a channel limit, opening another would cost the connection.
pub(crate) async fn ping(connection: &Arc<Connection>) -> Result<()> {
    const ACTION: &str = "ping the broker";
    let owner = Arc::clone(connection);
    let borrowed = async move {
        let _probing = owner.probing.lock().await;
        Ok(match owner.registry.ping() {
            Some(pong) => pong.await.is_ok(),
            None => false,
        })
    };
    if !connection.complete(ACTION.to_owned(), borrowed).await? {
        call(connection, ACTION.to_owned(), Request::ping()).await?;
    }
    Ok(())
}

pub(crate) async fn delete_queue(connection: &Arc<Connection>, name: &str) -> Result<()> {
    check_queue_name("delete", name)?;
    let action = format!("delete queue {name:?}");
    let reply = call_on_queue(connection, name, action, Request::delete_queue(name)).await;
    found(reply).map(drop).map_err(|error| error.with_queue(name))
}

pub(crate) async fn delete_exchange(connection: &Arc<Connection>, name: &str) -> Result<()> {
    check_exchange_name("delete", name)?;
    let action = format!("delete exchange {name:?}");
    let reply = call(connection, action, Request::delete_exchange(name)).await;
    found(reply).map(drop).map_err(|error| error.with_exchange(name))
}

pub(crate) async fn purge(connection: &Arc<Connection>, name: &str) -> Result<u64> {
    check_queue_name("purge", name)?;
    let reply =
        call_on_queue(connection, name, format!("purge queue {name:?}"), Request::purge(name))
            .await;
    let purged = reply.and_then(|reply| match reply {
        Reply::Purged(messages) => Ok(messages),
        Reply::Done | Reply::Queue(_) => Err(unexpected_reply()),
    });
    purged.map_err(|error| error.with_queue(name))
}

/// Maps `NotFound` to `None`.
fn found<T>(reply: Result<T>) -> Result<Option<T>> {
    match reply {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn info(reply: Reply) -> Result<QueueInfo> {
    match reply {
        Reply::Queue(info) => Ok(info),
        Reply::Done | Reply::Purged(_) => Err(unexpected_reply()),
    }
}

fn unexpected_reply() -> Error {
    Error::new(ErrorKind::Lost, NOT_AMQP)
}
