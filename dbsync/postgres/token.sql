  -- This function waits until pemba has every change that was committed before the call, and returns a
  -- consistency token for "at least". Errors: PB001 timeout, PB002 changes are held back, PB003 wrong use.
  CREATE OR REPLACE FUNCTION {{schema}}.token(timeout interval) RETURNS text
  LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $token$
  DECLARE
    started CONSTANT timestamptz := clock_timestamp();
    waited interval;
    call record;
    round {{schema}}.state;
  BEGIN
    IF timeout IS NULL OR timeout <= '0s' THEN
      RAISE 'token() needs a positive timeout, such as ''2s''' USING ERRCODE = 'PB003';
    ELSIF pg_is_in_recovery() THEN
      RAISE 'token() cannot run on a standby, which may lack recent commits; call it on the primary' USING ERRCODE = 'PB003';
    ELSIF current_setting('transaction_isolation') <> 'read committed' THEN
      RAISE 'token() needs the isolation level READ COMMITTED; call it in a transaction of that level' USING ERRCODE = 'PB003';
    ELSIF pg_current_xact_id_if_assigned() IS NOT NULL THEN
      RAISE 'token() cannot wait for the writes of its own transaction; call it after the commit' USING ERRCODE = 'PB003';
    END IF;
    SELECT rounds, pg_current_snapshot() AS snapshot INTO call FROM {{schema}}.state ORDER BY version DESC LIMIT 1;

    BEGIN
      LOOP
        -- The lock asks the follower for a round, even if there are no marks.
        PERFORM pg_try_advisory_xact_lock_shared({{lock}});
        waited := clock_timestamp() - started;
        IF waited >= timeout THEN
          RAISE 'the sync {{name}} has not caught up within %; "pemba sync list" shows its state', timeout USING ERRCODE = 'PB001';
        END IF;
        PERFORM pg_sleep_for(least(greatest(waited / 10, '2ms'), '50ms', timeout - waited));
        -- The round must have ended after the call, and have seen every transaction that the call saw.
        SELECT * INTO round FROM (SELECT * FROM {{schema}}.state ORDER BY version DESC LIMIT 1) s
        WHERE s.rounds <> call.rounds AND pg_snapshot_xmax(s.snapshot) >= pg_snapshot_xmax(call.snapshot)
          AND NOT EXISTS (SELECT FROM pg_snapshot_xip(s.snapshot) AS running WHERE pg_visible_in_snapshot(running, call.snapshot));
        IF FOUND THEN
          -- Only an error releases the lock before the caller's transaction ends.
          RAISE SQLSTATE 'PB999';
        END IF;
      END LOOP;
    EXCEPTION WHEN SQLSTATE 'PB999' THEN
      NULL;
    END;
    IF round.token IS NULL THEN
      RAISE 'the sync {{name}} is holding back changes: %', round.obstacle USING ERRCODE = 'PB002';
    END IF;
    RETURN round.token;
  END $token$;
