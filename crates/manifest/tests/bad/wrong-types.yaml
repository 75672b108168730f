apiVersion: mesh/v1
service: 12
description: true
writer: both
regions: [us-east-1, us-west-2]
depends-on: shop
objectives: { rto: 15, rpo: "30" }
checks:
  api: { tcp: {} }
verify:
  - { name: Api, url: http://x.example.com/, expect-status: "200", consecutive: 0 }
  - { name: v2, url: [http://x.example.com/], expect-status: 20.5, consecutive: 1e1 }
notifications:
policy: { fence-timeout: 5 minutes, traffic-timeout: -5m }
