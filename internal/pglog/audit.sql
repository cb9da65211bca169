-- The audit trail. AUDIT.md explains it. Times are Unix nanoseconds.

-- audit_progress says for each log up to which revision all records have been stored. The newest record that has
-- been deleted since had expired_revision and expired_time.
CREATE TABLE pemba.audit_progress (
    tenant text COLLATE "C" PRIMARY KEY,
    revision bigint NOT NULL,
    expired_revision bigint NOT NULL DEFAULT 0,
    expired_time bigint NOT NULL DEFAULT 0
) WITH (fillfactor = 50);

CREATE FUNCTION pemba.audited_revision(of_tenant text) RETURNS bigint LANGUAGE plpgsql STABLE SET enable_seqscan = off AS $$
BEGIN
    RETURN coalesce((SELECT revision FROM pemba.audit_progress WHERE tenant = of_tenant), 0);
END $$;
