# Copied from deploy/prometheus by scripts/chart-copies.ts.
# What dashboards and alerts ask again and again, computed once. Scrape StoreSvrs as job="seqsvr-store" and AllocSvrs as
# job="seqsvr-alloc", and gateways as job="seqsvr-gateway". The label `set` on the targets must differ for each cluster.
groups:
  - name: seqsvr-recording
    rules:
      # Numbers allocated per second.
      - record: set:seqsvr_alloc_sequences:rate5m
        expr: sum by (set) (rate(seqsvr_alloc_sequences_total[5m]))

      # Share of numbers whose call had to wait for a raise of max_seq.
      - record: instance:seqsvr_alloc_advance_waits:ratio_rate5m
        expr: |
          sum by (set, instance) (rate(seqsvr_alloc_advance_waits_total[5m]))
            / (sum by (set, instance) (rate(seqsvr_alloc_sequences_total[5m])) > 0)

      # Share of lease renewals that failed.
      - record: instance:seqsvr_alloc_lease_renewals_failed:ratio_rate5m
        expr: |
          sum by (set, instance) (rate(seqsvr_alloc_lease_renewals_total{result="failed"}[5m]))
            / (sum by (set, instance) (rate(seqsvr_alloc_lease_renewals_total[5m])) > 0)

      # How long 99 of 100 raises of max_seq take at most.
      - record: instance:seqsvr_alloc_advance_duration_seconds:p99_rate5m
        expr: >-
          histogram_quantile(0.99, sum by (set, instance, le) (rate(seqsvr_alloc_advance_duration_seconds_bucket[5m])))

      # How long 999 of 1000 replies to frames take at most, from the frame on.
      - record: instance:seqsvr_alloc_frame_duration_seconds:p999_rate5m
        expr: >-
          histogram_quantile(0.999, sum by (set, instance, le) (rate(seqsvr_alloc_frame_duration_seconds_bucket[5m])))

      # How long 99 of 100 answers to a leader's heartbeats take at most, by member.
      - record: instance_peer:seqsvr_raft_peer_rtt_seconds:p99_rate5m
        expr: histogram_quantile(0.99, sum by (set, instance, peer, le) (rate(seqsvr_raft_peer_rtt_seconds_bucket[5m])))

      # How long 99 of 100 synced writes of a store's log take at most.
      - record: instance:seqsvr_store_fsync_duration_seconds:p99_rate5m
        expr: >-
          histogram_quantile(0.99, sum by (set, instance, le) (rate(seqsvr_store_fsync_duration_seconds_bucket[5m])))
