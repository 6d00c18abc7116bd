-- Records where the events of each slot or polled table go, so that a changed sink cannot consume them unnoticed.
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE TABLE IF NOT EXISTS walpost.destination (
    -- "slot NAME" or "table NAME".
    source         text    PRIMARY KEY,
    format_version integer NOT NULL,
    -- The value of sink.type.
    sink           text    NOT NULL,
    -- The sink with its address.
    place          text    NOT NULL
);

-- Every relay has this table, so its comment states the version of the whole schema.
COMMENT ON TABLE walpost.destination IS 'The sinks and the pauses of walpost relays. Schema version 1.';
