# Each member's name, addresses and passwords come from its environment, in compose.yaml.
scope: pg

etcd3:
  hosts: [etcd-1:2379, etcd-2:2379, etcd-3:2379]

restapi:
  listen: 0.0.0.0:8008

# Patroni reads this section only when it creates the cluster. Later, change "dcs" with "patronictl edit-config".
bootstrap:
  dcs:
    # Only a standby that has every confirmed commit is promoted. Without such a standby, commits wait.
    synchronous_mode: true
    synchronous_mode_strict: true
    # That standby may take over although it lags behind a large transaction that was never confirmed.
    maximum_lag_on_failover: 1073741824

    # A failover begins when the leader lock expires. Patroni requires loop_wait + 2 * retry_timeout <= ttl, and
    # a ttl of at least 20 seconds.
    ttl: 20
    loop_wait: 2
    retry_timeout: 9
    # The primary survives an outage of etcd, as long as it reaches all other members.
    failsafe_mode: true

    postgresql:
      use_pg_rewind: true
      parameters:
        # How far a member can fall behind while its node is down, and still catch up by itself.
        wal_keep_size: 1GB
  initdb:
    - data-checksums
    - encoding: UTF8
  post_bootstrap: psql --set ON_ERROR_STOP=1 --file /create-app.sql

postgresql:
  listen: 0.0.0.0:5432
  data_dir: /data/postgres
  pgpass: /tmp/pgpass
  use_unix_socket: true
  # A new standby begins to copy at once, instead of waiting minutes for a spread checkpoint.
  basebackup: {checkpoint: fast}
  # A former primary that cannot be rewound copies the database again.
  remove_data_directory_on_rewind_failure: true
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
  parameters:
    unix_socket_directories: /tmp
  pg_hba:
    - local all all trust
    - host all all all scram-sha-256
    - host replication replicator all scram-sha-256
