apiVersion: mesh/v1
service: web
writer: multi
regions: { eu-west-1: primary, eu-central-1: standby }
objectives: { rto: 2m, rpo: 0s }
policy:
  cooldown: 5s
  sustained: 2h
  windows: [mon-fri 8-18]
safety:
  - { name: enough, rule: regions-on >= 2 }
  - { name: fresh, rule: lag(database) < 5s }
  - { name: fresh, rule: traffic before promotion }
  - { name: order, rule: promotion after traffic }
  - { name: order, rule: records after promotion }
