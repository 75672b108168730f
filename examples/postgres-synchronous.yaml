# PostgreSQL that fails over without a proxy, without approvals and without losing a confirmed commit.
# docs/reference/synchronous.md has the exact promise and the safe driver settings.
apiVersion: mesh/v1
service: ledger
writer: single
regions: { us-east-1: primary, us-west-2: standby }
objectives: { rto: 30s, rpo: 0s }

checks:
  - name: server
    postgresql: { resource: database }
    interval: 1s
    timeout: 500ms

resources:
  - name: database
    postgresql:
      synchronous: { on-standby-loss: continue }
      instances:
        us-east-1:
          host: ledger.us-east-1.example.com
          user: mesh
          password-file: ledger.password
          tls: { ca-file: ledger-ca.pem }
          data-directory: /var/lib/postgresql/18/main
        us-west-2:
          host: ledger.us-west-2.example.com
          user: mesh
          password-file: ledger.password
          tls: { ca-file: ledger-ca.pem }
          data-directory: /var/lib/postgresql/18/main

# PostgreSQL reports success for a commit whose wait is cancelled or turned off.
accepted-risks: [unconfirmed-commits]

policy:
  automatic: full
  sustained: 3s
  reprotect: automatic
