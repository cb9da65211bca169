
-- shared_state has one row, with what all nodes have in common. Its lock orders their heartbeats.
CREATE TABLE pemba_log.shared_state (
    -- level is the feature level. It rises to the lowest level of the running nodes unless it is held.
    level integer NOT NULL DEFAULT 1,
    is_level_held boolean NOT NULL DEFAULT false,
    -- recovered is the time of the last "pemba database recover".
    recovered timestamptz,
    -- loss_timeline is set from the time at which a node notices a loss until the next recovery. Everything that
    -- was written after the loss has at least this timeline.
    loss_timeline bigint
);
ALTER TABLE pemba_log.shared_state REPLICA IDENTITY FULL;
INSERT INTO pemba_log.shared_state DEFAULT VALUES;

-- timelines lists the timelines of PostgreSQL that nodes have used since the last recovery.
CREATE TABLE pemba_log.timelines (timeline bigint PRIMARY KEY, first_used timestamptz NOT NULL DEFAULT now());

-- nodes has a row for each process that is running, or has ended without notice within the last week.
CREATE TABLE pemba_log.nodes (
    -- process is random, because several nodes may have the same ID.
    process bigint PRIMARY KEY,
    -- heartbeats counts the process's heartbeats. If it is lower than the process knows, the database has lost commits.
    heartbeats bigint NOT NULL,
    -- The process has sent heartbeats without a long pause from joined until seen.
    joined timestamptz NOT NULL,
    seen timestamptz NOT NULL,
    is_running boolean NOT NULL,
    level integer NOT NULL,
    memory_limit bigint NOT NULL,
    -- status is a commitlog.NodeStatus as JSON.
    status text NOT NULL
);

-- time_since returns the distance between a time and now, so that rows also expire after the clock has gone back.
CREATE FUNCTION pemba_log.time_since(t timestamptz) RETURNS interval LANGUAGE sql AS $$
    SELECT greatest(clock_timestamp() - t, t - clock_timestamp())
$$;

-- note_loss records that the database has lost a commit of the given timeline.
CREATE FUNCTION pemba_log.note_loss(lost_timeline bigint) RETURNS void LANGUAGE sql AS $$
    UPDATE pemba_log.shared_state SET loss_timeline = least(loss_timeline, lost_timeline + 1, pemba_log.timeline())
$$;

-- heartbeat renews the row of a process, and returns what the nodes have in common.
-- The arguments that begin with known_ describe the process's last confirmed heartbeat. known_heartbeats is 0 if there is none.
CREATE FUNCTION pemba_log.heartbeat(
    own_process bigint, own_level integer, own_limit bigint, own_status text, lifetime interval,
    known_heartbeats bigint, known_timeline bigint, known_recovered timestamptz,
    OUT new_heartbeats bigint, OUT new_timeline bigint, OUT new_recovered timestamptz,
    OUT common_level integer, OUT is_held boolean, OUT has_loss boolean, OUT has_lease boolean, OUT smallest_limit bigint
) LANGUAGE plpgsql SET lock_timeout = '2s' AS $$
DECLARE
    own pemba_log.nodes;
BEGIN
    SELECT level, is_level_held, coalesce(recovered, 'epoch') INTO common_level, is_held, new_recovered FROM pemba_log.shared_state FOR UPDATE;
    new_timeline := pemba_log.timeline();
    INSERT INTO pemba_log.timelines VALUES (new_timeline) ON CONFLICT DO NOTHING;
    SELECT * INTO own FROM pemba_log.nodes WHERE process = own_process;
    IF coalesce(own.heartbeats, 0) < known_heartbeats AND new_recovered <= known_recovered THEN
        PERFORM pemba_log.note_loss(known_timeline);
    END IF;
    new_heartbeats := greatest(own.heartbeats, known_heartbeats) + 1;
    IF own.is_running IS NOT TRUE OR pemba_log.time_since(own.seen) > lifetime THEN
        own.joined := greatest(clock_timestamp(), (SELECT max(joined) + '1 microsecond' FROM pemba_log.nodes WHERE is_running));
    END IF;
    INSERT INTO pemba_log.nodes VALUES (own_process, new_heartbeats, own.joined, clock_timestamp(), own_level >= common_level, own_level, own_limit, own_status)
    ON CONFLICT (process) DO UPDATE SET
        heartbeats = excluded.heartbeats, joined = excluded.joined, seen = excluded.seen, is_running = excluded.is_running, status = excluded.status;

    -- After an outage of the database, all rows are old. So only a node that has been heard for a lifetime ends others.
    IF pemba_log.time_since(own.joined) > lifetime THEN
        UPDATE pemba_log.nodes SET is_running = false WHERE is_running AND pemba_log.time_since(seen) > lifetime;
        DELETE FROM pemba_log.nodes WHERE NOT is_running AND pemba_log.time_since(seen) > '7 days';
    END IF;
    IF NOT is_held THEN
        common_level := greatest(common_level, (SELECT min(level) FROM pemba_log.nodes WHERE is_running));
        UPDATE pemba_log.shared_state SET level = common_level WHERE level < common_level;
    END IF;
    has_loss := (SELECT loss_timeline IS NOT NULL FROM pemba_log.shared_state);
    has_lease := NOT EXISTS (SELECT FROM pemba_log.nodes WHERE is_running AND joined < own.joined AND pemba_log.time_since(seen) <= lifetime);
    smallest_limit := coalesce((SELECT min(memory_limit) FROM pemba_log.nodes WHERE is_running AND memory_limit > 0), 0);
END $$;

-- end_recovery records that all heads have been marked for a loss on of_timeline. It returns false if the database
-- has left on_timeline, because marks may then be lost, or if a node has noticed an earlier loss.
CREATE FUNCTION pemba_log.end_recovery(on_timeline bigint, of_timeline bigint) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    UPDATE pemba_log.shared_state SET loss_timeline = NULL, recovered = greatest(clock_timestamp(), recovered + '1 microsecond')
    WHERE pemba_log.timeline() = on_timeline AND coalesce(loss_timeline, of_timeline) >= of_timeline;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    DELETE FROM pemba_log.timelines WHERE timeline <> on_timeline;
    INSERT INTO pemba_log.timelines VALUES (on_timeline) ON CONFLICT DO NOTHING;
    RETURN true;
END $$;
