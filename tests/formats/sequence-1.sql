-- Format 1 of the numbers of events. The order 42 has had six.
CREATE TABLE walpost.sequence (
    function_name  text COLLATE "C" NOT NULL,
    aggregate_type text COLLATE "C" NOT NULL,
    aggregate_id   text COLLATE "C" NOT NULL,
    last_sequence  bigint           NOT NULL,
    CONSTRAINT sequence_pkey PRIMARY KEY (function_name, aggregate_type, aggregate_id)
);
INSERT INTO walpost.sequence VALUES ('walpost.enqueue', 'order', '42', 6);
