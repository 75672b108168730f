apiVersion: mesh/v1
service: web
writer: multi
regions: { eu-west-1: primary, eu-central-1: standby }
objectives: { rto: 2m, rpo: 0s }
dependsOn: [shop]
colour: green
policy:
  fence_timeout: 5m
checks:
  - name: api
    http:
      urls: { eu-west-1: http://a.example.com/ }
      expectStatus: 200
    failureThreshold: 3
