//! The outbox table in PostgreSQL. One connection holds the lock, receives the notifications and runs the queries.

use std::time::Duration;

use raftq_api::outbox::{RoundResponse, WaitingRow};
use raftq_types::{ids::JobId, limits::OUTBOX_ROWS_MAX};
use sqlx::{
    Acquire,
    postgres::{PgListener, PgPoolOptions},
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{RelayError, database_url};

/// Creates the tables of an outbox, unless they exist.
pub const SCHEMA: &str = include_str!("schema.sql");

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A server that has failed over leaves the connection silent.
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(20);
/// A page ends before the row that exceeds this size, unless that is its first row.
const PAGE_BYTES_MAX: i64 = 2 << 20;

const SETTINGS: &str = "
    -- A deletion that a crash could undo would bring back its row.
    SET synchronous_commit = on;
    -- This frees the lock of a relay that hangs.
    SET idle_session_timeout = '30s';
    -- The table's statistics usually describe an empty table, even during a backlog.
    SET enable_seqscan = off;
    SET enable_bitmapscan = off;
    SET jit = off";

const FIND_HIDDEN_OUTBOX: &str = "
    SELECT relnamespace::regnamespace::text FROM pg_class
    WHERE relname = 'raftq_outbox' AND NOT EXISTS (
        SELECT FROM pg_class WHERE relname = 'raftq_outbox' AND pg_table_is_visible(oid)
    )";

const CHECK_PRIVILEGES: &str = "
    UPDATE raftq_outbox SET error = error WHERE false;
    DELETE FROM raftq_outbox WHERE false";

/// See the trigger in [`SCHEMA`]. The lock is granted only if no transaction that has not notified is still open.
const REQUEST_NOTIFICATIONS: &str = "SELECT pg_try_advisory_lock('raftq_outbox'::regclass::integer, 0)";
const END_NOTIFICATIONS: &str = "SELECT pg_advisory_unlock('raftq_outbox'::regclass::integer, 0)";

const READ_PAGE: &str = "
    SELECT id::text, spec::text, sender,
        least(greatest(extract(epoch FROM clock_timestamp()) - extract(epoch FROM created_at), 0) * 1000, 1e15)::bigint,
        total
    FROM (
        SELECT *, row_number() OVER oldest_first AS number, sum(bytes) OVER oldest_first AS bytes_so_far,
            count(*) OVER () AS total
        FROM (SELECT * FROM raftq_outbox WHERE error IS NULL ORDER BY position LIMIT $1 + 1) AS waiting
        WINDOW oldest_first AS (ORDER BY position)
    ) AS numbered
    WHERE number = 1 OR (number <= $1 AND bytes_so_far <= $2)
    ORDER BY position";

const MARK_REJECTED: &str = "
    UPDATE raftq_outbox SET error = rejected.error
    FROM unnest($1::text[]::uuid[], $2::text[]) AS rejected (id, error)
    WHERE raftq_outbox.id = rejected.id";

/// The database and the schema are a part of the name, because a copy of the tables has the same identity.
const READ_NAME: &str = "
    SELECT format('%s.%s.%s', current_database(), nspname, left(id::text, 8))
    FROM raftq_outbox_identity, pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
    WHERE pg_class.oid = 'raftq_outbox'::regclass";

pub struct OutboxTable {
    /// The outbox's name in the cluster.
    pub name: String,
    connection: PgListener,
}

/// The oldest rows that wait.
pub struct Page {
    pub rows: Vec<WaitingRow>,
    pub has_more: bool,
}

impl OutboxTable {
    /// Connects to the database, and creates the tables if they are missing.
    pub async fn open(url: &str) -> Result<Self, RelayError> {
        let pool = PgPoolOptions::new().max_connections(1).acquire_timeout(CONNECT_TIMEOUT);
        let pool = pool.connect_lazy_with(database_url::parse(url)?);
        let mut connection = PgListener::connect_with(&pool).await?;
        // A new connection would lack the lock.
        connection.eager_reconnect(false);

        // A second outbox would leave the application's rows waiting forever.
        if let Some(schema) = in_time(sqlx::query_scalar(FIND_HIDDEN_OUTBOX).fetch_optional(&mut connection)).await? {
            return Err(RelayError::OtherSchema(schema));
        }

        let name = in_time(async {
            sqlx::raw_sql(SETTINGS).execute(&mut connection).await?;
            create_tables(&mut connection).await?;
            sqlx::raw_sql(CHECK_PRIVILEGES).execute(&mut connection).await?;
            sqlx::query_scalar(READ_NAME).fetch_one(&mut connection).await
        });
        Ok(Self { name: name.await?, connection })
    }

    /// Makes this relay the active one until its connection closes. Returns false if another relay is active.
    pub async fn try_lock(&mut self) -> Result<bool, RelayError> {
        in_time(async {
            let lock = sqlx::query_scalar("SELECT pg_try_advisory_lock(hashtextextended($1, 0))").bind(&self.name);
            let is_locked = lock.fetch_one(&mut self.connection).await?;
            if is_locked {
                self.connection.listen("raftq_outbox").await?;
            }
            Ok(is_locked)
        })
        .await
    }

    /// Returns the next rows as soon as there are any, and at `deadline` at the latest.
    pub async fn wait_for_rows(&mut self, deadline: Instant) -> Result<Page, RelayError> {
        let mut pause = POLL_INTERVAL_MIN;
        loop {
            let page = self.read_page().await?;
            if !page.rows.is_empty() || Instant::now() >= deadline {
                return Ok(page);
            }

            if in_time(sqlx::query_scalar(REQUEST_NOTIFICATIONS).fetch_one(&mut self.connection)).await? {
                self.sleep_until_notified(deadline).await?;
                in_time(sqlx::query(END_NOTIFICATIONS).execute(&mut self.connection)).await?;
            } else {
                // An open transaction has inserted a row without a notification.
                sleep(pause).await;
                pause = POLL_INTERVAL_MAX.min(pause * 2);
            }
        }
    }

    /// Call this once all inserts notify. Returns at once if an earlier insert has been committed since the last read.
    async fn sleep_until_notified(&mut self, deadline: Instant) -> Result<(), RelayError> {
        while self.connection.next_buffered().is_some() {}
        let has_rows = sqlx::query_scalar::<_, bool>("SELECT EXISTS (SELECT FROM raftq_outbox WHERE error IS NULL)");
        if !in_time(has_rows.fetch_one(&mut self.connection)).await?
            && let Ok(notification) = timeout_at(deadline, self.connection.try_recv()).await
        {
            notification?.ok_or(RelayError::DatabaseUnreachable)?;
        }
        Ok(())
    }

    async fn read_page(&mut self) -> Result<Page, RelayError> {
        let query = sqlx::query_as(READ_PAGE).bind(OUTBOX_ROWS_MAX as i64).bind(PAGE_BYTES_MAX);
        let rows: Vec<(String, String, Option<i64>, i64, i64)> = in_time(query.fetch_all(&mut self.connection)).await?;

        let has_more = rows.first().is_some_and(|(.., total)| *total as usize > rows.len());
        let rows = rows.into_iter().map(|(id, spec, sender, age_ms, _)| WaitingRow {
            id,
            spec,
            age_ms: age_ms as u64,
            sender: sender.map(|id| JobId(id as u64)),
        });
        Ok(Page { rows: rows.collect(), has_more })
    }

    /// Deletes the round's submitted rows, and marks its rejected rows.
    pub async fn remove_relayed(&mut self, round: &RoundResponse) -> Result<(), RelayError> {
        if !round.submitted.is_empty() {
            let delete = sqlx::query("DELETE FROM raftq_outbox WHERE id = ANY($1::text[]::uuid[])");
            in_time(delete.bind(&round.submitted).execute(&mut self.connection)).await?;
        }

        if !round.rejected.is_empty() {
            // A message can quote the spec, and PostgreSQL's text cannot contain NUL.
            let marks = round.rejected.iter().map(|row| (&*row.id, row.error.message.replace('\0', "\\0")));
            let (ids, errors): (Vec<&str>, Vec<String>) = marks.unzip();
            in_time(sqlx::query(MARK_REJECTED).bind(ids).bind(errors).execute(&mut self.connection)).await?;
        }
        Ok(())
    }

    pub async fn count_rejected(&mut self) -> Result<u64, RelayError> {
        let query = sqlx::query_scalar("SELECT count(*) FROM raftq_outbox WHERE error IS NOT NULL");
        in_time(query.fetch_one(&mut self.connection)).await.map(i64::cast_unsigned)
    }
}

/// Needs no privilege to create anything if a migration has applied [`SCHEMA`].
async fn create_tables(connection: &mut PgListener) -> sqlx::Result<()> {
    let mut transaction = connection.begin().await?;
    // `IF NOT EXISTS` fails if another relay creates the same object at the same time.
    sqlx::query("SELECT pg_advisory_xact_lock(hashtextextended('raftq_outbox', 0))").execute(&mut *transaction).await?;

    let exist = "SELECT to_regclass('raftq_outbox') IS NOT NULL AND to_regclass('raftq_outbox_identity') IS NOT NULL";
    if !sqlx::query_scalar::<_, bool>(exist).fetch_one(&mut *transaction).await? {
        sqlx::raw_sql(SCHEMA).execute(&mut *transaction).await?;
    }
    sqlx::query("INSERT INTO raftq_outbox_identity DEFAULT VALUES ON CONFLICT DO NOTHING")
        .execute(&mut *transaction)
        .await?;
    transaction.commit().await
}

async fn in_time<T>(query: impl Future<Output = sqlx::Result<T>>) -> Result<T, RelayError> {
    Ok(timeout(QUERY_TIMEOUT, query).await.map_err(|_| RelayError::DatabaseUnreachable)??)
}
