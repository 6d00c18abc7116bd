
DECLARE walpost_waiting int8 := greatest(concat('0', current_setting('{setting}', true))::int8 - 1, 0);
    walpost_rows text := {entry}; walpost_name text; walpost_sequence regclass; walpost_last int8; walpost_xid int8;{variables}
BEGIN
    PERFORM set_config('{setting}', walpost_waiting::text, true);
    FOR walpost_level IN 1..4 LOOP
        walpost_name := concat('{setting}_', walpost_level);
        walpost_rows := concat_ws(' ', nullif(current_setting(walpost_name, true), ''), walpost_rows);
        IF walpost_waiting > 0 AND octet_length(walpost_rows) < 64 * 32 ^ walpost_level THEN
            PERFORM set_config(walpost_name, walpost_rows, true); RETURN NULL;
        END IF;
        PERFORM set_config(walpost_name, '', true);
    END LOOP;
    BEGIN{widen_search_path}
        {leave_other_tables};
        walpost_sequence := pg_get_serial_sequence({table_name}, {id_name});
        walpost_last := pg_sequence_last_value(walpost_sequence); walpost_xid := pg_current_xact_id()::text;
        {keep_single_row};
        {renumber};
    EXCEPTION WHEN serialization_failure THEN RAISE; WHEN OTHERS THEN
        RAISE WARNING USING MESSAGE = 'walpost cannot order the events of this commit', DETAIL = SQLERRM;
    END;
    RETURN NULL;
END
