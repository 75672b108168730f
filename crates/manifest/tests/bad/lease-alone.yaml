apiVersion: mesh/v1
service: shop
writer: single
regions: { eu-west-1: primary, eu-central-1: standby }
objectives: { rto: 2m, rpo: 0s }
resources:
  - name: database
    rds:
      instances:
        eu-west-1:
          instance: shop-1
          security-groups: [sg-0a1b2c3d4e5f60001]
          fence-security-group: sg-0a1b2c3d4e5f600ff
        eu-central-1:
          instance: shop-2
          security-groups: [sg-0b1b2c3d4e5f60001]
          fence-security-group: sg-0b1b2c3d4e5f600ff
lease: { length: 5s }
