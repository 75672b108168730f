apiVersion: mesh/v1
service: shop
writer: multi
regions: { us-east-1: primary, us-west-2: standby }
objectives: { rto: 15m, rpo: 30s }
notifications:
  - name: pasted
    webhook: { payload: slack, secret-file: "https://hooks.slack.com/services/T0/B0/x" }
  - name: two
    webhook: { payload: irc, secret-file: irc }
    email: { from: mesh, to: [], server-file: smtp }
  - name: none
  - name: often
    repeat: 5s
    webhook: { secret-file: chat }
  - name: pager
    repeat: 15m
    webhook: { payload: pagerduty, secret-file: pager }
  - name: mail
    email: { from: mesh, to: ["a@example.com\nBcc: b@example.com"], server-file: ../smtp }
