-- The tables and functions of pemba in PostgreSQL. DESIGN.md explains them.
-- The frequent statements are functions, so that PostgreSQL keeps their plans without any state in the session.
-- A table without a primary key needs a replica identity. Otherwise it cannot be updated during logical replication.

-- format has one row, with the version of everything in this schema.
CREATE TABLE pemba_log.format (version integer NOT NULL);
ALTER TABLE pemba_log.format REPLICA IDENTITY FULL;

-- heads has a row for each tenant that exists or has been deleted. Its lock orders the tenant's entries.
CREATE TABLE pemba_log.heads (
    tenant text COLLATE "C" PRIMARY KEY,
    -- identity is random. It gives the log its cluster ID and its secret.
    identity bytea NOT NULL,

    -- These columns describe the newest entry. log_bytes is the size of all entries so far.
    revision bigint NOT NULL,
    entry_id bigint NOT NULL,
    timeline bigint NOT NULL,
    log_bytes bigint NOT NULL,

    -- version is random, and changes whenever one of the next six columns changes.
    version bigint NOT NULL,
    -- name is the tenant's name in the store, which has a prefix during a restore. It is null after a deletion.
    name text COLLATE "C" UNIQUE,
    -- first_revision is the entry that created the tenant. It is applied to an empty store.
    first_revision bigint NOT NULL,
    tenant_incarnation bigint NOT NULL,
    store_record bytea,
    -- incarnation rises with each recovery. Until an entry has recorded the new incarnation, safe_revision is
    -- the last revision whose tokens stay valid, and no other entry is accepted. Otherwise it is null.
    incarnation bigint NOT NULL DEFAULT 1,
    safe_revision bigint,

    -- named_at is when tenant_incarnation last changed.
    named_at timestamptz NOT NULL DEFAULT now(),
    -- snapshot_due is the value of log_bytes from which a writer saves a snapshot.
    snapshot_due bigint NOT NULL,
    -- size is the last writer's estimate of the memory of the tenant, in bytes.
    size bigint NOT NULL DEFAULT 0,
    -- maintain_at is when the tenant needs maintenance, in Unix nanoseconds. It is null if it needs none.
    maintain_at bigint
) WITH (fillfactor = 50);

CREATE TABLE pemba_log.entries (
    tenant text COLLATE "C",
    revision bigint,
    -- id is random, so it identifies the whole history up to this entry.
    id bigint NOT NULL,
    timeline bigint NOT NULL,
    transaction_id xid8 NOT NULL DEFAULT pg_current_xact_id(),
    -- changes_head says that change_head has appended the entry, and creates_tenant that it has set first_revision.
    changes_head boolean NOT NULL DEFAULT false,
    creates_tenant boolean NOT NULL DEFAULT false,
    -- created is the writer's watermark, in Unix nanoseconds.
    created bigint NOT NULL DEFAULT extract(epoch FROM now()) * 1e9,
    -- data is an entry of package store, followed by a checksum.
    data bytea NOT NULL,
    PRIMARY KEY (tenant, revision)
);
ALTER TABLE pemba_log.entries ALTER data SET STORAGE EXTERNAL;
CREATE INDEX ON pemba_log.entries (transaction_id);

