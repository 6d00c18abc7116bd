-- Lets the events of a paused, closed or limited topic wait as one queue, however many keys they have. The events are
-- the open rows of walpost.dead_letter with attempts = 0, in the order of their IDs.
CREATE SCHEMA IF NOT EXISTS walpost;

-- One row for each queue. Only reports and the limit on the queues' size rely on the counts.
CREATE TABLE IF NOT EXISTS walpost.deferred_topic (
    relay          text    NOT NULL,
    topic          text    COLLATE "C" NOT NULL,
    format_version integer NOT NULL DEFAULT 1,
    -- Why the topic is waiting now. Each event keeps the reason with which it was deferred.
    reason         text    NOT NULL,
    -- The number of events, and the bytes of their insert_message.
    rows           bigint  NOT NULL,
    bytes          bigint  NOT NULL,
    -- A hash of the settings that gave the events this topic. With other settings, the relay routes them again.
    routing        bytea   NOT NULL,
    PRIMARY KEY (relay, topic)
);

-- Finds the next events of a queue.
CREATE INDEX IF NOT EXISTS dead_letter_by_topic ON walpost.dead_letter (relay, topic, id) WHERE state IN ('waiting', 'replay', 'drop') AND attempts = 0;
-- Finds those of them that an operator drops.
CREATE INDEX IF NOT EXISTS dead_letter_dropping ON walpost.dead_letter (relay, commit_lsn) WHERE state = 'drop' AND attempts = 0;
-- These two are like dead_letter_open and dead_letter_marked, without the events of the queues.
CREATE INDEX IF NOT EXISTS dead_letter_by_key ON walpost.dead_letter (relay, queue, id) WHERE state IN ('waiting', 'replay', 'drop') AND attempts > 0;
CREATE INDEX IF NOT EXISTS dead_letter_marked_by_key ON walpost.dead_letter (relay, queue, id) WHERE state IN ('replay', 'drop') AND attempts > 0;

COMMENT ON TABLE walpost.deferred_topic IS 'The topics for which walpost relays have deferred events. Schema version 2.';
