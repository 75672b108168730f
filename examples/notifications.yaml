# People are notified once of each event of AWS Health, whichever of two regions receives it first.
#
#   meshctl generate aws-health us-east-1 us-west-2 --table mesh-aws-health --apply
#   meshctl apply -f examples/notifications.yaml
#   meshctl alert test aws-account
#
# Each agent needs [aws_events], and the files that `secret-file` and `server-file` name (docs/guides/notifications.md).
apiVersion: mesh/v1
service: aws-account
description: Events of AWS Health that concern our account
writer: multi
regions: { us-east-1: primary, us-west-2: standby }
objectives: { rto: 1h, rpo: 1h }

notifications:
  - name: oncall
    webhook: { payload: pagerduty, secret-file: pagerduty-key }
  - name: chat
    webhook: { payload: slack, secret-file: slack-url }
  - name: mail
    email: { from: mesh@example.com, to: [oncall@example.com], server-file: smtp-server }
