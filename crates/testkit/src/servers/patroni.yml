# The configuration of one node. A line that starts with `#18` applies only to PostgreSQL 18.
scope: walpost
name: $NAME
restapi: { listen: "127.0.0.1:$API_PORT", connect_address: "127.0.0.1:$API_PORT" }
etcd3: { url: "$ETCD" }
watchdog: { mode: "off" }

bootstrap:
  initdb: [{ encoding: UTF8 }, { locale: C }, no-sync]
  dcs:
    # The smallest values that Patroni accepts.
    ttl: 20
    loop_wait: 1
    retry_timeout: 3
    ignore_slots: [{ name: $SLOT, type: logical }]
    postgresql:
      use_pg_rewind: true
      parameters:
        wal_level: logical
        wal_log_hints: "on"
        #18 track_commit_timestamp: "on"
        # synchronized_standby_slots stays empty: Patroni does not maintain it, so a dead node would stall the relay.
        #18 sync_replication_slots: "on"
        #18 hot_standby_feedback: "on"

postgresql:
  listen: 127.0.0.1:$PORT
  connect_address: 127.0.0.1:$PORT
  bin_dir: "$PROGRAMS"
  data_dir: "$DIR/data"
  authentication: { superuser: { username: postgres }, replication: { username: replicator } }
  pg_hba: [host all all 127.0.0.1/32 trust, host replication all 127.0.0.1/32 trust]
  basebackup: [{ checkpoint: fast }, no-sync]
  parameters: { unix_socket_directories: "$DIR", fsync: "off", shared_buffers: 32MB }
  # Patroni never drops a failover slot. A former primary cannot synchronize the slot while it has its own.
  #18 callbacks:
  #18   on_role_change: &drop_own_slot >-
  #18     sh -c '$PSQL -h 127.0.0.1 -p $PORT -U postgres -c "SELECT pg_drop_replication_slot(slot_name)
  #18     FROM pg_replication_slots WHERE pg_is_in_recovery() AND failover AND NOT synced"'
  #18   on_start: *drop_own_slot
