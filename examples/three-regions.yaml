# One writer and two standbys, with a name for the database that applications use wherever the writer is.
#
#   meshctl validate -f examples/three-regions.yaml
#   meshctl failover shop                             # to the best standby that is ready
#   meshctl service reprotect shop --in eu-central-1  # a new replica, if the old region is gone permanently
apiVersion: mesh/v1
service: shop
description: Shop, active in one of three regions
writer: single

regions:
  me-central-1: primary
  eu-central-1: standby
  me-south-1: standby

# In March 2026 both regions of the Middle East were lost together.
standbys:
  eu-central-1: { rank: 1 }
  me-south-1: { rank: 2, shares-fate-with: [me-central-1] }

objectives:
  rto: 15m
  rpo: 5m
  max-time-without-standby: 4h

checks:
  - name: shop
    http:
      urls:
        me-central-1: http://shop-1.me-central-1.elb.amazonaws.com/health
        eu-central-1: http://shop-2.eu-central-1.elb.amazonaws.com/health
        me-south-1: http://shop-3.me-south-1.elb.amazonaws.com/health
    interval: 10s

resources:
  - name: database
    rds:
      instances:
        me-central-1:
          instance: shop-postgres
          security-groups: [sg-0a1b2c3d4e5f60001]
          fence-security-group: sg-0a1b2c3d4e5f600ff
        eu-central-1:
          instance: shop-postgres-eu
          security-groups: [sg-0b1b2c3d4e5f60001]
          fence-security-group: sg-0b1b2c3d4e5f600ff
          # With these `meshctl service reprotect --in eu-central-1` creates the replica if there is none.
          subnet-group: shop-private
          kms-key: arn:aws:kms:eu-central-1:123456789012:key/0b1b2c3d-4e5f-6000-8000-000000000001
          parameter-group: shop-postgres16
        me-south-1:
          instance: shop-postgres-south
          security-groups: [sg-0c1b2c3d4e5f60001]
          fence-security-group: sg-0c1b2c3d4e5f600ff

traffic:
  # Applications connect to this name.
  - name: writer
    zone-id: Z0123456789SHOPEXAMPLE
    record: db.shop.example.com
    writer:
      me-central-1: shop-postgres.cabcdefghijk.me-central-1.rds.amazonaws.com
      eu-central-1: shop-postgres-eu.cabcdefghijk.eu-central-1.rds.amazonaws.com
      me-south-1: shop-postgres-south.cabcdefghijk.me-south-1.rds.amazonaws.com
  - name: www
    zone-id: Z0123456789SHOPEXAMPLE
    record: www.shop.example.com
    active:
      me-central-1: [{ type: CNAME, ttl: 30s, values: [shop-1.me-central-1.elb.amazonaws.com] }]
      eu-central-1: [{ type: CNAME, ttl: 30s, values: [shop-2.eu-central-1.elb.amazonaws.com] }]
      me-south-1: [{ type: CNAME, ttl: 30s, values: [shop-3.me-south-1.elb.amazonaws.com] }]

policy:
  automatic: full
