CREATE TABLE IF NOT EXISTS raftq_outbox (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    -- The check keeps every row small enough for one request.
    spec json NOT NULL CONSTRAINT raftq_outbox_spec_is_at_most_6_mib CHECK (octet_length(spec::text) <= 6291456),
    -- The running job that has inserted the row, if any. The row never matches that job's unique key.
    sender bigint CHECK (sender > 0),
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    -- Why the cluster has rejected the row.
    error text,
    position bigint GENERATED ALWAYS AS IDENTITY,
    bytes integer GENERATED ALWAYS AS (octet_length(spec::text)) STORED
);
CREATE INDEX IF NOT EXISTS raftq_outbox_waiting ON raftq_outbox (position) WHERE error IS NULL;
CREATE INDEX IF NOT EXISTS raftq_outbox_rejected ON raftq_outbox (position) WHERE error IS NOT NULL;

-- Transactions that notify commit one at a time, so they do so only while the relay sleeps and holds this lock.
CREATE OR REPLACE FUNCTION raftq_outbox_notify() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NOT pg_try_advisory_xact_lock_shared(TG_RELID::integer, 0) THEN
        NOTIFY raftq_outbox;
    END IF;
    RETURN NULL;
END
$$;
CREATE OR REPLACE TRIGGER raftq_outbox_notify AFTER INSERT OR UPDATE ON raftq_outbox
    FOR EACH STATEMENT EXECUTE FUNCTION raftq_outbox_notify();

-- One row, by which the cluster tells this outbox from those of other servers.
CREATE TABLE IF NOT EXISTS raftq_outbox_identity (
    is_only_row boolean PRIMARY KEY DEFAULT true CHECK (is_only_row),
    id uuid NOT NULL DEFAULT gen_random_uuid()
);
