rule_files: [rules.yml]
evaluation_interval: 30s
tests:
  - name: a mesh that is well alerts nobody
    interval: 30s
    input_series:
      - { series: 'up{job="mesh-coordinator", instance="a"}', values: '1x200' }
      - { series: 'up{job="mesh-coordinator", instance="b"}', values: '1x200' }
      - { series: 'up{job="mesh-coordinator", instance="c"}', values: '0x200' }
      - { series: 'mesh_coordinator_leader{mesh="prod", node="1"}', values: '0x200' }
      - { series: 'mesh_coordinator_leader{mesh="prod", node="2"}', values: '1x200' }
      - { series: 'mesh_coordinator_ready{mesh="prod", node="2"}', values: '1x200' }
      - { series: 'mesh_agents_registered{mesh="prod", region="us-east-1"}', values: '2x200' }
      - { series: 'mesh_agents_connected{mesh="prod", region="us-east-1"}', values: '2x200' }
      - { series: 'mesh_agent_connected{mesh="prod", agent="use1-a"}', values: '1x200' }
      - { series: 'mesh_service_outage{mesh="prod", service="shop"}', values: '0x200' }
      - { series: 'mesh_service_enabled{mesh="prod", service="shop"}', values: '1x200' }
      - { series: 'mesh_certificate_expiry_timestamp_seconds{mesh="prod", certificate="own"}', values: '80000x200' }
      - { series: 'mesh_certificate_expiry_timestamp_seconds{mesh="prod", certificate="authority"}', values: '9000000x200' }
    promql_expr_test:
      - { expr: 'count(ALERTS) or vector(0)', eval_time: 90m, exp_samples: [{ labels: '{}', value: 0 }] }

  - name: each condition has its alert
    interval: 30s
    input_series:
      - { series: 'up{job="mesh-coordinator", instance="a"}', values: '1x200' }
      - { series: 'up{job="mesh-coordinator", instance="b"}', values: '0x200' }
      - { series: 'up{job="mesh-coordinator", instance="c"}', values: '0x200' }
      - { series: 'mesh_coordinator_leader{mesh="prod", node="1"}', values: '0x200' }
      - { series: 'mesh_coordinator_ready{mesh="prod", node="1"}', values: '0x200' }
      - { series: 'mesh_coordinator_reachable{mesh="prod", node="1", coordinator="3", region="eu-central-1"}', values: '0x200' }
      - { series: 'mesh_agents_registered{mesh="prod", region="us-east-1"}', values: '2x200' }
      - { series: 'mesh_agents_connected{mesh="prod", region="us-east-1"}', values: '0x200' }
      - { series: 'mesh_agent_connected{mesh="prod", agent="use1-a"}', values: '0x200' }
      - { series: 'mesh_service_outage{mesh="prod", service="shop"}', values: '1x200' }
      - { series: 'mesh_service_unfenced{mesh="prod", service="shop", region="us-east-1"}', values: '1x200' }
      - { series: 'mesh_service_alerts{mesh="prod", service="shop", kind="decision"}', values: '1x200' }
      - { series: 'mesh_service_enabled{mesh="prod", service="shop"}', values: '0x200' }
      - { series: 'mesh_certificate_expiry_timestamp_seconds{mesh="prod", certificate="own"}', values: '10000x200' }
      - { series: 'mesh_certificate_expiry_timestamp_seconds{mesh="prod", certificate="authority"}', values: '100000x200' }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 90m
        exp_samples:
          - { labels: '{alertname="MeshNoLeader"}', value: 1 }
          - { labels: '{alertname="MeshNoQuorum"}', value: 1 }
          - { labels: '{alertname="MeshCoordinatorDown"}', value: 1 }
          - { labels: '{alertname="MeshCoordinatorNotReady"}', value: 1 }
          - { labels: '{alertname="MeshAgentWithoutSession"}', value: 1 }
          - { labels: '{alertname="MeshAgentsMissing"}', value: 1 }
          - { labels: '{alertname="MeshServiceOutage"}', value: 1 }
          - { labels: '{alertname="MeshRegionNotFenced"}', value: 1 }
          - { labels: '{alertname="MeshNeedsAPerson"}', value: 1 }
          - { labels: '{alertname="MeshServiceDisabled"}', value: 1 }
          - { labels: '{alertname="MeshCertificateExpires"}', value: 1 }
          - { labels: '{alertname="MeshAuthorityExpires"}', value: 1 }
