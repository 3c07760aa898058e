# Run with 'promtool test rules alerts_test.yml'. No alert fires for a healthy grid. When everything
# fails, every alert fires, but not before its delay has passed.
rule_files: [alerts.yml]
evaluation_interval: 5m

tests:
  - name: healthy grid
    interval: 1m
    input_series:
      - {series: 'up{job="filegrid",instance="g"}', values: 1x180}
      - {series: 'filegrid_has_leader{instance="g"}', values: 1x180}
      - {series: 'filegrid_takes_writes{instance="g"}', values: 1x180}
      - {series: 'filegrid_epoch{instance="g"}', values: 1x90 2x90}
      - {series: 'filegrid_chunks_short{instance="g",replicas="0"}', values: 0x180}
      # A chunk server and a head were each down for a few minutes.
      - {series: 'filegrid_chunks_short{instance="g",replicas="1"}', values: 0x90 9x8 0x80}
      - {series: 'filegrid_node_up{instance="g",role="head",node="head-1"}', values: 1x180}
      - {series: 'filegrid_node_up{instance="g",role="head",node="head-2"}', values: 1x180}
      - {series: 'filegrid_node_up{instance="g",role="head",node="head-3"}', values: 1x90 0x3 1x85}
      - {series: 'filegrid_disk_state{instance="g",node="chunk-1",disk="/a",state="good"}', values: 1x180}
      # A third of the space is free, which lasts 20 days.
      - {series: 'filegrid_server_capacity_bytes{instance="g",node="chunk-1"}', values: 86400x180}
      - {series: 'filegrid_server_free_bytes{instance="g",node="chunk-1"}', values: 28800-1x180}
      - {series: 'filegrid_scrub_oldest_timestamp_seconds{instance="g",node="chunk-1"}', values: -1200000x180}
      - {series: 'filegrid_certificate_expires_timestamp_seconds{instance="g",node="head-1"}', values: 1300000x180}
      - {series: 'filegrid_backup_failing{instance="g"}', values: 0x180}
      - {series: 'filegrid_backup_interval_seconds{instance="g"}', values: 3600x180}
      - {series: 'filegrid_backup_last_timestamp_seconds{instance="g"}', values: -3600+60x180}
    promql_expr_test:
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 95m, exp_samples: []}
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 3h, exp_samples: []}

  - name: everything fails
    interval: 1m
    input_series:
      - {series: 'up{job="filegrid",instance="h"}', values: 0x180}
      - {series: 'filegrid_has_leader{instance="g"}', values: 0x180}
      - {series: 'filegrid_takes_writes{instance="g"}', values: 0x180}
      - {series: 'filegrid_epoch{instance="g"}', values: 1+1x180}
      - {series: 'filegrid_chunks_short{instance="g",replicas="0"}', values: 3x180}
      - {series: 'filegrid_chunks_short{instance="g",replicas="1"}', values: 5x180}
      - {series: 'filegrid_work_waits{instance="g",kind="repair",node=""}', values: 1x180}
      - {series: 'filegrid_node_up{instance="g",role="head",node="head-1"}', values: 1x180}
      - {series: 'filegrid_node_up{instance="g",role="head",node="head-2"}', values: 1x180}
      - {series: 'filegrid_node_up{instance="g",role="head",node="head-3"}', values: 0x180}
      - {series: 'filegrid_disk_state{instance="g",node="chunk-1",disk="/a",state="good"}', values: 0x180}
      - {series: 'filegrid_server_capacity_bytes{instance="g",node="chunk-1"}', values: 86400x180}
      - {series: 'filegrid_server_free_bytes{instance="g",node="chunk-1"}', values: 28800-10x180}
      - {series: 'filegrid_scrub_oldest_timestamp_seconds{instance="g",node="chunk-1"}', values: -1900000x180}
      - {series: 'filegrid_certificate_expires_timestamp_seconds{instance="g",node="head-1"}', values: 1200000x180}
      - {series: 'filegrid_backup_failing{instance="g"}', values: 1x180}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="FileGridNotSeen"}', value: 1}
          - {labels: '{alertname="FileGridNoLeader"}', value: 1}
          - {labels: '{alertname="FileGridTakesNoWrites"}', value: 1}
          - {labels: '{alertname="FileGridChunksWithoutReplica"}', value: 1}
          - {labels: '{alertname="FileGridNoHeadToSpare"}', value: 1}
          - {labels: '{alertname="FileGridDiskNotGood"}', value: 1}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="FileGridNotSeen"}', value: 1}
          - {labels: '{alertname="FileGridNoLeader"}', value: 1}
          - {labels: '{alertname="FileGridTakesNoWrites"}', value: 1}
          - {labels: '{alertname="FileGridChunksWithoutReplica"}', value: 1}
          - {labels: '{alertname="FileGridOneReplicaLeft"}', value: 1}
          - {labels: '{alertname="FileGridRepairWaits"}', value: 1}
          - {labels: '{alertname="FileGridNoHeadToSpare"}', value: 1}
          - {labels: '{alertname="FileGridNodeDown"}', value: 1}
          - {labels: '{alertname="FileGridDiskNotGood"}', value: 1}
          - {labels: '{alertname="FileGridFullSoon"}', value: 1}
          - {labels: '{alertname="FileGridScrubOverdue"}', value: 1}
          - {labels: '{alertname="FileGridCertificateEnds"}', value: 1}
          - {labels: '{alertname="FileGridBackupFails"}', value: 1}
          - {labels: '{alertname="FileGridLeadersChange"}', value: 1}
