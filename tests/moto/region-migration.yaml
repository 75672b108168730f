# A region migration as a procedure, step by step as a person had it in a document. examples/region-migration.yaml has phases instead.
apiVersion: mesh/v1
service: serverless-app
description: An API with a table, a bucket and functions
writer: multi
regions: { us-west-1: primary, us-west-2: standby }
objectives: { rto: 15m, rpo: 5m }

procedures:
  migrate-region:
    description: Move from us-west-1 to us-west-2
    steps:
      - name: zone
        run: aws route53 list-hosted-zones-by-name --dns-name example.com --query "HostedZones[0].Id" --output text
        repeatable: true
        save: ZONE_ID
      - name: lower-ttl
        run: >-
          aws route53 change-resource-record-sets --hosted-zone-id $ZONE_ID --change-batch
          '{"Changes":[{"Action":"UPSERT","ResourceRecordSet":{"Name":"api.example.com","Type":"CNAME","TTL":60,
          "ResourceRecords":[{"Value":"old.execute-api.us-west-1.amazonaws.com"}]}}]}'
        check: >-
          aws route53 list-resource-record-sets --hosted-zone-id $ZONE_ID
          --query "ResourceRecordSets[?Name=='api.example.com.'] | [0].TTL" --output text
        expect: "60"
      - { name: old-ttl-runs-out, wait: 24h }
      - name: build
        region: us-west-2
        run: terraform -chdir=/srv/serverless-app apply -auto-approve -lock-timeout=5m -var=region=us-west-2
        repeatable: true
        timeout: 2h
      - name: copy-objects
        region: us-west-2
        run: >-
          aws s3 sync s3://serverless-app-data-us-west-1 s3://serverless-app-data-us-west-2
          --source-region us-west-1 --region us-west-2 --exclude "*.tmp"
        repeatable: true
        timeout: 6h
      - name: copy-table
        region: us-west-2
        run: copy-table serverless_app_primary_prod us-west-1 us-west-2
        repeatable: true
        timeout: 2h
      - name: new-region-answers
        region: us-west-2
        check: curl --fail --silent --show-error https://new.execute-api.us-west-2.amazonaws.com/health
      - { name: go, approve: "Load and security tests of us-west-2 have passed; the change window is open" }
      - name: change-name
        region: us-west-2
        run: >-
          aws route53 change-resource-record-sets --hosted-zone-id $ZONE_ID --change-batch
          '{"Changes":[{"Action":"UPSERT","ResourceRecordSet":{"Name":"api.example.com","Type":"CNAME","TTL":60,
          "ResourceRecords":[{"Value":"new.execute-api.us-west-2.amazonaws.com"}]}}]}'
        check: >-
          aws route53 list-resource-record-sets --hosted-zone-id $ZONE_ID
          --query "ResourceRecordSets[?Name=='api.example.com.'] | [0].ResourceRecords[0].Value" --output text
        expect: new.execute-api.us-west-2.amazonaws.com
        undo: >-
          aws route53 change-resource-record-sets --hosted-zone-id $ZONE_ID --change-batch
          '{"Changes":[{"Action":"UPSERT","ResourceRecordSet":{"Name":"api.example.com","Type":"CNAME","TTL":60,
          "ResourceRecords":[{"Value":"old.execute-api.us-west-1.amazonaws.com"}]}}]}'
      - { name: watch-a-day, wait: 24h }
      - { name: sign-off, approve: "Errors, latency and counts are as before the move: us-west-1 may be archived" }
      - name: back-up-old-table
        region: us-west-1
        run: aws dynamodb create-backup --table-name serverless_app_primary_prod --backup-name before-cleanup
        check: >-
          aws dynamodb list-backups --table-name serverless_app_primary_prod
          --query "BackupSummaries[?BackupName=='before-cleanup'] | [0].BackupStatus" --output text
        expect: AVAILABLE
