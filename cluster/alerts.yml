# Example alerts for a cluster that Prometheus scrapes as the job "balsa", see docs/monitoring.md. Each says what to do.
# Check a changed file with: promtool check rules alerts.yml
groups:
  - name: balsa
    rules:
      - alert: BalsaNodeDown
        expr: up{job="balsa"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          description: >-
            The cluster stays available while a majority of its nodes is up. Read the last line of the node's log, then
            restart it. See `balsa manual troubleshooting/a-lost-node`

      - alert: BalsaNodeNotReady
        expr: balsa_ready == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: >-
            curl http://{{ $labels.instance }}/readyz shows the reason. If the node is waiting for other nodes, start those
            instead of restarting it. See `balsa manual troubleshooting/nodes-do-not-find-each-other`

      - alert: BalsaNodeRestarts
        expr: changes(process_start_time_seconds{job="balsa"}[1h]) > 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} restarted {{ $value }} times in the last hour"
          description: >-
            The last log line before each restart shows why the node exited. See
            `balsa manual troubleshooting/a-node-does-not-start`

      - alert: BalsaNodeSlow
        expr: balsa_demoted{cause!="operator"} == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is slow because of its {{ $labels.cause }}"
          description: >-
            Its leaders have moved to other nodes. See `balsa manual troubleshooting/a-slow-node-or-a-bad-link`

      - alert: BalsaLinkBad
        expr: balsa_peer_link_bad == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The link from {{ $labels.instance }} to node {{ $labels.peer }} is cut, or loses packets"
          description: >-
            Leaders have moved to nodes that reach both. See `balsa manual troubleshooting/a-slow-node-or-a-bad-link`

      - alert: BalsaPartitionsWithoutLeader
        expr: max by (job) (balsa_partitions_without_leader) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "At least one node sees {{ $value }} partitions without a leader"
          description: >-
            A partition without a leader rejects appends. Run balsa status to list the partitions and the missing nodes,
            then start those nodes. See `balsa manual troubleshooting/reading-balsa-status`

      # An isolated node sees every partition as unwritable, so take the minimum over all nodes.
      - alert: BalsaPartitionsUnwritable
        expr: min by (job) (balsa_partitions_unwritable) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions cannot accept appends"
          description: >-
            They have no leader, or no majority of replicas that are reachable and have disk space. Run balsa status, then
            start the missing nodes or free disk space. See `balsa manual troubleshooting/reading-balsa-status`

      # Adjust the threshold to your topics. The max keeps the alert stable when the group coordinator moves.
      # Transaction markers count as lag, so keep the threshold at or above a topic's number of partitions.
      - alert: BalsaConsumersBehind
        expr: max by (job, group, topic) (balsa_consumer_lag_records) > 10000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Consumer group {{ $labels.group }} lags by {{ $value }} records in {{ $labels.topic }}"
          description: >-
            Its consumers are stopped, stuck or too slow. balsa consumers describe GROUP shows the partition assignment. See
            `balsa manual troubleshooting/consumers-are-behind`

      - alert: BalsaCertificateEnds
        expr: balsa_certificate_remaining_seconds < 14 * 24 * 3600
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            Clients and other nodes reject an expired certificate. Replace the file; the node reloads it without a restart.
            See `balsa manual tls/changing-certificates`

      - alert: BalsaPartitionsUnderReplicated
        expr: max by (job) (balsa_partitions_under_replicated) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} partitions have an unreachable replica"
          description: >-
            Another failure may make them unavailable. Start the node that is down, or repair its network. See
            `balsa manual troubleshooting/a-lost-node`

      - alert: BalsaDependsOnZone
        expr: max by (job, zone) (balsa_zone_dependent_partitions) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} partitions would not survive the loss of zone {{ $labels.zone }}"
          description: >-
            Run balsa status to name them. Unless they are being moved, add nodes in other zones, or use 3 or 5 replicas. See
            `balsa manual nodes/checking-the-spread`

      - alert: BalsaFollowerBehind
        expr: balsa_follower_lag_entries > 10000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.peer }} lags {{ $value }} entries behind the leader on {{ $labels.instance }}"
          description: >-
            The follower's disk or network is too slow, or its disk is full. See
            `balsa manual troubleshooting/a-slow-or-hanging-disk`

      - alert: BalsaDiskFull
        expr: balsa_disk_full == 1
        labels: { severity: critical }
        annotations:
          summary: "Free disk space on {{ $labels.instance }} is below reserve_bytes"
          description: >-
            A partition rejects appends unless a majority of its replicas has disk space. Trim or delete topics, or free
            disk space. See `balsa manual troubleshooting/a-full-disk`

      - alert: BalsaDiskFillsUp
        expr: predict_linear(balsa_disk_free_bytes[6h], 24 * 3600) < balsa_disk_reserve_bytes
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "At the current rate, the disk of {{ $labels.instance }} will be full within a day"
          description: >-
            A topic keeps all records unless you set a retention: balsa topic alter NAME --retention 7d. balsa topic trim
            frees disk space now. See `balsa manual troubleshooting/a-full-disk`

      - alert: BalsaJournalSyncsSlowly
        expr: histogram_quantile(0.99, rate(balsa_journal_sync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The p99 latency of journal syncs on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: >-
            Every append waits for a sync of the write-ahead log. Check for a failing disk, and for other processes that
            write to it. See `balsa manual troubleshooting/a-slow-or-hanging-disk`

      - alert: BalsaAppendsFail
        expr: sum by (job, reason) (rate(balsa_append_failures_total{reason!="refused"}[5m])) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Appends are failing: {{ $labels.reason }}"
          description: >-
            Run balsa status to find the cause. See `balsa manual troubleshooting/a-command-fails`

      - alert: BalsaDataDamaged
        expr: increase(balsa_read_failures_total{reason="corruption"}[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "Reads on {{ $labels.instance }} failed because of corrupt data"
          description: >-
            The node's log names the file and position. Clients can read the same records from other replicas. See
            `balsa manual troubleshooting/damage`

      - alert: BalsaStateDiffers
        expr: balsa_differing_replicas > 0
        labels: { severity: critical }
        annotations:
          summary: "A replica on {{ $labels.instance }} diverged from the other replicas"
          description: >-
            balsa status names the replica and shows whether it has been rebuilt. See
            `balsa manual troubleshooting/states-that-differ`

      - alert: BalsaSegmentsDamaged
        expr: balsa_damaged_segments > 0
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged segments that are not repaired"
          description: >-
            A node repairs segments from other replicas. Check that those are up, and read the node's log. See
            `balsa manual troubleshooting/damage`

      # History is compacted automatically when space runs out, so only live data counts.
      - alert: BalsaKeysNearLimit
        expr: max by (job) (balsa_keys_live_bytes / (balsa_keys_limit_bytes > 0)) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Keys use {{ $value | humanizePercentage }} of their quota"
          description: >-
            At the quota, puts fail with NOSPACE. Delete keys, or raise it with `balsa kv quota`.
            See `balsa manual keys/quota`

      - alert: BalsaKeyRequestsFail
        expr: sum by (job, reason) (rate(balsa_key_failures_total{reason!="refused"}[5m])) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Key requests are failing: {{ $labels.reason }}"
          description: >-
            Run balsa status to find the cause. See `balsa manual troubleshooting/a-command-fails`

      # A restart moves each of the node's leaders away and back, so the threshold scales with the number of partitions.
      - alert: BalsaLeadersUnstable
        expr: max by (job) (increase(balsa_leader_changes_total[1h]) / (balsa_partitions + 1)) > 4
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The average partition changed its leader {{ $value | humanize }} times in the last hour"
          description: >-
            Unless you are restarting nodes or moving partitions, look for an overloaded node, a slow disk or an unreliable
            network. See `balsa manual troubleshooting/a-slow-or-hanging-disk`

      - alert: BalsaClockSkew
        expr: abs(balsa_peer_clock_skew_seconds) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clocks of {{ $labels.instance }} and node {{ $labels.peer }} differ by {{ $value | humanizeDuration }}"
          description: >-
            Record timestamps and retention depend on the clocks. Check NTP on both machines. See
            `balsa manual troubleshooting/clocks`

      - alert: BalsaPeerSlow
        expr: balsa_peer_round_trip_seconds > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A round trip from {{ $labels.instance }} to node {{ $labels.peer }} takes {{ $value | humanizeDuration }}"
          description: >-
            Slow links delay appends and can cause elections. Check the network, and the CPU load of both nodes. See
            `balsa manual troubleshooting/a-lost-node`

      - alert: BalsaCompactionStuck
        expr: sum by (job) (balsa_compaction_stuck_partitions) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Compaction is stuck in {{ $value }} partitions"
          description: >-
            They grow, and replaced values stay on disk. Run balsa status to find the cause. See
            `balsa manual troubleshooting/compaction-is-stuck`

      - alert: BalsaMirrorIncomplete
        expr: max by (job) (balsa_mirror_missing_items) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A promotion of the mirrored topics would be incomplete"
          description: >-
            Run balsa mirror status, which names what is missing. See `balsa manual troubleshooting/a-mirror-lags`

      - alert: BalsaMirrorLagging
        expr: max by (job) (balsa_mirror_lag_seconds) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A mirrored topic lags by {{ $value | humanizeDuration }}"
          description: >-
            A failover would lose the records of that time. Run balsa mirror status, and check that the mirror runs. See
            `balsa manual troubleshooting/a-mirror-lags`

      - alert: BalsaArchiveLagging
        expr: max by (job) (balsa_archive_lag_seconds) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Uploads to the archive have lagged for {{ $value | humanizeDuration }}"
          description: >-
            Records stay on the local disks until they are uploaded, so the disks may fill. Run balsa archive status. See
            `balsa manual troubleshooting/the-archive-lags-or-fails`

      - alert: BalsaArchiveFailing
        expr: sum by (job) (balsa_archive_failing_partitions) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Requests to the archive fail for {{ $value }} partitions"
          description: >-
            balsa status names the node and the cause. See `balsa manual troubleshooting/the-archive-lags-or-fails`

      - alert: BalsaArchiveDamaged
        expr: max by (job) (balsa_archive_damaged_objects) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Archived objects are missing or damaged"
          description: >-
            Their records cannot be read. Run balsa verify --archive.
            See `balsa manual troubleshooting/the-archive-lags-or-fails`

      # The counter moves with the group coordinator, so its values are compared without their instance.
      - alert: BalsaJobsDropped
        expr: >-
          max by (job, group, topic, cause) (balsa_queue_unaccepted_records_total{cause=~"trimmed|compacted|skipped"})
          - (
            max by (job, group, topic, cause) (max_over_time(balsa_queue_unaccepted_records_total[1h] offset 30m))
            or 0 * max by (job, group, topic, cause) (balsa_queue_unaccepted_records_total)
          ) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} jobs of {{ $labels.group }} in {{ $labels.topic }} were {{ $labels.cause }} before a worker finished them"
          description: >-
            Keep the topic's records for longer than its backlog lasts, or add workers.
            See `balsa manual queues/jobs-that-were-not-accepted`

      # Flink keeps a transaction open between checkpoints. Lower the threshold if all your transactions are short.
      - alert: BalsaTransactionStuck
        expr: max by (job) (balsa_oldest_transaction_age_seconds) > 15 * 60
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A transaction that holds back readers has been open for {{ $value | humanizeDuration }}"
          description: >-
            Run balsa status to find it, then restart its producer. See
            `balsa manual troubleshooting/a-transaction-holds-back-readers`

      # For daily backups. It also fires if there has never been one; remove it if you do not use balsa backup.
      - alert: BalsaBackupTooOld
        expr: min by (job) (balsa_last_backup_age_seconds) > 25 * 3600
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The cluster has no completed backup from the last 25 hours"
          description: >-
            Check the job that runs balsa backup. See `balsa manual backup/taking-backups`
