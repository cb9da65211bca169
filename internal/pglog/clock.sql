
-- clock has one row, with the cluster's time as a node has last saved it, in Unix nanoseconds. version is that of
-- the record of jumps to which the time belongs. TIME.md explains it.
CREATE TABLE pemba_log.clock (version bigint NOT NULL, saved_time bigint NOT NULL);
ALTER TABLE pemba_log.clock REPLICA IDENTITY FULL;
INSERT INTO pemba_log.clock VALUES (0, 0);

-- share_time saves the time of a node unless another has saved a later one. It returns the saved time, or 0 if that
-- belongs to another version. A node that does not know the time passes 0. It never waits for a lock.
CREATE FUNCTION pemba_log.share_time(node_version bigint, node_time bigint) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM pemba_log.clock WHERE node_time > 0 AND (version <> node_version OR saved_time < node_time) FOR UPDATE SKIP LOCKED;
    IF FOUND THEN
        UPDATE pemba_log.clock SET version = node_version, saved_time = node_time;
    END IF;
    RETURN coalesce((SELECT saved_time FROM pemba_log.clock WHERE version = node_version), 0);
END $$;
