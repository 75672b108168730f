# A Patroni cluster (4.1 or newer) in each region. The one in us-west-2 is a standby cluster.
#
#   meshctl validate -f examples/patroni.yaml
apiVersion: mesh/v1
service: orders
description: Orders, on Patroni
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
          host: pg1.us-east-1.example.com
          user: mesh
          password-file: orders-postgres.password
          tls: { ca-file: orders-postgres-ca.pem }
          data-directory: /var/lib/postgresql/15/main
          patroni:
            other-members: [pg2.us-east-1.example.com]
            auth-file: orders-patroni.auth
            tls: { ca-file: orders-patroni-ca.pem }
        us-west-2:
          host: pg1.us-west-2.example.com
          user: mesh
          password-file: orders-postgres.password
          tls: { ca-file: orders-postgres-ca.pem }
          data-directory: /var/lib/postgresql/15/main
          patroni:
            other-members: [pg2.us-west-2.example.com]
            auth-file: orders-patroni.auth
            tls: { ca-file: orders-patroni-ca.pem }
