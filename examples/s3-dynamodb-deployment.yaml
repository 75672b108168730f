# Buckets and tables in three environments, each with an AWS account of its own: deployed by procedures, and looked at by
# `meshctl tools check`. docs/tools/check.md explains it.
#
#   meshctl tools check examples/s3-dynamodb-deployment.yaml -e dev
#   meshctl run start site-data deploy-prod
#
# The agents need [programs.aws] and [programs.meshctl]; `meshctl doctor site-data` prints the patterns for `allow`. Their role may assume
# the roles that Terraform's provider takes in the other accounts.
apiVersion: mesh/v1
service: site-data
description: Buckets and tables of the site generator
writer: multi
regions: { af-south-1: primary, eu-west-1: standby }
objectives: { rto: 1h, rpo: 15m }

infrastructure:
  environments:
    dev: { account: "111122223333", regions: [af-south-1], role: "arn:aws:iam::111122223333:role/look", procedure: deploy-dev }
    sit: { account: "444455556666", regions: [af-south-1], role: "arn:aws:iam::444455556666:role/look", procedure: deploy-sit, approvals: 1 }
    prod: { account: "012345678901", regions: [af-south-1, eu-west-1], role: "arn:aws:iam::012345678901:role/look", mfa: true, procedure: deploy-prod, approvals: 2 }
  buckets:
    - { name: "bbws-{environment}-data-bucket", replica: "bbws-{environment}-data-bucket-failover", probe: true }
  tables:
    - { name: Site-Generation-State, probe: true }

procedures:
  deploy-dev:
    description: Without a question
    steps:
      - name: apply
        run: meshctl tools terraform apply --directory /srv/site-data --workspace dev --var environment=dev --yes
        repeatable: true
        timeout: 1h

  deploy-sit:
    description: After one approval
    steps:
      - { name: agreed, approve: "The plan of the pull request is approved" }
      - name: apply
        run: meshctl tools terraform apply --directory /srv/site-data --workspace sit --var environment=sit --yes
        repeatable: true
        timeout: 1h

  deploy-prod:
    description: Both regions, after two approvals
    steps:
      - { name: window, approve: "The change ticket is approved, and the people on call know the window" }
      - name: backup
        run: aws dynamodb create-backup --table-name Site-Generation-State --backup-name before-deployment
        on-failure: continue
      - { name: agreed, approve: "The plan of the pull request is approved", people: 2 }
      - name: apply-primary
        region: af-south-1
        run: meshctl tools terraform apply --directory /srv/site-data --workspace prod-{region} --var region={region} --yes
        repeatable: true
        timeout: 1h
      - name: apply-failover
        region: eu-west-1
        run: meshctl tools terraform apply --directory /srv/site-data --workspace prod-{region} --var region={region} --yes
        repeatable: true
        timeout: 1h
      # With the agent's own role: it has no MFA device.
      - name: look
        run: meshctl tools check /etc/mesh/site-data.yaml --environment prod --no-assume-role --within 15m
        repeatable: true
        timeout: 20m
