//! A client for H2's server, which speaks PostgreSQL's wire protocol.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use acemq::portable::{Connection, Control, Database, Value};
use tokio::{
    io::{AsyncRead, ReadBuf},
    net::{TcpStream, tcp::OwnedReadHalf},
    task::JoinSet,
};
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage, config::Host};

/// By default, H2 acknowledges a commit before it has written it, and closes the database with its
/// last connection. Those two settings need an administrator.
const SESSION: &str = "SET WRITE_DELAY 0; SET DB_CLOSE_DELAY -1; SET LOCK_TIMEOUT 1000";

pub(crate) fn database(url: String) -> Database<H2> {
    Database::new(async move || H2::connect(&url).await).text_types("VARCHAR", "VARCHAR")
}

pub(crate) struct H2 {
    client: Client,
    /// Dropping it closes the socket, also during a statement.
    _socket: JoinSet<Result<(), tokio_postgres::Error>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{message} (SQLSTATE {state})")]
    Statement { state: String, message: String },
    #[error("the statement needs one `?` for each value, and no other")]
    Placeholders,
    #[error(transparent)]
    Connection(tokio_postgres::Error),
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Self {
        let Some(refusal) = error.as_db_error() else { return Self::Connection(error) };
        // H2 appends the statement, with all its values.
        let message = refusal.message().split("; SQL statement").next().unwrap_or_default();
        Self::Statement { state: refusal.code().code().to_owned(), message: message.to_owned() }
    }
}

impl H2 {
    async fn connect(url: &str) -> anyhow::Result<Self> {
        let config: Config = url.parse()?;
        let ([Host::Tcp(host)], [port]) = (config.get_hosts(), config.get_ports()) else {
            anyhow::bail!("the URL needs one host and one port");
        };
        let socket = TcpStream::connect((host.as_str(), *port)).await?;
        socket.set_nodelay(true)?;
        let (reader, writer) = socket.into_split();
        let socket = tokio::io::join(QuickAck(reader), writer);
        let (client, connection) = config.connect_raw(socket, NoTls).await?;
        let h2 = Self { client, _socket: JoinSet::from_iter([connection]) };
        h2.client.batch_execute(SESSION).await?;
        Ok(h2)
    }

    /// H2 lacks the binary format that tokio-postgres uses with parameters, so values are inlined.
    /// In H2's literals, only the quote is special.
    async fn run(&self, sql: &str, values: &[Value]) -> Result<Vec<SimpleQueryMessage>, Error> {
        if sql.matches('?').count() != values.len() {
            return Err(Error::Placeholders);
        }
        let mut parts = sql.split('?');
        let mut inlined = parts.next().unwrap_or_default().to_owned();
        for (value, part) in values.iter().zip(parts) {
            inlined += &match value {
                Value::Text(text) => format!("'{}'{part}", text.replace('\'', "''")),
                Value::Integer(integer) => format!("({integer}){part}"),
            };
        }
        Ok(self.client.simple_query(&inlined).await?)
    }
}

impl Connection for H2 {
    type Error = Error;

    async fn execute(&mut self, sql: &str, values: &[Value]) -> Result<u64, Error> {
        Ok(match self.run(sql, values).await?.pop() {
            Some(SimpleQueryMessage::CommandComplete(changed)) => changed,
            _ => 0,
        })
    }

    async fn query(&mut self, sql: &str, values: &[Value]) -> Result<Vec<Vec<String>>, Error> {
        let mut rows = Vec::new();
        for message in self.run(sql, values).await? {
            if let SimpleQueryMessage::Row(row) = message {
                let text = |column| row.get(column).unwrap_or_default().to_owned();
                rows.push((0..row.len()).map(text).collect());
            }
        }
        Ok(rows)
    }

    async fn control(&mut self, control: Control) -> Result<(), Error> {
        let sql = match control {
            Control::Begin => "SET AUTOCOMMIT FALSE",
            Control::Commit => "COMMIT; SET AUTOCOMMIT TRUE",
            Control::Rollback => "ROLLBACK; SET AUTOCOMMIT TRUE",
        };
        Ok(self.client.batch_execute(sql).await?)
    }

    /// A deadlock, a lock timeout or a concurrent update.
    fn is_contention(error: &Error) -> bool {
        let Error::Statement { state, .. } = error else { return false };
        matches!(state.as_str(), "40001" | "HYT00" | "90131")
    }
}

/// H2 sends the rest of a reply only after its first packet is acknowledged, which Linux would delay
/// by 40 ms. The kernel resets the option, so each read sets it.
struct QuickAck(OwnedReadHalf);

impl AsyncRead for QuickAck {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        #[cfg(target_os = "linux")]
        self.0.as_ref().set_quickack(true)?;
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}
