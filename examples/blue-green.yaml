# A move from ECS to Lambda in one region, in the steps of a blue/green runbook: 10 % for 48 hours, 50 % for 72 hours, 100 % for
# 7 days. Errors above 1 % or a p95 above 500 ms pause it; above 2 % or 1,000 ms all traffic goes back to ECS.
#
#   meshctl apply -f examples/blue-green.yaml
#   meshctl traffic init shop
#   meshctl traffic rollout shop
#   meshctl status shop --rollout
apiVersion: mesh/v1
service: shop
description: Shop API. ECS and Lambda use the same database, which is no part of this service
writer: multi

regions:
  us-east-1: primary
  us-west-2: standby

objectives:
  rto: 5m
  rpo: 0s

checks:
  # Gates: the next step waits for them.
  - name: lambda-errors
    cloudwatch:
      metrics:
        us-east-1:
          namespace: AWS/ApiGateway
          metric: 5xx
          divided-by: Count
          dimensions: [ApiId=a1b2c3d4e5]
      statistic: Sum
      datapoints: 2
      above: 0.01
    observe-only: true
    interval: 30s
  - name: lambda-p95
    cloudwatch:
      metrics:
        us-east-1:
          namespace: AWS/ApiGateway
          metric: Latency
          dimensions: [ApiId=a1b2c3d4e5]
      statistic: p95
      datapoints: 2
      above: 500
    observe-only: true
    interval: 30s
  # Thresholds of the rollback. One whole minute beyond them is enough.
  - name: lambda-errors-high
    cloudwatch:
      metrics:
        us-east-1:
          namespace: AWS/ApiGateway
          metric: 5xx
          divided-by: Count
          dimensions: [ApiId=a1b2c3d4e5]
      statistic: Sum
      above: 0.02
    observe-only: true
    interval: 10s
    failure-threshold: 1
  - name: lambda-p95-high
    cloudwatch:
      metrics:
        us-east-1:
          namespace: AWS/ApiGateway
          metric: Latency
          dimensions: [ApiId=a1b2c3d4e5]
      statistic: p95
      above: 1000
    observe-only: true
    interval: 10s
    failure-threshold: 1

traffic:
  - name: api
    zone-id: Z0123456789SHOPEXAMPLE
    record: api.shop.example.com
    active:
      us-east-1:
        - type: A
          alias:
            zone-id: Z35SXDOTRQ7X7K # load balancers of us-east-1
            dns-name: shop-ecs.us-east-1.elb.amazonaws.com
            evaluate-target-health: false
      us-west-2:
        - type: A
          alias:
            zone-id: Z1H1FL5HABSF5 # load balancers of us-west-2
            dns-name: shop-ecs-dr.us-west-2.elb.amazonaws.com
            evaluate-target-health: false
    variants:
      lambda:
        region: us-east-1
        answers:
          - type: A
            alias:
              zone-id: Z1UJRXOUMOOFQ8 # regional API Gateway domains of us-east-1
              dns-name: d-a1b2c3d4e5.execute-api.us-east-1.amazonaws.com
              evaluate-target-health: false

rollouts:
  - name: lambda
    to: lambda
    steps:
      - { percent: 10, soak: 48h }
      - { percent: 50, soak: 72h }
      - { percent: 100, soak: 7d }
    gates: [lambda-errors, lambda-p95]
    rollback: [lambda-errors-high, lambda-p95-high]

# A week after the last step: meshctl run start shop remove-ecs
procedures:
  remove-ecs:
    description: Takes ECS away, first so that it can come back
    steps:
      - { name: accepted, approve: "Users have accepted the functions, and the costs are as expected" }
      - name: stop-tasks
        run: aws ecs update-service --cluster shop --service shop-api --desired-count 0
        check: aws ecs describe-services --cluster shop --services shop-api --query services[0].runningCount --output text
        expect: "0"
        undo: aws ecs update-service --cluster shop --service shop-api --desired-count 4
      - { name: last-look, wait: 48h, gates: [lambda-errors, lambda-p95] }
      - { name: images, approve: "The images are archived, and ECS is no longer in the configuration of Terraform" }
      - name: delete
        run: meshctl tools terraform apply --directory /srv/shop --delete --yes
        repeatable: true
        timeout: 1h
