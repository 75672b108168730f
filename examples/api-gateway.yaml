# yaml-language-server: $schema=mesh.json
# A service without a database of its own: its writers are stopped and started by commands of the operator's, and its
# requests come through an HTTP API of API Gateway, which lets none through while the region may not write.
apiVersion: mesh/v1
service: shop
description: Orders by HTTP API and Lambda
writer: single
regions:
  us-east-1: primary
  us-west-2: standby
objectives: { rto: 5m, rpo: 0s }

checks:
  - name: api
    http:
      urls:
        us-east-1: https://a1b2c3d4e5.execute-api.us-east-1.amazonaws.com/prod/health
        us-west-2: https://f6g7h8i9j0.execute-api.us-west-2.amazonaws.com/prod/health
    # A throttled stage answers 429 to its own checks, too: unknown, and so neither for nor against its region.
    observe-only: true

traffic:
  - name: www
    zone-id: Z0123456789SHOPEXAMPLE
    record: shop.example.com
    active:
      us-east-1: [{ type: CNAME, ttl: 60s, values: [d-a1.execute-api.us-east-1.amazonaws.com] }]
      us-west-2: [{ type: CNAME, ttl: 60s, values: [d-f6.execute-api.us-west-2.amazonaws.com] }]

# The hook fences the region. The throttle is no proof that it is fenced: API Gateway throttles on a best-effort basis.
fence:
  - hook: stop-writers
  - api-gateway-throttle:
      name: web
      stages:
        us-east-1: { api: a1b2c3d4e5, stage: prod, rate: 1000, burst: 500 }
        us-west-2: { api: f6g7h8i9j0, stage: prod, rate: 1000, burst: 500 }
