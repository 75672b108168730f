# A shop on Aurora, ElastiCache, EC2 and Lambda. A switchover loses no order: AWS itself exchanges the roles of the two database
# clusters. If the region is lost, two people must accept that it is not proven fenced.
#
#   meshctl validate -f examples/aurora.yaml
#   meshctl generate iam examples/aurora.yaml --account 123456789012  # what the agents' roles must allow
#   meshctl explain resources.auto-scaling
apiVersion: mesh/v1
service: shop
description: Shop, active in us-east-1, standby in us-west-2
writer: single
regions: { us-east-1: primary, us-west-2: standby }
objectives: { rto: 15m, rpo: 1m }

checks:
  - name: shop
    http:
      urls:
        us-east-1: http://shop-1.us-east-1.elb.amazonaws.com/health
        us-west-2: http://shop-2.us-west-2.elb.amazonaws.com/health

resources:
  - name: orders
    aurora:
      global-cluster: shop
      clusters: { us-east-1: shop-east, us-west-2: shop-west }
  - name: sessions
    elasticache:
      global-datastore: ldgnf-shop
      groups: { us-east-1: shop-cache-east, us-west-2: shop-cache-west }
  - name: web
    auto-scaling:
      groups: { us-east-1: shop-web-east, us-west-2: shop-web-west }
      # A region that is lost cannot report its capacity: `meshctl doctor` shows when this is too low.
      min-capacity: 6
  - name: invoices
    lambda-event-source:
      mappings:
        us-east-1: [11111111-1111-4111-8111-111111111111]
        us-west-2: [22222222-2222-4222-8222-222222222222]

traffic:
  - name: www
    zone-id: Z0123456789SHOPEXAMPLE
    record: www.shop.example.com
    active:
      us-east-1: [{ type: CNAME, ttl: 30s, values: [shop-1.us-east-1.elb.amazonaws.com] }]
      us-west-2: [{ type: CNAME, ttl: 30s, values: [shop-2.us-west-2.elb.amazonaws.com] }]
