//! The connections of one loop.

use std::{cell::RefCell, io, rc::Rc};

use raftq_client::raw::{RawAnswer, RawConnection, RawRequest};
use raftq_common::net::NodeConnection;
use tokio::sync::Mutex;

use super::{http2::Http2Connection, target::TargetCluster};

/// What Python's `requests` adds to each request. Go's `net/http` adds the first two, in a shorter form.
const TYPICAL_HEADERS: &str =
    "User-Agent: python-requests/2.32.3\r\nAccept-Encoding: gzip, deflate\r\nAccept: */*\r\nConnection: keep-alive\r\n";

/// Options that make the load resemble other HTTP clients.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectionOptions {
    pub usual_headers: bool,
    pub http2: bool,
    /// Each request has a new connection.
    pub reconnect: bool,
}

/// A connection shared by several loops. The first loop to need the connection opens it while the other loops wait.
pub type SharedConnection = Rc<(RefCell<Option<MultiplexedConnection>>, Mutex<()>)>;

/// A connection for several loops. With HTTP/1.1, their requests take turns.
#[derive(Clone)]
pub enum MultiplexedConnection {
    Http1(Rc<RawConnection>),
    Http2(Rc<Http2Connection>),
}

pub struct LoopConnections {
    options: ConnectionOptions,
    mode: ConnectionMode,
}

enum ConnectionMode {
    /// Connections dedicated to this loop, used in round-robin order.
    Dedicated { connections: Vec<Option<RawConnection>>, current: usize },
    /// A connection that several loops share, and the one that this loop used last.
    Shared { connection: SharedConnection, used: Option<MultiplexedConnection> },
}

impl LoopConnections {
    pub fn dedicated(count: usize, options: ConnectionOptions) -> Self {
        Self {
            options,
            mode: ConnectionMode::Dedicated { connections: (0..count.max(1)).map(|_| None).collect(), current: 0 },
        }
    }

    pub fn shared(connection: &SharedConnection, options: ConnectionOptions) -> Self {
        Self { options, mode: ConnectionMode::Shared { connection: Rc::clone(connection), used: None } }
    }

    /// Selects the connection for a new request. Retries use the same connection.
    pub fn advance(&mut self) {
        if let ConnectionMode::Dedicated { connections, current } = &mut self.mode {
            *current = (*current + 1) % connections.len();
            connections[*current].take_if(|_| self.options.reconnect);
        }
    }

    /// Sends a request and waits for the response, connecting to `node` first if necessary.
    pub async fn exchange(
        &mut self,
        target: &TargetCluster,
        node: &str,
        request: RawRequest<'_>,
    ) -> io::Result<RawAnswer> {
        match &mut self.mode {
            ConnectionMode::Dedicated { connections, current } => {
                let connection = match &mut connections[*current] {
                    Some(connection) => connection,
                    none => none.insert(RawConnection::handshake(self.options.open(target, node).await?).await?),
                };
                connection.exchange(request).await
            }
            ConnectionMode::Shared { connection, used } => {
                match used.insert(self.options.open_shared(connection, target, node).await?) {
                    MultiplexedConnection::Http1(connection) => connection.exchange(request).await,
                    MultiplexedConnection::Http2(connection) => Box::pin(connection.exchange(request)).await,
                }
            }
        }
    }

    /// Closes the connection that was used last. Returns its node.
    pub fn close_last(&mut self) -> Option<String> {
        match &mut self.mode {
            ConnectionMode::Dedicated { connections, current } => {
                connections[*current].take().map(|connection| connection.node().to_owned())
            }
            ConnectionMode::Shared { connection, used } => {
                let used = used.take()?;
                // Another loop may have opened a new connection since.
                connection.0.borrow_mut().take_if(|connection| connection.ptr_eq(&used));
                Some(used.node().to_owned())
            }
        }
    }
}

impl ConnectionOptions {
    async fn open(self, target: &TargetCluster, node: &str) -> io::Result<NodeConnection> {
        let mut opened = target.open(node).await?;
        if self.usual_headers {
            opened.headers = format!("{}{TYPICAL_HEADERS}", opened.headers).into();
        }
        Ok(opened)
    }

    async fn open_shared(
        self,
        shared: &SharedConnection,
        target: &TargetCluster,
        node: &str,
    ) -> io::Result<MultiplexedConnection> {
        let (shared, opening) = &**shared;
        let usable = || shared.borrow().clone().filter(|connection| !connection.is_broken());
        if let Some(connection) = usable() {
            return Ok(connection);
        }

        // Another task may open the connection while this one waits for the lock, so check again afterward.
        let _opening = opening.lock().await;
        if let Some(connection) = usable() {
            return Ok(connection);
        }

        let opened = self.open(target, node).await?;
        let connection = if self.http2 {
            MultiplexedConnection::Http2(Rc::new(Box::pin(Http2Connection::handshake(opened)).await?))
        } else {
            MultiplexedConnection::Http1(Rc::new(RawConnection::handshake(opened).await?))
        };
        Ok(shared.borrow_mut().insert(connection).clone())
    }
}

impl MultiplexedConnection {
    fn is_broken(&self) -> bool {
        match self {
            Self::Http1(connection) => connection.is_broken(),
            Self::Http2(connection) => connection.is_broken(),
        }
    }

    fn ptr_eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Http1(one), Self::Http1(other)) => Rc::ptr_eq(one, other),
            (Self::Http2(one), Self::Http2(other)) => Rc::ptr_eq(one, other),
            _ => false,
        }
    }

    fn node(&self) -> &str {
        match self {
            Self::Http1(connection) => connection.node(),
            Self::Http2(connection) => &connection.node,
        }
    }
}
