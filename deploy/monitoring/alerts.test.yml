# promtool test rules deploy/monitoring/alerts.test.yml
#
# Each case lists every alert that fires, so it also shows that the others are silent. Samples are a minute apart.
rule_files: [alerts.yml]
tests:
  - name: a healthy cluster with old incidents and mistaken callers is silent
    interval: 1m
    input_series:
      - &up {series: 'up{job="symbolon",instance="n1"}', values: 1x90}
      - {series: 'symbolon_ready{instance="n1"}', values: 1x30}
      - {series: 'symbolon_raft_leader_known{instance="n1"}', values: 1x30}
      - {series: 'symbolon_lease_fresh{instance="n1"}', values: 1x30}
      - {series: 'symbolon_state_time_seconds{instance="n1"}', values: -20+60x30}
      - {series: 'symbolon_applied_lag_entries{instance="n1"}', values: 256x30}
      - {series: 'symbolon_peer_reachable{instance="n1",node="n2"}', values: 1x30}
      - {series: 'symbolon_peer_clock_ahead_seconds{instance="n1",node="n2"}', values: -0.9x30}
      - {series: 'symbolon_blame_total{instance="n1",node="n2"}', values: 3x30}
      - {series: 'symbolon_requests_total{instance="n1",call="sign",code="ok"}', values: 0+100x30}
      - {series: 'symbolon_requests_total{instance="n1",call="sign",code="not_fresh"}', values: 0+4x30}
      - {series: 'symbolon_requests_total{instance="n1",call="sign",code="permission_denied"}', values: 0+100x30}
      - {series: 'symbolon_requests_turned_away_total{instance="n1"}', values: 3x30}
      - {series: 'symbolon_webhook_events_total{instance="n1",webhook="w",outcome="dropped"}', values: 3x30}
      - {series: 'symbolon_webhook_events_total{instance="n1",webhook="w",outcome="failed"}', values: 0+1x30}
      - {series: 'symbolon_keys_below_threshold{instance="n1"}', values: 0x30}
      - {series: 'symbolon_keys_at_threshold{instance="n1"}', values: 0x30}
      - {series: 'symbolon_keys_expiring{instance="n1"}', values: 0x30}
      - {series: 'symbolon_backup_missing_versions{instance="n1"}', values: 0x30}
      - {series: 'symbolon_backup_missing_changes{instance="n1"}', values: 0x30}
      - {series: 'symbolon_backup_staged_versions{instance="n1"}', values: 0x18 1 1 0x10}
      - {series: 'symbolon_share_attempts_ended_total{instance="n1",end="failed"}', values: 3x30}
      - {series: 'symbolon_share_attempts_ended_total{instance="n1",end="repeated"}', values: 0+1x30}
      - {series: 'symbolon_usage_log_bytes{instance="n1"}', values: 75x30}
      - {series: 'symbolon_usage_log_max_bytes{instance="n1"}', values: 100x30}
      - {series: 'up{job="symbolon-monitor"}', values: 1x30}
      - {series: 'up{job="other"}', values: 0x30}
      - {series: 'symbolon_anomalies_total{kind="new_client"}', values: 3x10 0x20}
      - {series: 'symbolon_monitor_node_readable{node="n1"}', values: 1x30}
      - {series: 'symbolon_monitor_webhook_total{outcome="dropped"}', values: 3x30}
      - {series: 'symbolon_monitor_webhook_total{outcome="delivered"}', values: 0+1x30}
    promql_expr_test:
      - {expr: &firing 'sum without (alertstate, severity, job) (ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: []}

  - name: the scrape job is missing
    interval: 1m
    input_series: []
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="SymbolonNoMetrics"}', value: 1}

  - name: all nodes of one cluster are down, and one node of another
    interval: 1m
    input_series:
      - {series: 'up{instance="n1",job="symbolon",cluster="a"}', values: 0x30}
      - {series: 'up{instance="n2",job="symbolon",cluster="a"}', values: 0x30}
      - {series: 'up{instance="n3",job="symbolon",cluster="a"}', values: 0x30}
      - {series: 'up{instance="n1",job="symbolon",cluster="b"}', values: 1x30}
      - {series: 'up{instance="n2",job="symbolon",cluster="b"}', values: 1x30}
      - {series: 'up{instance="n3",job="symbolon",cluster="b"}', values: 0x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="SymbolonNoMetrics",cluster="a"}', value: 1}
          - {labels: '{alertname="SymbolonNodeDown",cluster="b",instance="n3"}', value: 1}

  - name: a node that is cut off does not speak for the cluster
    interval: 1m
    input_series:
      - *up
      - {series: 'symbolon_ready{instance="n1"}', values: 1x30}
      - {series: 'symbolon_ready{instance="n2"}', values: 1x30}
      - {series: 'symbolon_ready{instance="n3"}', values: 0x30}
      - {series: 'symbolon_raft_leader_known{instance="n1"}', values: 1x30}
      - {series: 'symbolon_raft_leader_known{instance="n2"}', values: 1x30}
      - {series: 'symbolon_raft_leader_known{instance="n3"}', values: 0x30}
      - {series: 'symbolon_lease_fresh{instance="n1"}', values: 1x30}
      - {series: 'symbolon_lease_fresh{instance="n2"}', values: 1x30}
      - {series: 'symbolon_lease_fresh{instance="n3"}', values: 0x30}
      - {series: 'symbolon_keys_below_threshold{instance="n1"}', values: 0x30}
      - {series: 'symbolon_keys_below_threshold{instance="n2"}', values: 0x30}
      - {series: 'symbolon_keys_below_threshold{instance="n3"}', values: 1x30}
      - {series: 'symbolon_keys_at_threshold{instance="n1"}', values: 1x30}
      - {series: 'symbolon_keys_at_threshold{instance="n2"}', values: 1x30}
      - {series: 'symbolon_keys_at_threshold{instance="n3"}', values: 0x30}
      - {series: 'symbolon_peer_reachable{instance="n1",node="n3"}', values: 0x30}
      - {series: 'symbolon_peer_reachable{instance="n2",node="n3"}', values: 0x30}
      - {series: 'symbolon_peer_reachable{instance="n3",node="n1"}', values: 0x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="SymbolonNodeNotReady",instance="n3"}', value: 1}
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="SymbolonNodeNotReady",instance="n3"}', value: 1}
          - {labels: '{alertname="SymbolonPeerUnreachable"}', value: 1}
          - {labels: '{alertname="SymbolonKeysAtThreshold"}', value: 1}
    alert_rule_test:
      - alertname: SymbolonPeerUnreachable
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A member is down or partitioned
              description: >-
                Check the processes and the network between the peer ports.
                n1 cannot reach n3. n2 cannot reach n3. n3 cannot reach n1.

  - name: a node that claims health does not hide a lost majority
    interval: 1m
    input_series:
      - *up
      - {series: 'symbolon_ready{instance="n1"}', values: 0x30}
      - {series: 'symbolon_ready{instance="n2"}', values: 0x30}
      - {series: 'symbolon_ready{instance="n3"}', values: 1x30}
      - {series: 'symbolon_raft_leader_known{instance="n1"}', values: 0x30}
      - {series: 'symbolon_raft_leader_known{instance="n2"}', values: 0x30}
      - {series: 'symbolon_raft_leader_known{instance="n3"}', values: 1x30}
      - {series: 'symbolon_lease_fresh{instance="n1"}', values: 0x30}
      - {series: 'symbolon_lease_fresh{instance="n2"}', values: 0x30}
      - {series: 'symbolon_lease_fresh{instance="n3"}', values: 1x30}
      - {series: 'symbolon_keys_below_threshold{instance="n1"}', values: 1x30}
      - {series: 'symbolon_keys_below_threshold{instance="n2"}', values: 1x30}
      - {series: 'symbolon_keys_below_threshold{instance="n3"}', values: 0x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="SymbolonNoLeader"}', value: 1}
          - {labels: '{alertname="SymbolonKeysBelowThreshold"}', value: 1}

  - name: state time stands still under a leader
    interval: 1m
    input_series:
      - *up
      - {series: 'symbolon_ready{instance="n1"}', values: 0x30}
      - {series: 'symbolon_ready{instance="n2"}', values: 0x30}
      - {series: 'symbolon_ready{instance="n3"}', values: 0x30}
      - {series: 'symbolon_raft_leader_known{instance="n1"}', values: 1x30}
      - {series: 'symbolon_raft_leader_known{instance="n2"}', values: 1x30}
      - {series: 'symbolon_raft_leader_known{instance="n3"}', values: 1x30}
      - {series: 'symbolon_state_time_seconds{instance="n1"}', values: 0x30}
      - {series: 'symbolon_state_time_seconds{instance="n2"}', values: 0x30}
      - {series: 'symbolon_state_time_seconds{instance="n3"}', values: 0x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="SymbolonClusterNotReady"}', value: 1}
          - {labels: '{alertname="SymbolonStateTimeWrong"}', value: 1}

  - name: all leases expire
    interval: 1m
    input_series:
      - *up
      - {series: 'symbolon_ready{instance="n1"}', values: 1x30}
      - {series: 'symbolon_ready{instance="n2"}', values: 1x30}
      - {series: 'symbolon_ready{instance="n3"}', values: 1x30}
      - {series: 'symbolon_lease_fresh{instance="n1"}', values: 0x30}
      - {series: 'symbolon_lease_fresh{instance="n2"}', values: 0x30}
      - {series: 'symbolon_lease_fresh{instance="n3"}', values: 0x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="SymbolonLeasesExpired"}', value: 1}

  - name: one node is slow
    interval: 1m
    input_series:
      - *up
      - {series: 'symbolon_lease_fresh{instance="n1"}', values: 1x30}
      - {series: 'symbolon_lease_fresh{instance="n2"}', values: 1x30}
      - {series: 'symbolon_lease_fresh{instance="n3"}', values: 0x30}
      - {series: 'symbolon_applied_lag_entries{instance="n1"}', values: 0x30}
      - {series: 'symbolon_applied_lag_entries{instance="n2"}', values: 0x30}
      - {series: 'symbolon_applied_lag_entries{instance="n3"}', values: 257x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="SymbolonNodeLeaseExpired",instance="n3"}', value: 1}
          - {labels: '{alertname="SymbolonNodeLagging",instance="n3"}', value: 1}

  - name: one clock is behind
    interval: 1m
    input_series:
      - *up
      - {series: 'symbolon_peer_clock_ahead_seconds{instance="n1",node="n3"}', values: -2x30}
      - {series: 'symbolon_peer_clock_ahead_seconds{instance="n2",node="n3"}', values: -2x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="SymbolonClockSkew"}', value: 1}

  - name: incidents that several nodes count fire once, for an hour
    interval: 1m
    input_series:
      - *up
      - {series: 'symbolon_blame_total{instance="n1",node="n3"}', values: 0 0 1x90}
      - {series: 'symbolon_blame_total{instance="n2",node="n3"}', values: 0 0 1x90}
      - {series: 'symbolon_share_attempts_ended_total{instance="n1",end="failed"}', values: 0 0 1x90}
      - {series: 'symbolon_share_attempts_ended_total{instance="n2",end="failed"}', values: 0 0 1x90}
      - {series: 'symbolon_webhook_events_total{instance="n1",webhook="w",outcome="dropped"}', values: 0 0 1x90}
      - {series: 'symbolon_webhook_events_total{instance="n2",webhook="w",outcome="dropped"}', values: 0 0 1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="SymbolonProtocolViolation",node="n3"}', value: 1}
          - {labels: '{alertname="SymbolonShareOperationFailed"}', value: 1}
          - {labels: '{alertname="SymbolonWebhookEventsDropped",webhook="w"}', value: 1}
      - {expr: *firing, eval_time: 63m, exp_samples: []}

  - name: signatures fail among many other requests
    interval: 1m
    input_series:
      - *up
      - {series: 'symbolon_requests_total{instance="n1",call="status",code="ok"}', values: 0+9000x30}
      - {series: 'symbolon_requests_total{instance="n1",call="sign",code="ok"}', values: 0+90x30}
      - {series: 'symbolon_requests_total{instance="n1",call="sign",code="deadline_exceeded"}', values: 0+5x30}
      - {series: 'symbolon_requests_total{instance="n2",call="sign",code="deadline_exceeded"}', values: 0+5x30}
      - {series: 'symbolon_requests_turned_away_total{instance="n1"}', values: 0+5x30}
      - {series: 'symbolon_requests_turned_away_total{instance="n2"}', values: 0+5x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="SymbolonHighErrorRatio"}', value: 1}
          - {labels: '{alertname="SymbolonOverloaded"}', value: 1}

  - name: the backup service has stopped
    interval: 1m
    input_series:
      - *up
      - {series: 'symbolon_backup_missing_versions{instance="n1"}', values: 0x30}
      - {series: 'symbolon_backup_missing_changes{instance="n1"}', values: 2x30}
      - {series: 'symbolon_backup_staged_versions{instance="n1"}', values: 1x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="SymbolonNoBackup"}', value: 1}
          - {labels: '{alertname="SymbolonVersionStaged"}', value: 1}

  - name: a key expires and a usage log fills
    interval: 1m
    input_series:
      - *up
      - {series: 'symbolon_keys_expiring{instance="n1"}', values: 1x30}
      - {series: 'symbolon_keys_expiring{instance="n2"}', values: 1x30}
      - {series: 'symbolon_keys_expiring{instance="n3"}', values: 1x30}
      - {series: 'symbolon_usage_log_bytes{instance="n1"}', values: 80x30}
      - {series: 'symbolon_usage_log_max_bytes{instance="n1"}', values: 100x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="SymbolonKeysExpiring"}', value: 1}
          - {labels: '{alertname="SymbolonUsageLogFilling",instance="n1"}', value: 1}

  - name: a disk is low, and a condition has no rule of its own
    interval: 1m
    input_series:
      - *up
      - {series: 'symbolon_condition{instance="n1",condition="disk_low",impact="risk"}', values: 1x30}
      - {series: 'symbolon_condition{instance="n1",condition="shares_leaked",impact="risk"}', values: 1x30}
      - {series: 'symbolon_condition{instance="n2",condition="shares_leaked",impact="risk"}', values: 1x30}
      - {series: 'symbolon_condition{instance="n2",condition="open_files",impact="risk"}', values: 0x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="SymbolonCondition",condition="shares_leaked"}', value: 1}
          - {labels: '{alertname="SymbolonDiskLow",condition="disk_low",impact="risk",instance="n1"}', value: 1}

  - name: the monitor finds an anomaly, and cannot deliver it
    interval: 1m
    input_series:
      - *up
      - {series: 'symbolon_anomalies_total{kind="rate_spike"}', values: 0 0 1x90}
      - {series: 'symbolon_monitor_webhook_total{outcome="dropped"}', values: 0 0 1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="SymbolonAnomaly",kind="rate_spike"}', value: 1}
          - {labels: '{alertname="SymbolonMonitorWebhookDropped"}', value: 1}
      - {expr: *firing, eval_time: 63m, exp_samples: []}

  - name: one monitor is down, and another cannot read
    interval: 1m
    input_series:
      - *up
      - {series: 'up{job="symbolon-monitor",instance="m"}', values: 0x30}
      - {series: 'symbolon_monitor_node_readable{node="n1"}', values: 0x30}
      - {series: 'symbolon_monitor_node_readable{node="n2"}', values: 0x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="SymbolonMonitorDown",instance="m"}', value: 1}
          - {labels: '{alertname="SymbolonMonitorCannotRead"}', value: 1}

  - name: a damaged node keeps restarting, and its alert outlasts it
    interval: 1m
    input_series:
      - *up
      - {series: 'symbolon_condition{instance="n1",condition="store_damaged",impact="risk"}', values: 1 1 stale}
      - {series: 'process_start_time_seconds{job="symbolon",instance="n1"}', values: 0 1 2 3x60}
      - {series: 'process_start_time_seconds{job="symbolon",instance="n2"}', values: 0 1 2x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="SymbolonStoreDamaged",condition="store_damaged",impact="risk",instance="n1"}', value: 1}
          - {labels: '{alertname="SymbolonNodeRestarting",instance="n1"}', value: 1}
      - {expr: *firing, eval_time: 40m, exp_samples: []}

  - name: a key with seats can only decrypt
    interval: 1m
    input_series:
      - *up
      - {series: 'symbolon_condition{instance="n1",condition="keys_cannot_write",impact="degraded"}', values: 1x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="SymbolonKeysCannotWrite"}', value: 1}

  - name: one agent is down, and then the other
    interval: 1m
    input_series:
      - *up
      - {series: 'up{job="symbolon-agent",instance="a1"}', values: 0x30}
      - {series: 'up{job="symbolon-agent",instance="a2"}', values: 1x10 0x20}
      - {series: 'process_start_time_seconds{job="symbolon-agent",instance="a2"}', values: 0x8 1 2 3}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: [{labels: '{alertname="SymbolonAgentDown",instance="a1"}', value: 1}]}
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="SymbolonAllAgentsDown"}', value: 1}
          - {labels: '{alertname="SymbolonAgentRestarting",instance="a2"}', value: 1}

  - name: calls of one API and logins fail, and users cannot be dropped
    interval: 1m
    input_series:
      - *up
      - {series: 'symbolon_agent_calls_total{api="vault",outcome="ok"}', values: 0+1000x30}
      - {series: 'symbolon_agent_calls_total{api="vault",outcome="refused"}', values: 0+1000x30}
      - {series: 'symbolon_agent_calls_total{api="vault",outcome="failed"}', values: 0+10x30}
      - {series: 'symbolon_agent_calls_total{api="aws",outcome="failed"}', values: 0+1x30}
      - {series: 'symbolon_agent_logins_total{outcome="failed"}', values: 0+1x30}
      - {series: 'symbolon_agent_leases_overdue{mount="db"}', values: 2x30}
      - {series: 'symbolon_agent_leases_overdue{mount="other"}', values: 0x18 1 0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="SymbolonAgentHighErrorRatio",api="aws"}', value: 1}
          - {labels: '{alertname="SymbolonAgentLoginsFail"}', value: 1}
          - {labels: '{alertname="SymbolonLeasesOverdue",mount="db"}', value: 1}

  - name: a CA and a revocation list near their expiry, and others are merely old or short-lived
    interval: 1m
    input_series:
      - *up
      - {series: 'symbolon_agent_expiry_timestamp_seconds{kind="ca",name="soon"}', values: 2000000x10}
      - {series: 'symbolon_agent_lifetime_seconds{kind="ca",name="soon"}', values: 300000000x10}
      - {series: 'symbolon_agent_expiry_timestamp_seconds{kind="ca",name="old"}', values: 3000000x10}
      - {series: 'symbolon_agent_lifetime_seconds{kind="ca",name="old"}', values: 300000000x10}
      - {series: 'symbolon_agent_expiry_timestamp_seconds{kind="crl",name="soon"}', values: 60000x10}
      - {series: 'symbolon_agent_lifetime_seconds{kind="crl",name="soon"}', values: 259200x10}
      - {series: 'symbolon_agent_expiry_timestamp_seconds{kind="certificate",name="tls-leaf"}', values: 2000x10}
      - {series: 'symbolon_agent_lifetime_seconds{kind="certificate",name="tls-leaf"}', values: 3600x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="SymbolonCertificateExpiring",kind="ca",name="soon"}', value: 1}
          - {labels: '{alertname="SymbolonCertificateExpiring",kind="crl",name="soon"}', value: 1}
