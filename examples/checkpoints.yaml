# The "validation checkpoints" of a new region as one procedure. Each step blocks the run until AWS shows what it expects.
# Copy the steps that you need into `migration.test` (region-migration.yaml), or into `steps` for every failover.
#
#   meshctl generate iam examples/checkpoints.yaml
#   meshctl run start new-region is-ready
#
# The agents need version 2 of the AWS command line and [programs.aws]. `meshctl doctor new-region` prints the patterns for `allow`.
apiVersion: mesh/v1
service: new-region
description: Keys, caches, streams, functions and the web firewall of a new region
writer: multi
regions: { us-west-1: primary, us-west-2: standby }
objectives: { rto: 15m, rpo: 5m }

procedures:
  is-ready:
    description: Is the other region ready?
    steps:
      - name: key
        region: target
        run: aws kms describe-key --key-id alias/serverless-app-prod --query KeyMetadata.KeyId --output text
        repeatable: true
        save: KEY
      - name: key-enabled
        region: target
        check: aws kms describe-key --key-id $KEY --query KeyMetadata.KeyState --output text
        expect: Enabled
      # This call does not accept an alias.
      - name: key-rotates
        region: target
        check: aws kms get-key-rotation-status --key-id $KEY --query KeyRotationEnabled
        expect: "true"
      - name: stack
        region: target
        check: aws cloudformation describe-stacks --stack-name serverless-app-prod --query Stacks[0].StackStatus --output text
        expect: CREATE_COMPLETE
      - name: network
        region: target
        check: aws ec2 describe-vpcs --filters Name=tag:Name,Values=serverless-app-prod --query Vpcs[0].State --output text
        expect: available
      # The groups exist, and none is open to all IPv4 addresses.
      - name: security-groups
        region: target
        check: >-
          aws ec2 describe-security-groups --filters Name=group-name,Values=serverless-app-*
          --query "SecurityGroups && !contains(SecurityGroups[].IpPermissions[].IpRanges[].CidrIp, '0.0.0.0/0')"
        expect: "true"
      # IAM and CloudFront answer from us-east-1. Keep these two steps out of a failover that must work without that region.
      - name: role
        region: target
        check: aws iam get-role-policy --role-name serverless-app-prod --policy-name data --query PolicyName --output text
        expect: data
      - name: distribution
        region: target
        check: >-
          aws cloudfront list-distributions
          --query "DistributionList.Items[?Comment=='serverless-app-prod'] | [0].Status" --output text
        expect: Deployed
        timeout: 30m
      - name: image
        region: target
        check: aws ecr describe-images --repository-name serverless-app --image-ids imageTag=prod --query "length(imageDetails)"
        expect: "1"
      # `meshctl generate aws-health` creates this rule.
      - name: health-events
        region: target
        check: aws events describe-rule --name mesh-aws-health --query State --output text
        expect: ENABLED
      - name: dax
        region: target
        check: aws dax describe-clusters --cluster-names serverless-app-prod --query Clusters[0].Status --output text
        expect: available
        timeout: 30m
      - name: redis
        region: target
        check: >-
          aws elasticache describe-replication-groups --replication-group-id serverless-app-prod
          --query ReplicationGroups[0].Status --output text
        expect: available
        timeout: 30m
      - name: search
        region: target
        check: aws opensearch describe-domain --domain-name serverless-app-prod --query DomainStatus.Processing
        expect: "false"
        timeout: 1h
      - name: stream
        region: target
        check: >-
          aws kinesis describe-stream-summary --stream-name serverless-app-stream-prod
          --query "StreamDescriptionSummary.join(' ', [StreamStatus, to_string(OpenShardCount)])" --output text
        expect: ACTIVE 2
      - name: delivery
        region: target
        check: >-
          aws firehose describe-delivery-stream --delivery-stream-name serverless-app-s3-prod
          --query DeliveryStreamDescription.DeliveryStreamStatus --output text
        expect: ACTIVE
      # `invoke` ends with code 0 even if the function fails: only FunctionError shows it. A check is repeated, so this
      # invocation must change nothing.
      - name: function
        region: target
        check: aws lambda invoke --function-name serverless-app-processor-prod --query FunctionError --output text /dev/null
        expect: None
      # An invocation that changes something is a `run`. The function sets the parameter last, so the check waits for its result.
      # If the reply is lost before that, the run is blocked: let the function finish before `meshctl run retry`.
      - name: seed
        region: target
        run: >-
          aws lambda invoke --function-name serverless-app-processor-prod
          --cli-binary-format raw-in-base64-out --payload '{"action": "seed"}' /dev/null
        check: aws ssm get-parameter --name /serverless-app/seeded --query Parameter.Value --output text
        expect: done
      # The name makes the start idempotent: Step Functions refuses a second execution with it.
      - name: workflow
        region: target
        run: >-
          aws stepfunctions start-execution --name checkpoint
          --state-machine-arn arn:aws:states:{target}:123456789012:stateMachine:serverless-app-prod
        check: >-
          aws stepfunctions list-executions --state-machine-arn arn:aws:states:{target}:123456789012:stateMachine:serverless-app-prod
          --query "length(executions[?name=='checkpoint'])"
        expect: "1"
      - name: workflow-result
        region: target
        check: >-
          aws stepfunctions list-executions --state-machine-arn arn:aws:states:{target}:123456789012:stateMachine:serverless-app-prod
          --query "executions[?name=='checkpoint'] | [0].status" --output text
        expect: SUCCEEDED
      - name: firewall
        region: target
        check: aws wafv2 list-web-acls --scope REGIONAL --query "length(WebACLs[?Name=='serverless-app-prod'])"
        expect: "1"
      - name: logs
        region: target
        check: aws logs describe-log-groups --log-group-name-prefix /aws/lambda/serverless-app --query 'length(logGroups) > `0`'
        expect: "true"
      # SSM has no idempotency token. The check finds the command by its comment, so that it is not sent twice.
      - name: document
        region: target
        run: aws ssm send-command --document-name serverless-app-warm-up --targets Key=tag:app,Values=serverless-app --comment warm-up
        check: aws ssm list-commands --query "length(Commands[?Comment=='warm-up'])"
        expect: "1"
      # A command that reaches no instance also ends with Success, so the check counts the instances.
      - name: document-result
        region: target
        check: >-
          aws ssm list-commands
          --query "Commands[?Comment=='warm-up'] | [0].join(' ', [Status, to_string(TargetCount)])" --output text
        expect: Success 2
