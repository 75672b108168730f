# Every kind of health question, on a service whose PostgreSQL nobody else manages.
apiVersion: mesh/v1
service: shop
writer: single
regions:
  us-east-1: primary
  us-west-2: standby
objectives:
  rto: 1m
  rpo: 5s

checks:
  # Probes the service directly, bypassing its public name. Agents of other regions decide; those of its own tell a dead link from
  # a dead region.
  - name: api
    http:
      urls:
        us-east-1: https://shop.us-east-1.example.com/health
        us-west-2: https://shop.us-west-2.example.com/health
      body-contains: UP
      latency-max: 800ms
      ca-file: shop-ca.pem
    interval: 1s
    timeout: 1s
  - name: orders
    grpc:
      targets:
        us-east-1: https://orders.us-east-1.example.com:8443
        us-west-2: https://orders.us-west-2.example.com:8443
      service: shop.v1.Orders
    from: others
  - name: gateway
    tcp:
      addresses:
        us-east-1: gw.us-east-1.example.com:443
        us-west-2: gw.us-west-2.example.com:443
    critical: false
  # The region's own name server is in question: its silence is a failure, that of the agents' resolvers is not.
  - name: names
    dns:
      names:
        us-east-1: db.shop.example.com
        us-west-2: db.shop.example.com
      servers:
        us-east-1: ns.us-east-1.example.com:53
        us-west-2: ns.us-west-2.example.com:53
      record: A
    critical: false
  # The primary is a primary, and the replica less than 5 s behind.
  - name: database-role
    postgresql:
      resource: database
      role: active
      lag-max: 5s
      lag-bytes-max: 67108864
    interval: 2s
  # What AWS reports. If its API does not answer, the check is unknown.
  - name: nodes
    aws-status:
      resource: cluster
    timeout: 5s
    interval: 30s
    observe-only: true
    from: own
  # Errors divided by requests, three minutes in a row.
  - name: errors
    cloudwatch:
      metrics:
        us-east-1:
          namespace: AWS/ApplicationELB
          metric: HTTPCode_Target_5XX_Count
          divided-by: RequestCount
          dimensions: [LoadBalancer=app/shop/0a1b2c3d4e5f6071]
        us-west-2:
          namespace: AWS/ApplicationELB
          metric: HTTPCode_Target_5XX_Count
          divided-by: RequestCount
          dimensions: [LoadBalancer=app/shop-dr/0a1b2c3d4e5f6072]
      statistic: Sum
      period: 1m
      datapoints: 3
      above: 0.05
    interval: 1m
    timeout: 5s
    critical: false
  - name: latency
    cloudwatch:
      metrics:
        us-east-1:
          namespace: AWS/ApplicationELB
          metric: TargetResponseTime
          dimensions: [LoadBalancer=app/shop/0a1b2c3d4e5f6071]
      statistic: p99
      above: 1.5
    interval: 1m
    timeout: 5s
    critical: false
  # Published in another region than the one that it is about, so that it can still be read when that one is lost.
  - name: canary
    alarm:
      alarms:
        us-east-1: { alarm: shop canary us-east-1, published-in: us-west-2 }
        us-west-2: { alarm: shop canary us-west-2, published-in: us-east-1 }
    interval: 30s
    timeout: 5s
    critical: false
  - name: requests
    prometheus:
      urls:
        us-east-1: https://prometheus.eu-central-1.example.com
        us-west-2: https://prometheus.eu-central-1.example.com
      query: sum(rate(shop_requests_failed_total{region="{region}"}[1m])) / sum(rate(shop_requests_total{region="{region}"}[1m]))
      above: 0.05
      token-file: prometheus.token
    interval: 15s
    timeout: 5s
    critical: false

resources:
  - name: database
    postgresql:
      instances:
        us-east-1:
          host: db.us-east-1.shop.internal
          user: mesh
          password-file: shop-database
          tls: { ca-file: shop-ca.pem }
        us-west-2:
          host: db.us-west-2.shop.internal
          user: mesh
          password-file: shop-database
          tls: { ca-file: shop-ca.pem }
  - name: cluster
    eks:
      clusters:
        us-east-1:
          cluster: shop
          node-group: shop-nodes
          nodes: { min: 2, max: 8, desired: 4 }
          namespace: shop
          replicas: 4
        us-west-2:
          cluster: shop-dr
          node-group: shop-dr-nodes
          nodes: { min: 2, max: 8, desired: 4 }
          namespace: shop
          replicas: 4

traffic:
  - name: www
    zone-id: Z0123456789SHOPEXAMPLE
    record: www.shop.example.com
    active:
      us-east-1:
        - { type: CNAME, ttl: 30s, values: [shop.us-east-1.example.com] }
      us-west-2:
        - { type: CNAME, ttl: 30s, values: [shop.us-west-2.example.com] }
