apiVersion: mesh/v1
service: web
writer: multi
regions: { eu-west-1: primary, eu-central-1: standby }
objectives: { rto: 2 m, rpo: 30S }
policy:
  fence-timeout: 5m5m
  catch-up-timeout: 30s5m
  promote-timeout: 1.5h
  traffic-timeout: 99999999999999999999h
  verify-timeout: ""
  notification-timeout: 9h
checks:
  - { name: a, tcp: { addresses: { eu-west-1: "a:1" } }, interval: 400ms, timeout: 1s }
traffic:
  - name: www
    zone-id: Z1
    record: www.example.com
    active:
      eu-west-1: [{ type: A, ttl: 1500ms, values: [192.0.2.1] }]
      eu-central-1: [{ type: A, ttl: 60, values: [192.0.2.1] }]
