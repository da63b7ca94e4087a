# Prometheus alert rules for Symbolon. Scrape nodes as the job `symbolon`, agents as `symbolon-agent`, and `symbolon monitor`
# as `symbolon-monitor`. With several clusters, give every target a `cluster` label. File names refer to docs/operating/.
#
# No critical alert fires once per reporting node. `quantile(0.5, ...)` takes the view of at least half of the nodes, so
# that one node out of three or more can neither raise nor hide the alert when it is cut off or lies.
groups:
  - name: symbolon-cluster
    rules:
      - alert: SymbolonNoMetrics
        expr: max by (cluster) (up{job="symbolon"}) == 0 or absent(up{job="symbolon"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus can scrape no Symbolon node
          description: >-
            Run `symbolon status`. If the cluster answers, check `metrics.listen` and the scrape job `symbolon`.
            Otherwise start the nodes.

      - alert: SymbolonNoLeader
        expr: quantile by (cluster) (0.5, symbolon_raft_leader_known) < 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader
          description: >-
            Nothing can be committed, and keys stop working as leases expire. Run `symbolon doctor`, and bring back a
            majority of the voters. See "Lost majority" in recovery.md.

      - alert: SymbolonClusterNotReady
        expr: >-
          quantile by (cluster) (0.5, symbolon_ready) < 1
          unless quantile by (cluster) (0.5, symbolon_raft_leader_known) < 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: At least half of the nodes cannot serve requests
          description: >-
            Run `symbolon doctor` for the causes, and look them up in reference/conditions.md. Do not restart
            the nodes: a restart makes a node trust a wrong clock.

      - alert: SymbolonLeasesExpired
        expr: >-
          quantile by (cluster) (0.5, symbolon_lease_fresh) < 1
          unless quantile by (cluster) (0.5, symbolon_ready) < 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: At least half of the holders cannot renew their leases
          description: >-
            They refuse to use their shares. Run `symbolon doctor` and read `round_trip` and `freshness`. Reduce the
            latency between nodes, or raise the keys' `--max-staleness`. See "Latency" in timing.md.

      - alert: SymbolonStateTimeWrong
        expr: quantile by (cluster) (0.5, abs(timestamp(symbolon_state_time_seconds) - symbolon_state_time_seconds)) > 90
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: State time is {{ $value | humanizeDuration }} from the clock of Prometheus
          description: >-
            Nothing is being committed, or clocks are or were wrong. Run `symbolon doctor`, and check the clock of
            Prometheus too. See "Clocks" in timing.md.

      - alert: SymbolonClockSkew
        expr: max by (cluster) (abs(symbolon_peer_clock_ahead_seconds)) > 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The nodes' clocks differ by {{ $value | humanizeDuration }}
          description: >-
            Log entries are rejected beyond 10 s. Find the node with `symbolon doctor`, and repair its time
            synchronization.

      - alert: SymbolonPeerUnreachable
        expr: count by (cluster) (symbolon_peer_reachable == 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A member is down or partitioned
          description: >-
            Check the processes and the network between the peer ports.
            {{- range printf "symbolon_peer_reachable{cluster=%q} == 0" $labels.cluster | query | sortByLabel "instance" }}
            {{ .Labels.instance }} cannot reach {{ .Labels.node }}.{{ end }}

      - alert: SymbolonProtocolViolation
        expr: sum by (cluster, node) (increase(symbolon_blame_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} is blamed for violating the protocol"
          description: >-
            Collect the proofs with `symbolon blame show {{ $labels.node }} --out FILE`, and check them with
            `symbolon blame verify FILE`. Without a proof, the accuser may be the faulty node. See "Blame" in
            monitoring.md.

      - alert: SymbolonHighErrorRatio
        # Errors that are not the caller's fault, for the worst call: status polls must not dilute failed signatures.
        expr: >-
          max by (cluster) (
            sum by (cluster, call) (rate(symbolon_requests_total{code=~"bad_certificate|below_threshold|deadline_exceeded|epoch_changed|generation_failed|internal|no_quorum|not_fresh|overloaded|peer_misbehaved|quarantined|roster_unreachable|serials_refused|storage_failed|unreachable|version_unknown"}[5m]))
            / sum by (cluster, call) (rate(symbolon_requests_total[5m]))
          ) > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests of one kind fail"
          description: >-
            Find the call and code in `symbolon_requests_total`, and look the code up in `symbolon help errors`.

      - alert: SymbolonOverloaded
        expr: sum by (cluster) (rate(symbolon_requests_turned_away_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Nodes reject {{ $value | humanize }} requests per second as overloaded
          description: Spread clients over more nodes, reduce their concurrency, or raise `max_requests`.

      - alert: SymbolonCondition
        # Every condition without a rule of its own, including those of later releases.
        expr: >-
          max by (cluster, condition) (
            symbolon_condition{impact=~"risk|degraded", condition!~"clock_skew|lease_expired|lagging|member_unreachable|member_blamed|member_equivocated|disk_low|store_damaged|usage_log_filling|usage_log_nearly_full|overloaded|keys_below_threshold|keys_cannot_write|keys_at_threshold|key_due|no_backup|version_staged"}
          ) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A node reports the condition {{ $labels.condition }}
          description: >-
            `symbolon doctor` names the node or key, and the command that helps. See reference/conditions.md.

      - alert: SymbolonWebhookEventsDropped
        expr: sum by (cluster, webhook) (increase(symbolon_webhook_events_total{outcome="dropped"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: An event never reached the webhook {{ $labels.webhook }}
          description: Repair the receiver, and read what it missed with `symbolon events`.

  - name: symbolon-keys
    rules:
      - alert: SymbolonKeysBelowThreshold
        expr: quantile by (cluster) (0.5, symbolon_keys_below_threshold) > 0
        labels: {severity: critical}
        annotations:
          summary: A key has too few holders to be used
          description: >-
            `symbolon status` lists the keys and their usable holders. Bring the others back, or make room on
            those whose disk or usage log is full.

      - alert: SymbolonKeysCannotWrite
        expr: quantile by (cluster) (0.5, symbolon_condition{condition="keys_cannot_write"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A key has too few holders to encrypt
          description: >-
            `symbolon status` lists the keys with a negative write margin. Bring their holders back. Until then,
            they only decrypt. See seats.md.

      - alert: SymbolonKeysAtThreshold
        expr: quantile by (cluster) (0.5, symbolon_keys_at_threshold) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: One more failure stops a key
          description: >-
            `symbolon status` lists the keys with margin 0. Bring their holders back, or add holders with
            `symbolon key reshare`. See "Replace a lost node" in recovery.md.

      - alert: SymbolonNoBackup
        expr: quantile by (cluster) (0.5, symbolon_backup_missing_versions + symbolon_backup_missing_changes) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Keys or secrets would be lost with the cluster
          description: >-
            `symbolon backup status` lists them. Check that `symbolon backup run` runs, and read its warnings. Include
            each key with `symbolon backup include`, or exclude it. See backup-service.md.

      - alert: SymbolonVersionStaged
        expr: quantile by (cluster) (0.5, symbolon_backup_staged_versions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A new key version cannot be used until it is backed up
          description: >-
            Start the backup service or the holders that are down, or approve the backup of the key.
            `symbolon backup promote` overrides the wait. See backup-service.md.

      - alert: SymbolonKeysExpiring
        expr: max by (cluster) (symbolon_keys_expiring) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A key expires within its warning period
          description: >-
            Find it with `symbolon key list` or `symbolon events`. If it is still needed, create a version that expires
            later with `symbolon key rotate`.

      - alert: SymbolonShareOperationFailed
        expr: max by (cluster) (increase(symbolon_share_attempts_ended_total{end="failed"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: A key generation, refresh or resharing failed
          description: >-
            Find the key with `symbolon events`, and the cause with `symbolon operation show KEY`. Repair the nodes that
            it names, then repeat the operation.

  # Warnings about single nodes. The first three give way to their cluster-wide counterparts.
  - name: symbolon-nodes
    rules:
      - alert: SymbolonNodeDown
        expr: up{job="symbolon"} == 0 and on (cluster) max by (cluster) (up{job="symbolon"}) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot scrape {{ $labels.instance }}
          description: Check `systemctl status symbolond` on that host. See "Diagnose a failed node" in recovery.md.

      - alert: SymbolonNodeNotReady
        expr: symbolon_ready == 0 unless on (cluster) quantile by (cluster) (0.5, symbolon_ready) < 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot serve requests"
          description: >-
            Run `symbolond ready --config FILE` on that host, and look the causes up in reference/conditions.md.
            Do not restart the node: a restart makes it trust a wrong clock.

      - alert: SymbolonNodeLeaseExpired
        expr: >-
          symbolon_lease_fresh == 0 unless symbolon_ready == 0
          unless on (cluster) quantile by (cluster) (0.5, symbolon_lease_fresh) < 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no fresh lease, and refuses to use its shares"
          description: >-
            Run `symbolon doctor` and read this node's `round_trip` and `freshness`. See "Latency" in timing.md.

      - alert: SymbolonNodeLagging
        expr: symbolon_applied_lag_entries > 256
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} entries behind the leader"
          description: Run `symbolon doctor` and read this node's `disk_sync` and `round_trip`.

      - alert: SymbolonNodeRestarting
        expr: changes(process_start_time_seconds{job="symbolon"}[30m]) >= 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times within 30 minutes"
          description: Read the last ERROR line in its log. See "Diagnose a failed node" in recovery.md.

      - alert: SymbolonStoreDamaged
        # The node may stop soon, and its series with it.
        expr: max_over_time(symbolon_condition{condition="store_damaged"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} is damaged
          description: >-
            Do not restart the node. Replace it while it runs, with `symbolon member replace`. See "A failing disk" in
            recovery.md.

      - alert: SymbolonDiskLow
        expr: symbolon_condition{condition="disk_low"} > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has under 4 GiB of free disk space"
          description: >-
            The node stops using its shares at 256 MiB, and the disks of a cluster tend to fill together. Free space, or
            trim its usage log with `symbolon audit archive`.

      - alert: SymbolonUsageLogFilling
        expr: symbolon_usage_log_bytes / symbolon_usage_log_max_bytes >= 0.8
        labels: {severity: warning}
        annotations:
          summary: The usage log of {{ $labels.instance }} is {{ $value | humanizePercentage }} full
          description: >-
            The node stops using its shares when the log is full. Archive and trim it with `symbolon audit archive`.
            See "Full usage log" in recovery.md.

  # Silent where no agent is scraped.
  - name: symbolon-agents
    rules:
      - alert: SymbolonAllAgentsDown
        expr: max by (cluster) (up{job="symbolon-agent"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Prometheus can scrape no agent
          description: Applications that use the agent fail. Check `systemctl status symbolon-agent`, and read its log.

      - alert: SymbolonAgentDown
        expr: up{job="symbolon-agent"} == 0 and on (cluster) max by (cluster) (up{job="symbolon-agent"}) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot scrape the agent at {{ $labels.instance }}
          description: Check `systemctl status symbolon-agent` on that host, and read its log.

      - alert: SymbolonAgentRestarting
        expr: changes(process_start_time_seconds{job="symbolon-agent"}[30m]) >= 3
        labels: {severity: warning}
        annotations:
          summary: The agent at {{ $labels.instance }} has restarted {{ $value }} times within 30 minutes
          description: Read its log, and check whether it runs out of memory.

      - alert: SymbolonAgentHighErrorRatio
        expr: >-
          sum by (cluster, api) (rate(symbolon_agent_calls_total{outcome="failed"}[5m]))
          / sum by (cluster, api) (rate(symbolon_agent_calls_total[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the calls to the API {{ $labels.api }} fail"
          description: The agents' logs have the cause of each. Run `symbolon doctor` to check the cluster.

      - alert: SymbolonAgentLoginsFail
        expr: >-
          sum by (cluster) (rate(symbolon_agent_logins_total{outcome="failed"}[10m]))
          / sum by (cluster) (rate(symbolon_agent_logins_total[10m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the logins fail through no fault of the caller"
          description: An agent cannot reach an identity provider or the cluster. Its log says which.

      - alert: SymbolonLeasesOverdue
        expr: max by (cluster, mount) (symbolon_agent_leases_overdue) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The users of {{ $value }} ended leases remain in the database of {{ $labels.mount }}
          description: >-
            The agents' logs say why they cannot be dropped. After a restore, confirm the mount: see
            `symbolon restore status`.

      - alert: SymbolonCertificateExpiring
        # Within 30 days, and in the last quarter of its lifetime. Lists and leaf certificates are renewed halfway.
        expr: >-
          min by (cluster, kind, name) (
            symbolon_agent_expiry_timestamp_seconds - time() < clamp_max(symbolon_agent_lifetime_seconds / 4, 30 * 86400)
          )
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} `{{ $labels.name }}` expires in {{ $value | humanizeDuration }}"
          description: >-
            Renew a mount's CA as in engines/pki.md. Replace the file of a certificate, and reload the agent. For a
            revocation list or `tls-leaf`, the agent's log says why it cannot be signed.

  # Silent where `symbolon monitor` is not scraped.
  - name: symbolon-monitor
    rules:
      - alert: SymbolonAnomaly
        expr: max by (cluster, kind) (increase(symbolon_anomalies_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Unusual use of a key: {{ $labels.kind }}"
          description: >-
            The output of `symbolon monitor` has the details. If nobody expected this use, stop it with
            `symbolon key suspend KEY`. See anomalies.md.

      - alert: SymbolonMonitorDown
        expr: up{job="symbolon-monitor"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot scrape the anomaly monitor at {{ $labels.instance }}
          description: Anomalies may go unnoticed. Read the output of `symbolon monitor`, and start it again.

      - alert: SymbolonMonitorCannotRead
        expr: count by (cluster) (symbolon_monitor_node_readable == 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The anomaly monitor cannot read every usage log
          description: >-
            Find the nodes in `symbolon_monitor_node_readable`. Check that they run, that the monitor reaches their
            client ports, and that its identity still has its role.

      - alert: SymbolonMonitorWebhookDropped
        expr: sum by (cluster) (increase(symbolon_monitor_webhook_total{outcome="dropped"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: An anomaly never reached the monitor's webhook
          description: Repair the receiver, and read what it missed in the output of `symbolon monitor`.
