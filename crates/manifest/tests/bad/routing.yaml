apiVersion: mesh/v1
service: web
writer: multi
regions: { us-east-1: primary, us-west-2: standby, eu-west-1: standby }
objectives: { rto: 2m, rpo: 0s }
traffic:
  - name: www
    routing: route53-health
    health-endpoints: { us-east-1: "0.0.0.0:9184", us-west-2: agents.example.com }
    zone-id: Z1
    record: www.example.com
    active:
      us-east-1: [{ type: A, ttl: 30s, values: [192.0.2.1], set-identifier: east, weight: 1 }]
      us-west-2:
        - { type: A, alias: { zone-id: Z2, dns-name: web.us-west-2.elb.amazonaws.com, evaluate-target-health: true } }
      eu-west-1: [{ type: AAAA, ttl: 30s, values: ["2001:db8::1"] }]
  - name: api
    health-endpoints: { us-east-1: "agents.example.com:9184" }
    zone-id: Z1
    record: api.example.com
    active:
      us-east-1: [{ type: A, ttl: 30s, values: [192.0.2.1] }]
      us-west-2: [{ type: A, ttl: 30s, values: [192.0.2.2] }]
      eu-west-1: [{ type: A, ttl: 30s, values: [192.0.2.3] }]
accepted-risks: [route53-health-fail-open]
