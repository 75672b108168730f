# The service of a classic failover runbook: an API on EKS in two regions, one writable PostgreSQL with a cross-region
# read replica, a DynamoDB global table, Kafka, and one public name.
#
#   meshctl validate -f examples/shop.yaml
#   meshctl apply -f examples/shop.yaml
#   meshctl failover --to us-west-2 --show-plan
apiVersion: mesh/v1
service: shop
description: Merchant API, active in one region at a time
writer: single

regions:
  us-east-1: primary
  us-west-2: standby

depends-on: []

objectives:
  rto: 15m
  rpo: 30s

checks:
  # Bypasses the public name, so that each region is probed separately. It checks whether the API runs, not whether it can
  # write: an idle standby has to pass, too, since only a healthy region can take over.
  - name: api
    http:
      urls:
        us-east-1: http://shop-prod-alb.us-east-1.elb.amazonaws.com/actuator/health/liveness
        us-west-2: http://shop-prod-dr-alb.us-west-2.elb.amazonaws.com/actuator/health/liveness
      expect-status: 200
      body-contains: UP
    interval: 10s
    timeout: 2s
    failure-threshold: 3
    success-threshold: 2
    critical: true
  - name: postgres
    tcp:
      addresses:
        us-east-1: shop-prod-postgres.cabcdefghijk.us-east-1.rds.amazonaws.com:5432
        us-west-2: shop-prod-postgres-replica.cabcdefghijk.us-west-2.rds.amazonaws.com:5432
    interval: 10s
    timeout: 2s
    # Alone it makes a region suspect, not down: RDS may be restarting its instance.
    critical: false

resources:
  - name: database
    rds:
      backup-retention-days: 7
      instances:
        us-east-1:
          instance: shop-prod-postgres
          security-groups: [sg-0a1b2c3d4e5f60001]
          # No ingress rules. A fence puts it in place of the groups above, then reboots to end open sessions.
          fence-security-group: sg-0a1b2c3d4e5f600ff
        us-west-2:
          instance: shop-prod-postgres-replica
          security-groups: [sg-0b1b2c3d4e5f60001]
          fence-security-group: sg-0b1b2c3d4e5f600ff
  - name: merchant-analytics
    dynamodb-global-table:
      table: shop-prod-merchant-analytics
      regions: [us-east-1, us-west-2]
  - name: cluster
    eks:
      clusters:
        us-east-1:
          cluster: shop-prod-eks-cluster
          node-group: shop-prod-nodegroup
          nodes: { min: 4, max: 20, desired: 8 }
          namespace: shop-services
          replicas: 4
        us-west-2:
          cluster: shop-prod-dr-eks-cluster
          node-group: shop-prod-dr-nodegroup
          nodes: { min: 4, max: 20, desired: 8 }
          namespace: shop-services
          replicas: 4
  - name: kafka
    msk:
      clusters:
        us-east-1: shop-prod-kafka
        us-west-2: shop-prod-dr-kafka

traffic:
  - name: api
    zone-id: Z0123456789SHOPEXAMPLE
    record: api.shop.example.com
    active:
      us-east-1:
        - type: A
          alias:
            zone-id: Z35SXDOTRQ7X7K # load balancers of us-east-1
            dns-name: shop-prod-alb.us-east-1.elb.amazonaws.com
            evaluate-target-health: true
      us-west-2:
        - type: A
          alias:
            zone-id: Z1H1FL5HABSF5 # load balancers of us-west-2
            dns-name: shop-prod-dr-alb.us-west-2.elb.amazonaws.com
            evaluate-target-health: true

verify:
  - name: api
    url: http://api.shop.example.com/actuator/health
    expect-status: 200
    body-contains: '"region":"{region}"'
    consecutive: 3

notifications:
  - name: oncall
    sns:
      us-east-1: arn:aws:sns:us-east-1:123456789012:shop-oncall
      us-west-2: arn:aws:sns:us-west-2:123456789012:shop-oncall

policy:
  automatic: "off"
  fence-timeout: 5m
  catch-up-timeout: 10m
  promote-timeout: 30m
  traffic-timeout: 5m
  verify-timeout: 5m
  notification-timeout: 2m
