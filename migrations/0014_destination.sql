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

COMMENT ON TABLE walpost.destination IS 'The sinks of walpost relays. Change one with --confirm-sink-change.';
