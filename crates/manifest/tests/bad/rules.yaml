apiVersion: mesh/v1
service: shop
writer: single
regions:
  us-east-1: primary
  us-west-2: primary
objectives:
  rto: 0s
  rpo: 30s
depends-on:
  - shop
checks:
  - name: api
    http:
      urls:
        us-east-1: ftp://api.example.com/
        eu-west-1: http://api.example.com/
    interval: 10s
    timeout: 20s
resources:
  - name: database
    rds:
      instances:
        us-east-1:
          instance: shop
          security-groups: [sg-1]
          fence-security-group: sg-1
  - name: database
    eks:
      clusters:
        us-west-2:
          cluster: c
          node-group: n
          nodes: { min: 9, max: 3, desired: 5 }
          namespace: s
          replicas: 2
traffic:
  - name: www
    zone-id: /hostedzone/Z1
    record: WWW.example.com.
    active:
      us-east-1:
        - { type: CNAME, ttl: 60s, values: [a.example.com], set-identifier: a, weight: 0 }
      us-west-2: []
notifications:
  - name: oncall
    sns:
      us-east-1: arn:aws:sns:us-west-2:123456789012:oncall