-- A snapshot is the store of a tenant after the entry entry_id. parts is null until all parts are saved.
CREATE TABLE pemba_log.snapshots (
    id bigint PRIMARY KEY,
    tenant text COLLATE "C" NOT NULL,
    revision bigint NOT NULL,
    entry_id bigint NOT NULL,
    parts integer,
    -- log_bytes is that of the head at the entry, and size estimates the memory of the restored store, in bytes.
    log_bytes bigint NOT NULL,
    size bigint NOT NULL,
    -- written is when the last part was saved, or -infinity once the parts are being deleted.
    written timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX ON pemba_log.snapshots (tenant, revision);

CREATE TABLE pemba_log.snapshot_parts (
    snapshot_id bigint REFERENCES pemba_log.snapshots ON DELETE CASCADE,
    part integer,
    data bytea NOT NULL,
    PRIMARY KEY (snapshot_id, part)
);
ALTER TABLE pemba_log.snapshot_parts ALTER data SET STORAGE EXTERNAL;

-- timeline returns PostgreSQL's timeline, which rises with each failover and each recovery to a point in time.
CREATE FUNCTION pemba_log.timeline() RETURNS bigint LANGUAGE sql AS $$
    SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint
$$;

-- require_commit makes the commit of the transaction wait for the synchronous standby, and returns the time.
-- It writes to the write-ahead log and not to a table, so that thousands of rounds a second leave no dead rows.
CREATE FUNCTION pemba_log.require_commit() RETURNS timestamptz LANGUAGE plpgsql AS $$
BEGIN
    IF current_setting('synchronous_commit') IN ('off', 'local') THEN
        RAISE EXCEPTION 'synchronous_commit is %, so a commit could be lost', current_setting('synchronous_commit');
    END IF;
    -- Only a warning tells the node that the wait for the standby was cancelled.
    PERFORM set_config('client_min_messages', 'warning', true), pg_logical_emit_message(true, 'pemba', '');
    RETURN clock_timestamp();
END $$;

-- changed_heads returns the heads that differ from what the node knows. A head that has disappeared has only its
-- tenant. The node passes zeros if it knows of no head.
CREATE FUNCTION pemba_log.changed_heads(tenants text[], entry_ids bigint[], versions bigint[])
RETURNS TABLE (
    tenant text, identity bytea, revision bigint, entry_id bigint, timeline bigint, log_bytes bigint, version bigint, name text,
    first_revision bigint, tenant_incarnation bigint, incarnation bigint, safe_revision bigint, size bigint
)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT known.tenant, h.identity, coalesce(h.revision, 0), coalesce(h.entry_id, 0), coalesce(h.timeline, 0),
        coalesce(h.log_bytes, 0), coalesce(h.version, 0), coalesce(h.name, '') COLLATE "default", coalesce(h.first_revision, 0),
        coalesce(h.tenant_incarnation, 0), coalesce(h.incarnation, 0), coalesce(h.safe_revision, -1), coalesce(h.size, 0)
    FROM unnest(tenants, entry_ids, versions) AS known (tenant, entry_id, version)
    LEFT JOIN LATERAL (SELECT * FROM pemba_log.heads WHERE heads.tenant = known.tenant OFFSET 0) AS h ON true
    WHERE coalesce(h.entry_id, 0) <> known.entry_id OR coalesce(h.version, 0) <> known.version;
END $$;

-- append adds one entry to the log of each tenant, and returns a row for each. item counts the arguments from 1.
-- The outcome is 'appended', 'locked' if another transaction holds the head, 'outdated' if the head has another version
-- or the log lacks the entry that the node applied last, or 'damaged' if the log has entries after its head. It waits
-- for locks only if should_wait is set.
CREATE FUNCTION pemba_log.append(
    tenants text[], versions bigint[], last_revisions bigint[], last_ids bigint[], ids bigint[], entries bytea[],
    sizes bigint[], created_at bigint, maintain_by bigint, should_wait boolean
)
RETURNS TABLE (item bigint, outcome text, new_revision bigint, new_timeline bigint, new_log_bytes bigint, previous_id bigint, due bigint)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off SET lock_timeout = '100ms' AS $$
DECLARE
    w record;
    h pemba_log.heads;
BEGIN
    new_timeline := pemba_log.timeline();
    FOR w IN
        SELECT * FROM unnest(tenants, versions, last_revisions, last_ids, ids, entries, sizes)
        WITH ORDINALITY AS a (tenant, version, last_revision, last_id, id, data, size, item)
        ORDER BY a.tenant COLLATE "C"
    LOOP
        item := w.item;
        new_revision := 0;
        new_log_bytes := 0;
        previous_id := 0;
        due := 0;
        IF should_wait THEN
            SELECT * INTO h FROM pemba_log.heads WHERE tenant = w.tenant FOR NO KEY UPDATE;
        ELSE
            SELECT * INTO h FROM pemba_log.heads WHERE tenant = w.tenant FOR NO KEY UPDATE SKIP LOCKED;
        END IF;
        IF NOT FOUND THEN
            outcome := CASE WHEN should_wait THEN 'outdated' ELSE 'locked' END;
        ELSIF h.version <> w.version OR h.safe_revision IS NOT NULL THEN
            outcome := 'outdated';
        ELSIF h.entry_id <> w.last_id
            AND NOT EXISTS (SELECT FROM pemba_log.entries AS e WHERE e.tenant = w.tenant AND e.revision = w.last_revision AND e.id = w.last_id) THEN
            outcome := 'outdated';
        ELSE
            new_revision := h.revision + 1;
            new_log_bytes := h.log_bytes + pemba_log.row_bytes(w.data);
            previous_id := h.entry_id;
            due := h.snapshot_due;
            -- An error would also refuse the entries of the other tenants.
            INSERT INTO pemba_log.entries (tenant, revision, id, timeline, created, data) VALUES (w.tenant, new_revision, w.id, new_timeline, created_at, w.data)
            ON CONFLICT DO NOTHING;
            IF FOUND THEN
                outcome := 'appended';
                UPDATE pemba_log.heads SET revision = new_revision, entry_id = w.id, timeline = new_timeline, log_bytes = new_log_bytes,
                    size = w.size, maintain_at = least(maintain_at, maintain_by)
                WHERE tenant = w.tenant;
            ELSE
                outcome := 'damaged';
            END IF;
        END IF;
        RETURN NEXT;
    END LOOP;
END $$;

-- change_head appends an entry that creates, renames, deletes or recovers a tenant, and returns its revision. It
-- returns 0 if the head does not have old_version, which is 0 for a head that does not exist. See headChange.
CREATE FUNCTION pemba_log.change_head(
    of_tenant text, new_identity bytea, old_version bigint, new_version bigint, new_name text, is_first boolean,
    new_store_record bytea, ends_recovery boolean, new_id bigint, new_data bytea, snapshot_after bigint
) RETURNS bigint LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET lock_timeout = '100ms' AS $$
DECLARE
    h pemba_log.heads;
    last_entry bigint;
BEGIN
    IF old_version = 0 THEN
        INSERT INTO pemba_log.heads (tenant, identity, revision, entry_id, timeline, log_bytes, version, first_revision, tenant_incarnation, snapshot_due)
        VALUES (of_tenant, new_identity, 0, 0, 0, 0, 0, 0, 0, 0) ON CONFLICT DO NOTHING;
    END IF;
    new_name := nullif(new_name, '');
    IF new_name IS NULL THEN
        -- A damaged log may have entries after its head, and it must be possible to delete its tenant.
        SELECT max(revision) INTO last_entry FROM pemba_log.entries WHERE tenant = of_tenant;
    END IF;
    UPDATE pemba_log.heads SET
        revision = greatest(revision, last_entry) + 1, entry_id = new_id, timeline = pemba_log.timeline(), log_bytes = log_bytes + pemba_log.row_bytes(new_data),
        version = new_version, name = new_name,
        first_revision = CASE WHEN is_first THEN revision + 1 ELSE first_revision END,
        snapshot_due = CASE WHEN is_first THEN log_bytes + snapshot_after ELSE snapshot_due END,
        size = CASE WHEN is_first THEN 0 ELSE size END,
        tenant_incarnation = CASE WHEN name IS DISTINCT FROM new_name THEN revision + 1 ELSE tenant_incarnation END,
        named_at = CASE WHEN name IS DISTINCT FROM new_name THEN now() ELSE named_at END,
        store_record = CASE WHEN name IS DISTINCT FROM new_name THEN new_store_record ELSE store_record END,
        safe_revision = CASE WHEN ends_recovery THEN NULL ELSE safe_revision END
    WHERE tenant = of_tenant AND version = old_version
    RETURNING * INTO h;
    IF NOT FOUND THEN
        RETURN 0;
    END IF;
    INSERT INTO pemba_log.entries (tenant, revision, id, timeline, changes_head, creates_tenant, data)
    VALUES (h.tenant, h.revision, h.entry_id, h.timeline, true, is_first, new_data);
    RETURN h.revision;
END $$;

-- row_bytes estimates the size of an entry with its row.
CREATE FUNCTION pemba_log.row_bytes(data bytea) RETURNS bigint LANGUAGE sql IMMUTABLE AS $$ SELECT octet_length(data)::bigint + 200 $$;

-- read_entries returns for each tenant the entry after_revision without its data, and the next entries up to
-- head_revision, of about 4 MiB at most. It returns nothing for a tenant whose log lacks the entry head_id. So
-- all entries belong to the history that a round has confirmed, even if this connection leads to another server.
CREATE FUNCTION pemba_log.read_entries(tenants text[], after_revisions bigint[], head_revisions bigint[], head_ids bigint[])
RETURNS TABLE (item bigint, revision bigint, id bigint, timeline bigint, data bytea)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT w.item, e.revision, e.id, e.timeline, CASE WHEN e.revision > w.after_revision THEN e.data END
    FROM unnest(tenants, after_revisions, head_revisions, head_ids) WITH ORDINALITY AS w (tenant, after_revision, head_revision, head_id, item),
    LATERAL (
        SELECT *, sum(octet_length(l.data)) OVER (ORDER BY l.revision) - octet_length(l.data) AS bytes_before
        FROM pemba_log.entries AS l
        WHERE l.tenant = w.tenant AND l.revision BETWEEN w.after_revision AND w.head_revision
            AND EXISTS (SELECT FROM pemba_log.entries AS h WHERE h.tenant = w.tenant AND h.revision = w.head_revision AND h.id = w.head_id)
        ORDER BY l.revision LIMIT 2000
    ) AS e
    WHERE e.bytes_before < 4 * 1024 * 1024;
END $$;

-- changed_tenants returns the tenants with entries that were committed after the snapshot since, each with its
-- newest revision, and the snapshot for the next call. It may omit some.
CREATE FUNCTION pemba_log.changed_tenants(since text, OUT until text, OUT tenants text[], OUT revisions bigint[])
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
    now pg_snapshot := pg_current_snapshot();
    old pg_snapshot := coalesce(nullif(since, '')::pg_snapshot, now);
BEGIN
    until := now::text;
    SELECT array_agg(tenant), array_agg(revision) INTO tenants, revisions FROM (
        SELECT tenant, max(revision) AS revision FROM (
            SELECT tenant, revision FROM pemba_log.entries WHERE transaction_id = ANY (ARRAY(SELECT pg_snapshot_xip(old)))
            UNION ALL
            SELECT tenant, revision FROM pemba_log.entries WHERE transaction_id >= pg_snapshot_xmax(old) AND transaction_id < pg_snapshot_xmax(now)
            LIMIT 10000
        ) AS committed GROUP BY tenant
    ) AS changed;
END $$;
