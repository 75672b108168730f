# Failback after a failover, as a runbook has it: 10, 50, 90 and then 100 % of the traffic to the old primary region.
#
# The service is active in us-west-2. When the old region is a standby again (`meshctl service reprotect web`), its clients go back step
# by step; with the last step us-east-1 is the active region.
#
#   meshctl traffic rollout web failback
apiVersion: mesh/v1
service: web
description: Web tier. Every region writes to a DynamoDB global table
writer: multi

regions:
  us-east-1: primary
  us-west-2: standby

objectives:
  rto: 5m
  rpo: 5s

checks:
  - name: web
    http:
      urls:
        us-east-1: http://web-1.us-east-1.elb.amazonaws.com/health
        us-west-2: http://web-2.us-west-2.elb.amazonaws.com/health
    interval: 10s
  - name: errors
    cloudwatch:
      metrics:
        us-east-1:
          namespace: AWS/ApplicationELB
          metric: HTTPCode_Target_5XX_Count
          divided-by: RequestCount
          dimensions: [LoadBalancer=app/web/50dc6c495c0c9188]
        us-west-2:
          namespace: AWS/ApplicationELB
          metric: HTTPCode_Target_5XX_Count
          divided-by: RequestCount
          dimensions: [LoadBalancer=app/web/1a2b3c4d5e6f7081]
      statistic: Sum
      above: 0.02
      missing: passing # published only when there are errors
    observe-only: true
    interval: 30s

traffic:
  - name: www
    zone-id: Z0123456789WEBEXAMPLE
    record: www.web.example.com
    active:
      us-east-1:
        - type: A
          alias:
            zone-id: Z35SXDOTRQ7X7K # load balancers of us-east-1
            dns-name: web-1.us-east-1.elb.amazonaws.com
            evaluate-target-health: true
      us-west-2:
        - type: A
          alias:
            zone-id: Z1H1FL5HABSF5 # load balancers of us-west-2
            dns-name: web-2.us-west-2.elb.amazonaws.com
            evaluate-target-health: true

rollouts:
  - name: failback
    to: us-east-1
    steps:
      - { percent: 10, soak: 10m }
      - { percent: 50, soak: 10m }
      - { percent: 90, soak: 10m }
      - { percent: 100, soak: 30m }
    gates: [web]
    rollback: [errors]
