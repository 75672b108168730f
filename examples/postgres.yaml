# A service with its own PostgreSQL: a primary, and a streaming replica in another region.
#
#   meshctl validate -f examples/postgres.yaml
#
# The mesh needs a superuser of its own on every server, which pg_hba.conf also admits for replication. Its password and the
# servers' CA certificates are files in the agents' credentials_dir.
#
# docs/start/postgresql.md prepares the agent on each database host.
apiVersion: mesh/v1
service: orders
description: Orders, with a PostgreSQL of its own
writer: single

regions:
  us-east-1: primary
  us-west-2: standby

objectives:
  rto: 30s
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
          port: 5432
          database: orders
          user: mesh
          password-file: orders-postgres.password
          tls:
            ca-file: orders-postgres-ca.pem
          # The agent on that host fences the server by restarting it as a standby, and can rebuild it.
          data-directory: /var/lib/postgresql/15/main
        us-west-2:
          host: pg.us-west-2.example.com
          database: orders
          user: mesh
          password-file: orders-postgres.password
          tls:
            ca-file: orders-postgres-ca.pem
          data-directory: /var/lib/postgresql/15/main

# Applications write through a proxy in their own region that polls that region's agents before it lets anyone through:
# postgres-haproxy.cfg, beside this file.
#
# reaction: the check's interval and time-out (500 ms), or as long as a reload of the proxy leaves old sessions alone
# (hard-stop-after, 500 ms), and the longest statement of an application, which the server ends
# (ALTER ROLE app SET statement_timeout = '400ms'). margin: longer than any pause that stops all clocks of an agent's machine.
fence:
  - lease-endpoint: { reaction: 1s }
lease: { length: 5s, margin: 1s }

policy:
  automatic: full
  sustained: 3s
  cooldown: 1h
  fence-timeout: 15s
  catch-up-timeout: 30s
  promote-timeout: 1m
