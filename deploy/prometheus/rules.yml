# What an operator must know. Scrape the coordinators as job `mesh-coordinator` and the agents as `mesh-agent`
# (docs/admin/monitoring.md). `promtool test rules tests.yml` plays each alert.
groups:
  - name: mesh
    rules:
      - alert: MeshNoLeader
        expr: max by (mesh) (mesh_coordinator_leader) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Mesh {{ $labels.mesh }} has no leader: it moves no service"
          description: "Running services are not touched. `meshctl admin cluster members` names the coordinators that do not answer."

      - alert: MeshNoQuorum
        expr: avg by (job) (up{job="mesh-coordinator"}) <= 0.5
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Most coordinators are down or out of reach: nothing can be decided"
          description: "Start them again with their disks. If the disks are lost, too: docs/incident/restore.md."

      - alert: MeshCoordinatorDown
        expr: min by (mesh, coordinator, region) (mesh_coordinator_reachable) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Coordinator {{ $labels.coordinator }} in {{ $labels.region }} does not answer the leader"
          description: "Of three coordinators one may be down. Start it again, or replace it: docs/admin/membership.md."

      - alert: MeshCoordinatorNotReady
        expr: mesh_coordinator_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Coordinator {{ $labels.node }} of mesh {{ $labels.mesh }} takes no part"
          description: "/readyz on {{ $labels.instance }} shows why."

      - alert: MeshAgentWithoutSession
        expr: mesh_agent_connected == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Agent {{ $labels.agent }} has no session with the leader"
          description: "It runs no probes or steps for the mesh. Its log shows which coordinators it has tried."

      - alert: MeshAgentsMissing
        expr: sum by (mesh, region) (mesh_agents_registered) > sum by (mesh, region) (mesh_agents_connected)
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.region }} has fewer connected agents than the mesh counts on"
          description: "`meshctl status` names them. One that is gone permanently: `meshctl admin cluster retire-agent AGENT`."

      - alert: MeshServiceOutage
        expr: max by (mesh, service) (mesh_service_outage) == 1
        labels: { severity: critical }
        annotations:
          summary: "Clients of {{ $labels.service }} fail in a region that serves"
          description: "`meshctl status` names the region and the commands that help; `meshctl why {{ $labels.service }}` shows each check."

      - alert: MeshRegionNotFenced
        expr: max by (mesh, service, region) (mesh_service_unfenced) == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.service }}: {{ $labels.region }} was left and may still accept writes"
          description: "Keep clients away from it. The mesh fences it as soon as anything there answers; `meshctl status` shows the run."

      - alert: MeshNeedsAPerson
        expr: max by (mesh, service, kind) (mesh_service_alerts) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.service }} waits for a person ({{ $labels.kind }})"
          description: "`meshctl status` begins with what is wrong and the commands that help."

      - alert: MeshServiceDisabled
        expr: max by (mesh, service) (mesh_service_enabled) == 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.service }} is only observed: no failover can start"
          description: "`meshctl doctor {{ $labels.service }}`, then `meshctl service enable {{ $labels.service }}`."

      # It lives for 24 hours and is renewed after 16, again and again until that succeeds.
      - alert: MeshCertificateExpires
        expr: mesh_certificate_expiry_timestamp_seconds{certificate="own"} - time() < 4 * 3600
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }} and was not renewed"
          description: "Its log shows why. Once it has expired, the program cannot talk to the mesh: `meshctl admin pki issue` makes a new one."

      - alert: MeshAuthorityExpires
        expr: min by (mesh) (mesh_certificate_expiry_timestamp_seconds{certificate="authority"}) - time() < 30 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The issuing CA of mesh {{ $labels.mesh }} expires in {{ $value | humanizeDuration }}"
          description: "`meshctl admin pki renew`: docs/admin/certificates.md."
