# A stateless service whose name leaves us-east-1 although Route 53's control plane is lost with it: health checks of Route 53 ask
# the agents where traffic goes (docs/guides/dns.md).
apiVersion: mesh/v1
service: web
writer: multi
regions: { us-east-1: primary, us-west-2: standby }
objectives: { rto: 2m, rpo: 0s }
# If us-west-2 is active and none of its agents answers, Route 53 sends clients to us-east-1. Run two agents or more there.
accepted-risks: [route53-health-fail-open]

traffic:
  - name: www
    routing: route53-health
    # Where Route 53's health checkers reach the agents: `[traffic] listen` of each.
    health-endpoints:
      us-east-1: mesh-use1.example.com:9184
      us-west-2: mesh-usw2.example.com:9184
    zone-id: Z0123456789WEBEXAMPLE
    record: www.example.com
    active:
      us-east-1: [{ type: CNAME, ttl: 30s, values: [web.us-east-1.example.net] }]
      us-west-2: [{ type: CNAME, ttl: 30s, values: [web.us-west-2.example.net] }]
