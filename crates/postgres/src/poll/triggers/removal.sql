
DECLARE walpost_rows int8; walpost_is_replica bool := current_setting('session_replication_role') = 'replica'; BEGIN
    {leave_other_tables};
    IF lower(current_setting('{setting}', true)) IN ('on', 'true', '1')
        OR walpost_is_replica AND current_query() IS NULL THEN RETURN NULL; END IF;
    IF TG_OP = 'DELETE' THEN
        IF OLD.{is_sent} THEN RETURN NULL; END IF;
        SELECT count(*) INTO walpost_rows FROM (SELECT OLD.*) AS walpost_row
        WHERE ({may_go}) IS NOT TRUE;
        IF walpost_rows = 0 THEN RETURN NULL; END IF;
    ELSE
        SELECT count(*) INTO walpost_rows FROM {table}
        WHERE {is_ready}
            OR {is_timed}
            OR {may_block};
        IF walpost_rows = 0 AND starts_with(current_setting('transaction_isolation'), 'read ')
            AND NOT row_security_active(TG_RELID) THEN RETURN NULL; END IF;
    END IF;
    {find_poller};
    IF FOUND{also_refused} THEN
        RAISE restrict_violation USING MESSAGE = CASE WHEN walpost_rows > 0
            THEN {unsent_row}
            ELSE {hidden_rows} END,
            HINT = {hint};
    END IF;{record_loss}
    RETURN NULL;
EXCEPTION WHEN restrict_violation THEN RAISE; WHEN OTHERS THEN
    IF TG_OP = 'DELETE' AND left(SQLSTATE, 2) <> '42' THEN RAISE; END IF;
    RAISE WARNING USING MESSAGE = 'walpost cannot check whether the removed rows were published', DETAIL = SQLERRM;
    RETURN NULL;
END
