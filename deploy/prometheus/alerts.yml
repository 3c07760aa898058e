# Prometheus alerting rules for FileGrid. Each alert gives the cause, the fix and a page of the manual.
# Add this file to the Prometheus configuration, as docs/monitoring.md shows:
#   rule_files: [filegrid-alerts.yml]
# Severities: critical needs action now; warning needs action today.
groups:
  - name: filegrid
    rules:
      - alert: FileGridNotSeen
        expr: up{job="filegrid"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Gateway {{ $labels.instance }} is not responding
          description: >-
            Prometheus gets no metrics about the grid from this gateway. Restart the gateway. If it is
            running, try 'curl https://{{ $labels.instance }}/health/live' from the Prometheus host.
          manual: docs/monitoring.md#scraping

      - alert: FileGridNoLeader
        expr: filegrid_has_leader == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: The grid has no leader
          description: >-
            All writes and most reads fail. A majority of the heads must be running and able to reach
            each other. Start the heads that 'filegrid status' lists as down.
          manual: docs/operating.md#choosing-the-leader

      - alert: FileGridTakesNoWrites
        expr: filegrid_takes_writes == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The grid is rejecting new files
          description: >-
            Too few chunk servers are running or have free space, or the heads' disks are full.
            'filegrid status' shows the cause. Start servers, add a disk, or remove files.
          manual: docs/operating.md#disks

      - alert: FileGridChunksWithoutReplica
        expr: filegrid_chunks_short{replicas="0"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} chunks have no good replica"
          description: >-
            Some files cannot be read; 'filegrid fsck' lists them. Bring back the missing servers and
            disks, whatever their condition. One good replica of each chunk is enough.
          manual: docs/healing.md#repair

      - alert: FileGridOneReplicaLeft
        expr: filegrid_chunks_short{replicas="1"} > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} chunks have only one replica left"
          description: >-
            One more disk failure can lose data. The grid re-replicates the chunks at highest risk
            first. 'filegrid status' shows the time remaining and anything that blocks the repair.
          manual: docs/healing.md#repair

      - alert: FileGridRepairWaits
        expr: filegrid_work_waits{kind=~"repair|drain"} == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.kind }} {{ $labels.node }} is blocked
          description: >-
            The work cannot continue without an operator. 'filegrid status' shows the reason, which is
            often a lack of free space or of chunk servers.
          manual: docs/healing.md#repair

      - alert: FileGridNoHeadToSpare
        expr: >-
          sum by (instance) (filegrid_node_up{role="head"})
          <= floor(count by (instance) (filegrid_node_up{role="head"}) / 2) + 1
          and count by (instance) (filegrid_node_up{role="head"}) > 2
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: One more head failure will stop the grid
          description: >-
            Only {{ $value }} heads are running, which is the minimum for a quorum. Start the other
            heads, or replace those that are permanently lost.
          manual: docs/operating.md#adding-and-removing-heads

      - alert: FileGridNodeDown
        expr: filegrid_node_up == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is down"
          description: >-
            The other nodes take over its work and re-replicate its data. Restart the node, or remove it
            from the grid if it will not return.
          manual: docs/healing.md#chunk-server-states

      - alert: FileGridDiskNotGood
        expr: filegrid_disk_state{state="good"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Disk {{ $labels.disk }} of {{ $labels.node }} is failing
          description: >-
            The disk is read-only or unreadable; 'filegrid status' shows why. Remount it, or replace it
            and remove it from node.disks.
          manual: docs/operating.md#disks

      - alert: FileGridFullSoon
        expr: >-
          predict_linear((sum by (instance) (filegrid_server_free_bytes))[1d:10m], 5 * 86400) < 0
          and sum by (instance) (filegrid_server_free_bytes)
          < 0.4 * sum by (instance) (filegrid_server_capacity_bytes)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The disks will be full within five days
          description: >-
            This forecast is based on the last day's growth. Add a disk or a chunk server, or remove
            files. Removed files free their space when they expire from the trash. 'filegrid df' shows
            the usage.
          manual: docs/operating.md#disks

      - alert: FileGridScrubOverdue
        expr: time() - filegrid_scrub_oldest_timestamp_seconds > 21 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has not completed a scrub for three weeks"
          description: >-
            Every replica should be verified within scrub.days (default 14). Until then, corruption can
            go undetected. The server's disks are too slow or too busy. If you change scrub.days, adjust
            this rule.
          manual: docs/operating.md#scrubbing

      - alert: FileGridCertificateEnds
        expr: filegrid_certificate_expires_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The certificate of {{ $labels.node }} expires in {{ $value | humanizeDuration }}
          description: >-
            Once it expires, all connections to the node fail. Certificates are renewed automatically in
            the last third of their lifetime if the heads can sign them. The node's log shows why this
            one was not.
          manual: docs/install.md#certificates

      - alert: FileGridBackupFails
        expr: >-
          filegrid_backup_failing == 1
          or time() - filegrid_backup_last_timestamp_seconds
          > 3 * filegrid_backup_interval_seconds
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The grid has no recent metadata backup
          description: >-
            If all heads were lost, the names of files created since the last backup would be lost too.
            'filegrid status' shows why the backup fails.
          manual: docs/backup.md#automatic-backups

      - alert: FileGridLeadersChange
        expr: changes(filegrid_epoch[1h]) > 5
        labels: {severity: warning}
        annotations:
          summary: The leader changed {{ $value }} times in an hour
          description: >-
            Each change pauses all writes for a second or more. 'filegrid events' shows why the leaders
            were deposed. The usual causes are a slow disk, an overloaded machine, or network problems.
          manual: docs/health.md#failure-detection
