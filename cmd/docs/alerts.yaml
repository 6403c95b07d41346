# Prometheus alert rules for one Shepherd cluster with three servers. See monitoring.md.
groups:
- name: shepherd
  rules:
  - alert: ShepherdNoLeader
    expr: absent(shepherd_is_leader == 1)
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: No server reports being the leader. Run sheepctl cluster status.
  - alert: ShepherdCheckFails
    expr: sum by (check) (shepherd_findings{status="failed", planned="false"}) > 0
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: The check {{ $labels.check }} fails. Run sheepctl doctor for the cause and the remedy.
  - alert: ShepherdStateDiverged
    expr: shepherd_state_differs == 1
    labels: {severity: critical}
    annotations:
      summary: The state of {{ $labels.instance }} differs from its peers. Stop it, move its data directory away and join it again.
  - alert: ShepherdStorageQuotaExceeded
    expr: sum(increase(apiserver_request_total{code="507"}[10m])) > 0
    labels: {severity: critical}
    annotations:
      summary: Writes are rejected. Delete objects, add memory to the smallest server, or raise --max-state-bytes if it is set.
  - alert: ShepherdServerDown
    expr: (count(up{job="apiserver"} == 1) or vector(0)) < 3
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Fewer than three servers are up. Run sheepctl cluster status.
  - alert: ShepherdServerNotReady
    expr: shepherd_can_serve == 0
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: Server {{ $labels.instance }} is partitioned or lagging. Run sheepctl doctor.
  - alert: ShepherdNodeDown
    expr: up{job="kubelet"} == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Node {{ $labels.instance }} cannot be scraped. Check the machine and its agent.
  - alert: ShepherdFrequentElections
    expr: max(delta(shepherd_term[15m])) > 4
    labels: {severity: warning}
    annotations:
      summary: Elections are frequent. Check CPU load, disk latency and the links between servers.
  - alert: ShepherdSlowDisk
    expr: histogram_quantile(0.99, sum by (instance, le) (rate(shepherd_disk_seconds_bucket[5m]))) > 0.25
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Raft log writes on {{ $labels.instance }} are slow. Put --data-dir on a dedicated SSD.
  - alert: ShepherdAPIErrors
    expr: sum(rate(apiserver_request_total{code=~"5.."}[5m])) / sum(rate(apiserver_request_total[5m])) > 0.05
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Over 5% of API requests fail. Run sheepctl doctor and read the server logs.
  - alert: ShepherdAPIThrottling
    expr: rate(shepherd_api_flow_requests_refused_total[5m]) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Server {{ $labels.instance }} rejects requests of the flow {{ $labels.flow }}. Look for a client with too many requests in flight.
  - alert: ShepherdControllerErrors
    expr: rate(shepherd_controller_reconciles_total{result!="ok"}[5m]) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The {{ $labels.controller }} controller keeps failing. Read the log of {{ $labels.instance }}.
  - alert: ShepherdConnectionLimit
    expr: shepherd_port_clients / shepherd_port_max_clients > 0.8
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Server {{ $labels.instance }} is near its connection limit. Raise the open file limit or --max-clients.
  - alert: ShepherdBackupFailed
    expr: max by (kind) (shepherd_backup_target_failing) == 1
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Scheduled backups of the kind {{ $labels.kind }} fail. Run sheepctl backup schedule for the cause.
  - alert: ShepherdBackupTooOld
    expr: max by (kind) (shepherd_backup_target_overdue) == 1
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Two scheduled backups of the kind {{ $labels.kind }} were missed. Run sheepctl backup schedule for the cause.
  - alert: ShepherdOptionalInputUnusable
    expr: shepherd_optional_input_usable == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Server {{ $labels.instance }} fails its check {{ $labels.check }}. Run sheepctl doctor.
  - alert: ShepherdAuditEventsDropped
    expr: increase(shepherd_audit_events_total{outcome="dropped"}[10m]) > 0
    labels: {severity: warning}
    annotations:
      summary: Server {{ $labels.instance }} drops audit events. Check the disk of --audit-log.
  - alert: ShepherdNodeCertificateExpiring
    expr: kubelet_certificate_manager_client_ttl_seconds < 30 * 86400
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: The certificate of {{ $labels.instance }} expires within 30 days. Look for renewal errors in its log.
  - alert: ShepherdVolumeNearlyFull
    expr: kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes < 0.1 and kubelet_volume_stats_used_bytes > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} is over 90% full. Free space or move to a larger claim.
