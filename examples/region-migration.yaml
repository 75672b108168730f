# A permanent move from us-west-1 to us-west-2: an HTTP API with functions, a table, a bucket and secrets. docs/guides/migration.md explains the
# phases.
#
#   meshctl apply -f examples/region-migration.yaml
#   meshctl migrate start serverless-app --dry-run
#   meshctl migrate start serverless-app
#   meshctl status serverless-app --migration
#
# The agents need [hooks.stop-writers], and the programs of region-migration.toml.
apiVersion: mesh/v1
service: serverless-app
description: An API with functions, a table, a bucket and secrets
writer: single
regions: { us-west-1: primary, us-west-2: standby }
objectives: { rto: 15m, rpo: 5m }

checks:
  # Under the load test, and from the cutover to the end of the watch: fewer errors than 0.1 %, and a p99 below 100 ms.
  - name: errors
    cloudwatch:
      metrics:
        us-west-1: { namespace: AWS/ApiGateway, metric: 5xx, divided-by: Count, dimensions: [ApiId=old1234567] }
        us-west-2: { namespace: AWS/ApiGateway, metric: 5xx, divided-by: Count, dimensions: [ApiId=new1234567] }
      statistic: Sum
      datapoints: 5
      above: 0.001
    observe-only: true
    interval: 60s
  - name: latency
    cloudwatch:
      metrics:
        us-west-1: { namespace: AWS/ApiGateway, metric: Latency, dimensions: [ApiId=old1234567] }
        us-west-2: { namespace: AWS/ApiGateway, metric: Latency, dimensions: [ApiId=new1234567] }
      statistic: p99
      datapoints: 5
      above: 100
    observe-only: true
    interval: 60s

traffic:
  - name: api
    zone-id: Z0123456789APPEXAMPLE
    record: api.example.com
    active:
      us-west-1: [{ type: CNAME, ttl: 60s, values: [d-old1234567.execute-api.us-west-1.amazonaws.com] }]
      us-west-2: [{ type: CNAME, ttl: 60s, values: [d-new1234567.execute-api.us-west-2.amazonaws.com] }]

# Nobody writes while the last changes are copied. examples/api-gateway.yaml also lets no request through meanwhile.
fence:
  - hook: stop-writers

migration:
  approvers: [ann, bob]

  prepare:
    - { name: inventory, approve: "The inventory of the old region is complete" }
    - { name: customers, approve: "Customers and support know the time, and the status page shows it" }
    - { name: rollback, approve: "The rollback was tried in staging" }
    - name: changes
      check: >-
        aws dynamodb describe-table --table-name serverless_app_primary_prod
        --query Table.StreamSpecification.StreamViewType --output text
      expect: NEW_AND_OLD_IMAGES
    - name: backup
      run: aws dynamodb create-backup --table-name serverless_app_primary_prod --backup-name before-migration
      check: >-
        aws dynamodb list-backups --table-name serverless_app_primary_prod
        --query "BackupSummaries[?BackupName=='before-migration'] | [0].BackupStatus" --output text
      expect: AVAILABLE

  # Terraform waits until databases, caches and functions are available.
  build:
    - name: network
      region: target
      run: >-
        meshctl tools terraform apply --directory /srv/serverless-app --workspace {target} --var region={target}
        --target module.network --yes
      repeatable: true
      timeout: 1h
    - name: everything
      region: target
      run: meshctl tools terraform apply --directory /srv/serverless-app --workspace {target} --var region={target} --yes
      repeatable: true
      timeout: 3h

  data:
    - name: table
      copy: meshctl tools copy table serverless_app_primary_prod --from {source} --to {target}
      verify: meshctl tools copy verify table serverless_app_primary_prod --from {source} --to {target}
      reverse-copy: meshctl tools copy table serverless_app_primary_prod --from {source} --to {target} --only-changes
    - name: files
      copy: meshctl tools copy bucket serverless-app-data-{source} serverless-app-data-{target} --exclude *.tmp
      verify: meshctl tools copy verify bucket serverless-app-data-{source} serverless-app-data-{target} --exclude *.tmp
      reverse-copy: meshctl tools copy bucket serverless-app-data-{source} serverless-app-data-{target} --exclude *.tmp --only-changes
    # Terraform has made them with a value of its own.
    - name: secrets
      copy: meshctl tools copy secrets --from {source} --to {target} --prefix serverless-app --replace
      verify: meshctl tools copy verify secrets --from {source} --to {target} --prefix serverless-app

  test:
    - name: no-drift
      region: target
      run: meshctl tools terraform check --directory /srv/serverless-app --workspace {target} --var region={target}
      repeatable: true
    - name: security
      region: target
      run: meshctl tools check /etc/mesh/serverless-app.yaml
      repeatable: true
    - name: table-encrypted
      region: target
      check: aws dynamodb describe-table --table-name serverless_app_primary_prod --query Table.SSEDescription.Status --output text
      expect: ENABLED
    - name: key-enabled
      region: target
      check: aws kms describe-key --key-id alias/serverless-app-prod --query KeyMetadata.KeyState --output text
      expect: Enabled
    - name: no-open-ports
      region: target
      check: >-
        aws ec2 describe-security-groups --filters Name=tag:Name,Values=serverless-app-* Name=ip-permission.cidr,Values=0.0.0.0/0
        --query "length(SecurityGroups)"
      expect: "0"
    - name: firewall
      region: target
      check: >-
        curl --silent --output /dev/null --write-out %{http_code} --user-agent sqlmap/1.0
        https://new1234567.execute-api.us-west-2.amazonaws.com/prod/process
      expect: "403"
    # The table and the bucket of the new region must not be written before the cutover.
    - { name: load, approve: "Functions and API pass their tests, and a load test that only reads is running" }
    - { name: latency, wait: 10m, gates: [errors, latency] }

  watch: 24h
  gates: [errors, latency]
  retain-source: 7d

  cleanup:
    - name: last-backup
      run: aws dynamodb create-backup --table-name serverless_app_primary_prod --backup-name after-migration
      check: >-
        aws dynamodb list-backups --table-name serverless_app_primary_prod
        --query "BackupSummaries[?BackupName=='after-migration'] | [0].BackupStatus" --output text
      expect: AVAILABLE
    - name: destroy
      run: meshctl tools terraform apply --directory /srv/serverless-app --workspace {source} --var region={source} --destroy --yes
      repeatable: true
      timeout: 3h
    - { name: documents, approve: "Diagrams and runbooks name the new region, and the last state of the old one is archived" }

# What the step `security` checks.
infrastructure:
  environments:
    new-region: { account: "123456789012", regions: [us-west-2] }
  buckets: [{ name: "serverless-app-data-{region}" }]
  tables: [{ name: serverless_app_primary_prod }]
