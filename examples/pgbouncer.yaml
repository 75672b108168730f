# PostgreSQL behind a PgBouncer in each region. A switchover pauses them, so that clients wait instead of failing.
# Each needs pool_mode = transaction, server_login_retry = 0, and an agent on its host with the file in pgbouncer_files.
#
#   meshctl validate -f examples/pgbouncer.yaml
apiVersion: mesh/v1
service: orders
description: Orders, behind PgBouncer
writer: single

regions:
  us-east-1: primary
  us-west-2: standby

objectives:
  rto: 2m
  rpo: 5s

checks:
  - name: api
    http:
      urls:
        us-east-1: https://orders.us-east-1.example.com/healthz
        us-west-2: https://orders.us-west-2.example.com/healthz
    interval: 1s
    timeout: 500ms

resources:
  - name: database
    postgresql:
      instances:
        us-east-1:
          host: pg.us-east-1.example.com
          user: mesh
          password-file: orders-postgres.password
          tls: { ca-file: orders-postgres-ca.pem }
          data-directory: /var/lib/postgresql/15/main
        us-west-2:
          host: pg.us-west-2.example.com
          user: mesh
          password-file: orders-postgres.password
          tls: { ca-file: orders-postgres-ca.pem }
          data-directory: /var/lib/postgresql/15/main
      pgbouncers:
        - region: us-east-1
          host: pool.us-east-1.example.com
          user: mesh
          password-file: orders-pgbouncer.password
          tls: { ca-file: orders-pgbouncer-ca.pem }
          databases: [orders]
          config-file: /etc/pgbouncer/databases.ini
          drain-timeout: 5s
        - region: us-west-2
          host: pool.us-west-2.example.com
          user: mesh
          password-file: orders-pgbouncer.password
          tls: { ca-file: orders-pgbouncer-ca.pem }
          databases: [orders]
          config-file: /etc/pgbouncer/databases.ini
          drain-timeout: 5s
