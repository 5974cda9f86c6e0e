# promtool test rules deploy/prometheus/alerts.test.yml: every alert stays quiet before its cause and fires after it.
rule_files: [recording.yml, alerts.yml]
evaluation_interval: 1m
tests:
  # AllocSvrs vanish from the targets after 10 minutes.
  - interval: 1m
    input_series:
      - series: 'up{set="s", job="seqsvr-store", instance="store-1"}'
        values: '1x40'
      - series: 'up{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '1x10 _x30'
    alert_rule_test:
      - { alertname: SeqsvrNotScraped, eval_time: 14m, exp_alerts: [] }
      - alertname: SeqsvrNotScraped
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: warning, job: seqsvr-alloc }
            exp_annotations:
              summary: Prometheus has no target seqsvr-alloc
              description: The other alerts cannot fire for nodes that Prometheus does not scrape.
              runbook_url: docs/runbooks.md#seqsvrnotscraped

  # All three stores lose their leader after 5 minutes; one alone is not enough for this alert.
  - interval: 1m
    input_series:
      - series: 'seqsvr_raft_has_leader{set="s", job="seqsvr-store", instance="store-1"}'
        values: '1x2 0x20'
      - series: 'seqsvr_raft_has_leader{set="s", job="seqsvr-store", instance="store-2"}'
        values: '1x4 0x20'
      - series: 'seqsvr_raft_has_leader{set="s", job="seqsvr-store", instance="store-3"}'
        values: '1x4 0x20'
    alert_rule_test:
      - { alertname: SeqsvrNoLeader, eval_time: 5m, exp_alerts: [] }
      - alertname: SeqsvrNoLeader
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: critical, set: s }
            exp_annotations:
              summary: No store of set 's' knows a leader
              description: The AllocSvrs cannot renew their leases, and stop serving when those expire.
              runbook_url: docs/runbooks.md#seqsvrnoleader

  # One store of three goes after 2 minutes, a second one after 10.
  - interval: 1m
    input_series:
      - series: 'up{set="s", job="seqsvr-store", instance="store-1"}'
        values: '1x40'
      - series: 'up{set="s", job="seqsvr-store", instance="store-2"}'
        values: '1x9 0x30'
      - series: 'up{set="s", job="seqsvr-store", instance="store-3"}'
        values: '1x1 0x38'
    alert_rule_test:
      - { alertname: SeqsvrInsufficientStores, eval_time: 9m, exp_alerts: [] }
      - alertname: SeqsvrInsufficientStores
        eval_time: 14m
        exp_alerts:
          - exp_labels: { severity: critical, set: s }
            exp_annotations:
              summary: Only 1 stores of set 's' can be reached, fewer than a majority
              description: >-
                The stores need a majority to elect a leader. If 'seqctl cluster status' says healthy, check the
                certificate and network of Prometheus.
              runbook_url: docs/runbooks.md#seqsvrinsufficientstores

  # One store goes after 5 minutes.
  - interval: 1m
    input_series:
      - series: 'up{set="s", job="seqsvr-store", instance="store-1"}'
        values: '1x40'
      - series: 'up{set="s", job="seqsvr-store", instance="store-2"}'
        values: '1x4 0x30'
    alert_rule_test:
      - { alertname: SeqsvrStoreDown, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrStoreDown
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: store-2, job: seqsvr-store }
            exp_annotations:
              summary: StoreSvr store-2 cannot be scraped
              description: A set of three stores keeps serving with two, but stops if another one fails.
              runbook_url: docs/runbooks.md#seqsvrstoredown

  # One store knows no leader and the others do.
  - interval: 1m
    input_series:
      - series: 'seqsvr_raft_has_leader{set="s", job="seqsvr-store", instance="store-1"}'
        values: '1x40'
      - series: 'seqsvr_raft_has_leader{set="s", job="seqsvr-store", instance="store-2"}'
        values: '1x4 0x30'
    alert_rule_test:
      - { alertname: SeqsvrStoreApart, eval_time: 9m, exp_alerts: [] }
      - alertname: SeqsvrStoreApart
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: store-2, job: seqsvr-store }
            exp_annotations:
              summary: StoreSvr store-2 knows no leader, and others do
              description: It does not count for the majority.
              runbook_url: docs/runbooks.md#seqsvrstoreapart

  # Quiet for 20 minutes, then a new leader every two minutes.
  - interval: 1m
    input_series:
      - series: 'seqsvr_raft_leader_changes_total{set="s", job="seqsvr-store", instance="store-1"}'
        values: '1x20 2x1 3x1 4x1 5x1 6x1 7x1 8x1 9x1'
    alert_rule_test:
      - { alertname: SeqsvrLeaderChurn, eval_time: 20m, exp_alerts: [] }
      - alertname: SeqsvrLeaderChurn
        eval_time: 34m
        exp_alerts:
          - exp_labels: { severity: warning, set: s }
            exp_annotations:
              summary: The leader of set 's' changed 7 times in 15 minutes
              description: During each election, the AllocSvrs cannot raise ceilings, so calls may wait.
              runbook_url: docs/runbooks.md#seqsvrleaderchurn

  # A store stops to apply; the others commit 3,000 entries a minute.
  - interval: 1m
    input_series:
      - series: 'seqsvr_raft_commit_index{set="s", job="seqsvr-store", instance="store-1"}'
        values: '0+3000x20'
      - series: 'seqsvr_raft_applied_index{set="s", job="seqsvr-store", instance="store-1"}'
        values: '0+3000x20'
      - series: 'seqsvr_raft_applied_index{set="s", job="seqsvr-store", instance="store-2"}'
        values: '0+3000x2 6000x20'
    alert_rule_test:
      - { alertname: SeqsvrStoreTrails, eval_time: 5m, exp_alerts: [] }
      - alertname: SeqsvrStoreTrails
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: store-2, job: seqsvr-store }
            exp_annotations:
              summary: StoreSvr store-2 is 30k entries behind
              description: >-
                The log keeps fewer entries (keepLogEntries), so this store needs a snapshot. Until it has caught up, it
                cannot stand in for a store that fails.
              runbook_url: docs/runbooks.md#seqsvrstoretrails

  # A peer with another data directory keeps knocking.
  - interval: 1m
    input_series:
      - series: 'seqsvr_peer_refused_total{set="s", job="seqsvr-store", instance="store-1", reason="wrongUuid"}'
        values: '0x9 0+5x30'
    alert_rule_test:
      - { alertname: SeqsvrPeersRefused, eval_time: 9m, exp_alerts: [] }
      - alertname: SeqsvrPeersRefused
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: store-1, reason: wrongUuid }
            exp_annotations:
              summary: StoreSvr store-1 refuses a peer (wrongUuid)
              description: >-
                The peer belongs to another cluster, has another data directory than before, or is not a store.
              runbook_url: docs/runbooks.md#seqsvrpeersrefused

  # From the 10th minute on every write takes between 0.1 and 0.2 s.
  - interval: 1m
    input_series:
      - series: >-
          seqsvr_store_fsync_duration_seconds_bucket{set="s", job="seqsvr-store", instance="store-1", le="0.0512"}
        values: '0+60x10 600+0x30'
      - series: >-
          seqsvr_store_fsync_duration_seconds_bucket{set="s", job="seqsvr-store", instance="store-1", le="0.1024"}
        values: '0+60x10 600+0x30'
      - series: >-
          seqsvr_store_fsync_duration_seconds_bucket{set="s", job="seqsvr-store", instance="store-1", le="0.2048"}
        values: '0+60x41'
      - series: 'seqsvr_store_fsync_duration_seconds_bucket{set="s", job="seqsvr-store", instance="store-1", le="+Inf"}'
        values: '0+60x41'
    alert_rule_test:
      - { alertname: SeqsvrFsyncSlow, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrFsyncSlow
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: store-1 }
            exp_annotations:
              summary: Synced writes of store-1 take 203.8ms (p99)
              description: >-
                Raising a ceiling needs such a write on a majority of the stores. If its writes take longer than the
                election timeout, a leader transfers its leadership.
              runbook_url: docs/runbooks.md#seqsvrfsyncslow

  # From the 10th minute on every write takes between 0.8 and 1.6 s.
  - interval: 1m
    input_series:
      - series: >-
          seqsvr_store_fsync_duration_seconds_bucket{set="s", job="seqsvr-store", instance="store-1", le="0.0512"}
        values: '0+60x10 600+0x30'
      - series: >-
          seqsvr_store_fsync_duration_seconds_bucket{set="s", job="seqsvr-store", instance="store-1", le="0.8192"}
        values: '0+60x10 600+0x30'
      - series: >-
          seqsvr_store_fsync_duration_seconds_bucket{set="s", job="seqsvr-store", instance="store-1", le="1.6384"}
        values: '0+60x41'
      - series: 'seqsvr_store_fsync_duration_seconds_bucket{set="s", job="seqsvr-store", instance="store-1", le="+Inf"}'
        values: '0+60x41'
    alert_rule_test:
      - { alertname: SeqsvrFsyncStalled, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrFsyncStalled
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: critical, set: s, instance: store-1 }
            exp_annotations:
              summary: Synced writes of store-1 take 1.63s (p99), as long as an election
              description: Elections and raising ceilings are slow. If an fsync takes over 1 s, calls may fail.
              runbook_url: docs/runbooks.md#seqsvrfsyncslow

  # The only AllocSvr stops to serve.
  - interval: 1m
    input_series:
      - series: 'seqsvr_alloc_serving{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '1x4 0x20'
      - series: 'up{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '1x30'
    alert_rule_test:
      - { alertname: SeqsvrNothingServes, eval_time: 4m, exp_alerts: [] }
      - alertname: SeqsvrNothingServes
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical, set: s }
            exp_annotations:
              summary: No AllocSvr of set 's' serves
              description: >-
                Every call fails or waits. If 'seqctl cluster status' says healthy, check the certificate and network of
                Prometheus.
              runbook_url: docs/runbooks.md#seqsvrnothingserves

  # Its process is gone, so that there is no figure at all.
  - interval: 1m
    input_series:
      - series: 'seqsvr_alloc_serving{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '1x4 stale'
      - series: 'up{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '1x4 0x20'
    alert_rule_test:
      - { alertname: SeqsvrNothingServes, eval_time: 4m, exp_alerts: [] }
      - alertname: SeqsvrNothingServes
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: critical, set: s }
            exp_annotations:
              summary: No AllocSvr of set 's' serves
              description: >-
                Every call fails or waits. If 'seqctl cluster status' says healthy, check the certificate and network of
                Prometheus.
              runbook_url: docs/runbooks.md#seqsvrnothingserves

  # What a store says that does not lead does not count.
  - interval: 1m
    input_series:
      - series: 'seqsvr_arbiter_active{set="s", job="seqsvr-store", instance="store-1"}'
        values: '1x30'
      - series: 'seqsvr_arbiter_active{set="s", job="seqsvr-store", instance="store-2"}'
        values: '0x30'
      - series: 'seqsvr_arbiter_sections_unassigned{set="s", job="seqsvr-store", instance="store-1"}'
        values: '0x9 7x20'
      - series: 'seqsvr_arbiter_sections_expired{set="s", job="seqsvr-store", instance="store-1"}'
        values: '0x60'
      - series: 'seqsvr_arbiter_sections_unassigned{set="s", job="seqsvr-store", instance="store-2"}'
        values: '9x30'
      - series: 'seqsvr_arbiter_sections_expired{set="s", job="seqsvr-store", instance="store-2"}'
        values: '0x60'
    alert_rule_test:
      - { alertname: SeqsvrSectionsUnassigned, eval_time: 9m, exp_alerts: [] }
      - alertname: SeqsvrSectionsUnassigned
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: critical, set: s }
            exp_annotations:
              summary: Nobody serves 7 sections of set 's'
              description: Calls for their uids fail or wait. 'seqctl arbiter status' says why there is no takeover.
              runbook_url: docs/runbooks.md#seqsvrsectionsunassigned

  # One of two AllocSvrs goes after 5 minutes.
  - interval: 1m
    input_series:
      - series: 'up{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '1x40'
      - series: 'up{set="s", job="seqsvr-alloc", instance="alloc-2"}'
        values: '1x4 0x30'
    alert_rule_test:
      - { alertname: SeqsvrAllocDown, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrAllocDown
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-2, job: seqsvr-alloc }
            exp_annotations:
              summary: AllocSvr alloc-2 cannot be scraped
              description: If it is down, the other AllocSvrs serve its sections and carry more load.
              runbook_url: docs/runbooks.md#seqsvrallocdown

  # The table changes with every scrape from the 20th minute on.
  - interval: 15s
    input_series:
      - series: 'seqsvr_route_version{set="s", job="seqsvr-store", instance="store-1"}'
        values: '5x79 5+1x160'
    alert_rule_test:
      - { alertname: SeqsvrRouteChurn, eval_time: 20m, exp_alerts: [] }
      - alertname: SeqsvrRouteChurn
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: warning, set: s }
            exp_annotations:
              summary: The routing table of set 's' changes all the time
              description: Sections move again and again; each move costs their callers a redirect.
              runbook_url: docs/runbooks.md#seqsvrroutechurn

  # One section comes without counters; thirty come with them.
  - interval: 1m
    input_series:
      - series: 'seqsvr_alloc_handoffs_total{set="s", job="seqsvr-alloc", instance="alloc-1", result="fell_back"}'
        values: '0x10 1x20'
      - series: 'seqsvr_alloc_handoffs_total{set="s", job="seqsvr-alloc", instance="alloc-1", result="exact"}'
        values: '0+1x30'
    alert_rule_test:
      - { alertname: SeqsvrCountersJumped, eval_time: 9m, exp_alerts: [] }
      - alertname: SeqsvrCountersJumped
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: info, set: s, instance: alloc-1 }
            exp_annotations:
              summary: Sections came to alloc-1 without their counters
              description: Each counter jumped to its section's highest number. Numbers are still unique and growing.
              runbook_url: docs/runbooks.md#seqsvrcountersjumped

  # One of two nodes is upgraded.
  - interval: 1m
    input_series:
      - series: 'seqsvr_build_info{set="s", job="seqsvr-store", instance="store-1", version="0.1.0", node="v20.19.0"}'
        values: '1x100'
      - series: 'seqsvr_build_info{set="s", job="seqsvr-store", instance="store-2", version="0.1.0", node="v20.19.0"}'
        values: '1x4 stale'
      - series: 'seqsvr_build_info{set="s", job="seqsvr-store", instance="store-2", version="0.2.0", node="v20.19.0"}'
        values: '_x4 1x100'
    alert_rule_test:
      - { alertname: SeqsvrVersionsDiffer, eval_time: 60m, exp_alerts: [] }
      - alertname: SeqsvrVersionsDiffer
        eval_time: 70m
        exp_alerts:
          - exp_labels: { severity: info, set: s }
            exp_annotations:
              summary: Set 's' runs 2 versions of seqsvr
              description: An upgrade is unfinished. 'seqctl cluster version' lists the nodes.
              runbook_url: docs/runbooks.md#seqsvrversionsdiffer

  # One alarm is enough.
  - interval: 1m
    input_series:
      - series: 'seqsvr_alloc_floor_alarms_total{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '0x10 1x20'
    alert_rule_test:
      - { alertname: SeqsvrSecondOwner, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrSecondOwner
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: critical, set: s, instance: alloc-1, job: seqsvr-alloc }
            exp_annotations:
              summary: A caller of alloc-1 had seen a higher number than this owner allocated
              description: >-
                The number came from elsewhere, or a section had two owners. 'seqctl alarm list' has the details.
              runbook_url: docs/runbooks.md#seqsvrsecondowner

  # The counter of an application's client may be there for the first time with its first violation: no increase() would
  # see that one.
  - interval: 1m
    input_series:
      - series: 'seqsvr_client_monotonicity_violations_total{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '0x10 1x20'
    alert_rule_test:
      - { alertname: SeqsvrMonotonicityViolation, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrMonotonicityViolation
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: critical, set: s, instance: alloc-1, job: seqsvr-alloc }
            exp_annotations:
              summary: A client at alloc-1 got a number that breaks the promised order
              description: >-
                The client got a number twice, or one that is not above an earlier one. Applications may have stored
                records in the wrong order.
              runbook_url: docs/runbooks.md#seqsvrmonotonicityviolation

  # Renewals leave 2.5 s of the lease, later 1 s at most.
  - interval: 1m
    input_series:
      - series: 'seqsvr_alloc_lease_remaining_seconds{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '2.5x10 1x20'
    alert_rule_test:
      - { alertname: SeqsvrLeaseNearEnd, eval_time: 11m, exp_alerts: [] }
      - alertname: SeqsvrLeaseNearEnd
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1, job: seqsvr-alloc }
            exp_annotations:
              summary: The lease of alloc-1 was never above half of what it usually is for 2 minutes
              description: Renewals of the lease are late. The AllocSvr stops serving if the lease expires.
              runbook_url: docs/runbooks.md#seqsvrleasenearend

  # It loses its lease once.
  - interval: 1m
    input_series:
      - series: 'seqsvr_alloc_lease_losses_total{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '0x10 1x20'
    alert_rule_test:
      - { alertname: SeqsvrLeaseLost, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrLeaseLost
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1, job: seqsvr-alloc }
            exp_annotations:
              summary: AllocSvr alloc-1 lost its lease
              description: The AllocSvr allocated no numbers until it had a new lease. Calls waited or failed.
              runbook_url: docs/runbooks.md#seqsvrleaselost

  # From the 10th minute on one renewal of four fails.
  - interval: 1m
    input_series:
      - series: 'seqsvr_alloc_lease_renewals_total{set="s", job="seqsvr-alloc", instance="alloc-1", result="ok"}'
        values: '0+120x10 1200+90x30'
      - series: 'seqsvr_alloc_lease_renewals_total{set="s", job="seqsvr-alloc", instance="alloc-1", result="failed"}'
        values: '0x10 0+30x30'
    alert_rule_test:
      - { alertname: SeqsvrRenewalsFail, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrRenewalsFail
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1 }
            exp_annotations:
              summary: '25% of the renewals of alloc-1 fail'
              description: It stops serving if no renewal succeeds for a whole lease.
              runbook_url: docs/runbooks.md#seqsvrrenewalsfail

  # A wall clock that is set again and again.
  - interval: 1m
    input_series:
      - series: 'seqsvr_clock_jump_total{set="s", job="seqsvr-alloc", instance="alloc-1", kind="wallBack"}'
        values: '0x10 0+1x50'
      - series: 'seqsvr_clock_jump_total{set="s", job="seqsvr-alloc", instance="alloc-1", kind="suspend"}'
        values: '0x60'
    alert_rule_test:
      - { alertname: SeqsvrClockJumps, eval_time: 12m, exp_alerts: [] }
      - alertname: SeqsvrClockJumps
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1 }
            exp_annotations:
              summary: A clock of alloc-1 jumped 49 times in an hour
              description: >-
                After each step of its clock, an AllocSvr pauses until it has renewed its lease. Repair the clock,
                because leases depend on it.
              runbook_url: docs/runbooks.md#seqsvrclockjumps

  # Another program has a high lag too, which is none of ours.
  - interval: 1m
    input_series:
      - series: 'nodejs_eventloop_lag_p99_seconds{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '0.02x10 0.25x20'
      - series: 'nodejs_eventloop_lag_p99_seconds{job="shop", instance="shop-1"}'
        values: '0.9x30'
    alert_rule_test:
      - { alertname: SeqsvrEventLoopLag, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrEventLoopLag
        eval_time: 17m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1, job: seqsvr-alloc }
            exp_annotations:
              summary: The event loop of alloc-1 is 250ms late (p99)
              description: >-
                Calls and lease renewals wait for the event loop. An AllocSvr stops serving if the delay outlasts its
                lease.
              runbook_url: docs/runbooks.md#seqsvreventlooplag

  # From the 10th minute on one call of a hundred waits.
  - interval: 1m
    input_series:
      - series: 'seqsvr_alloc_sequences_total{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '0+60000x40'
      - series: 'seqsvr_alloc_advance_waits_total{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '0x10 0+600x30'
    alert_rule_test:
      - { alertname: SeqsvrAdvanceBlocking, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrAdvanceBlocking
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1 }
            exp_annotations:
              summary: '1% of the calls of alloc-1 wait for a raise of max_seq'
              description: >-
                Counters reach their ceiling (max_seq) before the stores have committed a higher one. This is an early
                sign of slow stores.
              runbook_url: docs/runbooks.md#seqsvradvanceblocking

  # From the 10th minute on every raise takes between 0.4 and 0.8 s.
  - interval: 1m
    input_series:
      - series: >-
          seqsvr_alloc_advance_duration_seconds_bucket{set="s", job="seqsvr-alloc", instance="alloc-1", le="0.0512"}
        values: '0+60x10 600+0x30'
      - series: >-
          seqsvr_alloc_advance_duration_seconds_bucket{set="s", job="seqsvr-alloc", instance="alloc-1", le="0.4096"}
        values: '0+60x10 600+0x30'
      - series: >-
          seqsvr_alloc_advance_duration_seconds_bucket{set="s", job="seqsvr-alloc", instance="alloc-1", le="0.8192"}
        values: '0+60x41'
      - series: >-
          seqsvr_alloc_advance_duration_seconds_bucket{set="s", job="seqsvr-alloc", instance="alloc-1", le="+Inf"}
        values: '0+60x41'
    alert_rule_test:
      - { alertname: SeqsvrAdvanceSlow, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrAdvanceSlow
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1 }
            exp_annotations:
              summary: Raises of alloc-1 take 815.1ms (p99)
              description: Raising a ceiling takes one call to the leading store and one fsync on a majority of stores.
              runbook_url: docs/runbooks.md#seqsvradvanceslow

  # One STRICT call of ten fails.
  - interval: 1m
    input_series:
      - series: 'seqsvr_alloc_strict_calls_total{set="s", job="seqsvr-alloc", instance="alloc-1", result="ok"}'
        values: '0+100x10 1000+90x30'
      - series: 'seqsvr_alloc_strict_calls_total{set="s", job="seqsvr-alloc", instance="alloc-1", result="failed"}'
        values: '0x10 0+10x30'
    alert_rule_test:
      - { alertname: SeqsvrStrictFails, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrStrictFails
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1 }
            exp_annotations:
              summary: More than 1 % of the STRICT calls of alloc-1 fail
              description: The stores do not answer the AllocSvr's requests to confirm that it owns the counters.
              runbook_url: docs/runbooks.md#seqsvrstrictfails

  # Connections beyond the limit, from the 10th minute on.
  - interval: 1m
    input_series:
      - series: 'seqsvr_connections_refused_total{set="s", job="seqsvr-alloc", instance="alloc-1", reason="too_many"}'
        values: '0x10 0+5x20'
      - series: 'seqsvr_calls_refused_total{set="s", job="seqsvr-alloc", instance="alloc-1", reason="too_many"}'
        values: '0x30'
      - series: 'seqsvr_calls_refused_total{set="s", job="seqsvr-alloc", instance="alloc-1", reason="unfinished"}'
        values: '0x30'
    alert_rule_test:
      - { alertname: SeqsvrCallsRefused, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrCallsRefused
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1 }
            exp_annotations:
              summary: alloc-1 refuses calls or connections
              description: Callers exceed a limit, lack a permission, or start calls that they never finish.
              runbook_url: docs/runbooks.md#seqsvrcallsrefused

  # 900 of 1,024 files open.
  - interval: 1m
    input_series:
      - series: 'process_open_fds{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '100x10 900x20'
      - series: 'process_max_fds{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '1024x30'
    alert_rule_test:
      - { alertname: SeqsvrOpenFiles, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrOpenFiles
        eval_time: 17m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1, job: seqsvr-alloc }
            exp_annotations:
              summary: alloc-1 has 900 files open, more than 80 % of its limit
              description: At the limit it accepts no connection, and a store cannot open its data.
              runbook_url: docs/runbooks.md#seqsvropenfiles

  # The leader has three members, and from the 5th minute on it hears two.
  - interval: 1m
    input_series:
      - series: 'seqsvr_raft_is_leader{set="s", job="seqsvr-store", instance="store-1"}'
        values: '1x30'
      - series: 'seqsvr_raft_members{set="s", job="seqsvr-store", instance="store-1"}'
        values: '3x30'
      - series: 'seqsvr_raft_members_active{set="s", job="seqsvr-store", instance="store-1"}'
        values: '3x4 2x30'
      - series: 'seqsvr_raft_is_leader{set="s", job="seqsvr-store", instance="store-2"}'
        values: '0x30'
      - series: 'seqsvr_raft_members{set="s", job="seqsvr-store", instance="store-2"}'
        values: '3x30'
      - series: 'seqsvr_raft_members_active{set="s", job="seqsvr-store", instance="store-2"}'
        values: '0x30'
    alert_rule_test:
      - { alertname: SeqsvrMemberSilent, eval_time: 9m, exp_alerts: [] }
      - alertname: SeqsvrMemberSilent
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: store-1, job: seqsvr-store }
            exp_annotations:
              summary: The leader of set 's' does not hear 1 of the stores
              description: Those stores do not count for the majority, even if Prometheus can scrape them.
              runbook_url: docs/runbooks.md#seqsvrmembersilent

  # A store finds damage after 5 minutes.
  - interval: 1m
    input_series:
      - series: 'seqsvr_store_quarantined{set="s", job="seqsvr-store", instance="store-1"}'
        values: '0x4 1x20'
      - series: 'seqsvr_store_quarantined{set="s", job="seqsvr-store", instance="store-2"}'
        values: '0x30'
    alert_rule_test:
      - { alertname: SeqsvrStoreQuarantined, eval_time: 5m, exp_alerts: [] }
      - alertname: SeqsvrStoreQuarantined
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: store-1, job: seqsvr-store }
            exp_annotations:
              summary: StoreSvr store-1 is quarantined because its data is corrupt
              description: A set of three cannot lose another store. 'seqctl member replace NAME' lets it rejoin.
              runbook_url: docs/runbooks.md#seqsvrstorequarantined

  # Once is enough.
  - interval: 1m
    input_series:
      - series: 'seqsvr_store_state_differs_total{set="s", job="seqsvr-store", instance="store-1"}'
        values: '0x10 1x20'
    alert_rule_test:
      - { alertname: SeqsvrStateDiffers, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrStateDiffers
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: critical, set: s, instance: store-1, job: seqsvr-store }
            exp_annotations:
              summary: Replicas of store-1 held different states after the same entry
              description: >-
                The cause is faulty memory, a faulty disk or a bug. Keep all data; 'seqctl endpoint hash' finds the
                store that differs.
              runbook_url: docs/runbooks.md#seqsvrstatediffers

  # A store finds its files missing at every check.
  - interval: 1m
    input_series:
      - series: 'seqsvr_store_data_deleted_total{set="s", job="seqsvr-store", instance="store-1"}'
        values: '0x10 6+6x20'
    alert_rule_test:
      - { alertname: SeqsvrDataDeleted, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrDataDeleted
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: critical, set: s, instance: store-1, job: seqsvr-store }
            exp_annotations:
              summary: Files in the data directory of store-1 were deleted
              description: >-
                Its data exists only while it runs. Run 'seqctl snapshot save FILE' before any store restarts.
              runbook_url: docs/runbooks.md#seqsvrdatadeleted

  # A slow disk hangs for half an hour.
  - interval: 1m
    input_series:
      - series: 'seqsvr_store_disk_wait_seconds{set="s", instance="store-1"}'
        values: '2x10 60+60x30 0x5'
    alert_rule_test:
      - { alertname: SeqsvrDiskHangs, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrDiskHangs
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: critical, set: s, instance: store-1 }
            exp_annotations:
              summary: StoreSvr store-1 cannot write to its disk
              description: It answers, but does not count for the majority. Stop no other store.
              runbook_url: docs/runbooks.md#seqsvrstoreunhealthy
      - { alertname: SeqsvrDiskHangs, eval_time: 45m, exp_alerts: [] }

  # A member stores no entries for half an hour.
  - interval: 1m
    input_series:
      - series: 'seqsvr_raft_peer_healthy{set="s", instance="store-1", peer="store-2"}'
        values: '1x10 0x30 1x5'
    alert_rule_test:
      - { alertname: SeqsvrStoreUnhealthy, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrStoreUnhealthy
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, peer: store-2 }
            exp_annotations:
              summary: StoreSvr store-2 of set 's' does not replicate
              description: It does not count for the majority. 'seqctl cluster status' names the cause.
              runbook_url: docs/runbooks.md#seqsvrstoreunhealthy
      - { alertname: SeqsvrStoreUnhealthy, eval_time: 45m, exp_alerts: [] }

  # A token file is invalid for half an hour.
  - interval: 1m
    input_series:
      - series: 'seqsvr_alarm_active{set="s", instance="alloc-1", kind="TOKENS"}'
        values: '0x10 1x30 0x5'
    alert_rule_test:
      - { alertname: SeqsvrFileRefused, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrFileRefused
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1, kind: TOKENS }
            exp_annotations:
              summary: alloc-1 cannot use a file (TOKENS)
              description: The node keeps its former certificate or tokens, but would fail to start after a restart.
              runbook_url: docs/runbooks.md#seqsvrfilerefused
      - { alertname: SeqsvrFileRefused, eval_time: 45m, exp_alerts: [] }

  # One write hangs.
  - interval: 1m
    input_series:
      - series: 'seqsvr_store_disk_stalls_total{set="s", job="seqsvr-store", instance="store-1"}'
        values: '0x10 1x20'
    alert_rule_test:
      - { alertname: SeqsvrDiskStalls, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrDiskStalls
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: store-1, job: seqsvr-store }
            exp_annotations:
              summary: A write of store-1 took longer than an election
              description: If this store was the leader and others are faster, it has transferred its leadership.
              runbook_url: docs/runbooks.md#seqsvrfsyncslow

  # A disk of 8 GiB fills, by 128 MiB a minute. One of unknown size says nothing.
  - interval: 1m
    input_series:
      - series: 'seqsvr_store_disk_free_bytes{set="s", job="seqsvr-store", instance="store-1"}'
        values: '4294967296-134217728x25 1073741824x20'
      - series: 'seqsvr_store_disk_size_bytes{set="s", job="seqsvr-store", instance="store-1"}'
        values: '8589934592x60'
      - series: 'seqsvr_store_disk_free_bytes{set="s", job="seqsvr-store", instance="store-2"}'
        values: '0x60'
      - series: 'seqsvr_store_disk_size_bytes{set="s", job="seqsvr-store", instance="store-2"}'
        values: '0x60'
    alert_rule_test:
      - { alertname: SeqsvrDiskLow, eval_time: 25m, exp_alerts: [] }
      - alertname: SeqsvrDiskLow
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: store-1, job: seqsvr-store }
            exp_annotations:
              summary: StoreSvr store-1 has 1GiB of disk left, less than 20 %
              description: A store exits with ENOSPC when its disk is full.
              runbook_url: docs/runbooks.md#seqsvrdisklow

  # 256 MiB of 8 GiB are left.
  - interval: 1m
    input_series:
      - series: 'seqsvr_store_disk_free_bytes{set="s", job="seqsvr-store", instance="store-1"}'
        values: '1073741824x9 268435456x20'
      - series: 'seqsvr_store_disk_size_bytes{set="s", job="seqsvr-store", instance="store-1"}'
        values: '8589934592x60'
    alert_rule_test:
      - { alertname: SeqsvrDiskFull, eval_time: 9m, exp_alerts: [] }
      - alertname: SeqsvrDiskFull
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: critical, set: s, instance: store-1, job: seqsvr-store }
            exp_annotations:
              summary: StoreSvr store-1 has 256MiB of disk left, less than 5 %
              description: A store exits with ENOSPC when its disk is full.
              runbook_url: docs/runbooks.md#seqsvrdisklow

  # The brake holds from the 5th minute on.
  - interval: 1m
    input_series:
      - series: 'seqsvr_arbiter_held{set="s", job="seqsvr-store", instance="store-1"}'
        values: '0x4 1x20'
      - series: 'seqsvr_arbiter_held{set="s", job="seqsvr-store", instance="store-2"}'
        values: '0x30'
    alert_rule_test:
      - { alertname: SeqsvrArbiterHeld, eval_time: 4m, exp_alerts: [] }
      - alertname: SeqsvrArbiterHeld
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical, set: s }
            exp_annotations:
              summary: The arbiter of set 's' is blocked and reassigns no sections
              description: Too many AllocSvrs fell silent at once. See 'seqctl arbiter status'.
              runbook_url: docs/runbooks.md#seqsvrarbiterheld

  # From the 20th minute on, alloc-1 is 80 % busy in three sets. Only set s has a standby, with one pinned section.
  - interval: 1m
    input_series:
      - series: 'seqsvr_eventloop_active_seconds_total{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '0+30x20 648+48x30'
      - series: 'seqsvr_alloc_sections_owned{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '99x50'
      - series: 'seqsvr_alloc_serving{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '1x50'
      - series: 'seqsvr_alloc_sections_owned{set="s", job="seqsvr-alloc", instance="alloc-2"}'
        values: '1x50'
      - series: 'seqsvr_alloc_serving{set="s", job="seqsvr-alloc", instance="alloc-2"}'
        values: '1x50'
      - series: 'seqsvr_eventloop_active_seconds_total{set="balanced", job="seqsvr-alloc", instance="alloc-1"}'
        values: '0+30x20 648+48x30'
      - series: 'seqsvr_alloc_sections_owned{set="balanced", job="seqsvr-alloc", instance="alloc-1"}'
        values: '50x50'
      - series: 'seqsvr_alloc_serving{set="balanced", job="seqsvr-alloc", instance="alloc-1"}'
        values: '1x50'
      - series: 'seqsvr_alloc_sections_owned{set="balanced", job="seqsvr-alloc", instance="alloc-2"}'
        values: '50x50'
      - series: 'seqsvr_alloc_serving{set="balanced", job="seqsvr-alloc", instance="alloc-2"}'
        values: '1x50'
      - series: 'seqsvr_eventloop_active_seconds_total{set="single", job="seqsvr-alloc", instance="alloc-1"}'
        values: '0+30x20 648+48x30'
      - series: 'seqsvr_alloc_sections_owned{set="single", job="seqsvr-alloc", instance="alloc-1"}'
        values: '100x50'
      - series: 'seqsvr_alloc_serving{set="single", job="seqsvr-alloc", instance="alloc-1"}'
        values: '1x50'
    alert_rule_test:
      - { alertname: SeqsvrActiveNodeBusy, eval_time: 28m, exp_alerts: [] }
      - alertname: SeqsvrActiveNodeBusy
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1, job: seqsvr-alloc }
            exp_annotations:
              summary: The active AllocSvr alloc-1 uses 80% of its core
              description: Its standbys can share the load. Run 'seqctl policy set --placement balanced'.
              runbook_url: docs/runbooks.md#seqsvractivenodebusy

  # From the 10th minute on it is busy for 57 of 60 seconds.
  - interval: 1m
    input_series:
      - series: 'seqsvr_eventloop_active_seconds_total{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '0+30x10 300+57x30'
    alert_rule_test:
      - { alertname: SeqsvrEventLoopFull, eval_time: 12m, exp_alerts: [] }
      - alertname: SeqsvrEventLoopFull
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1, job: seqsvr-alloc }
            exp_annotations:
              summary: The one core of alloc-1 is 95% in use
              description: Any further load makes calls wait.
              runbook_url: docs/runbooks.md#seqsvreventloopfull

  # From the 10th minute on one request of ten fails.
  - interval: 1m
    input_series:
      - series: 'seqsvr_http_requests_total{set="s", job="seqsvr-alloc", instance="alloc-1", result="2xx"}'
        values: '0+100x10 1000+90x30'
      - series: 'seqsvr_http_requests_total{set="s", job="seqsvr-alloc", instance="alloc-1", result="5xx"}'
        values: '0x10 0+10x30'
    alert_rule_test:
      - { alertname: SeqsvrHttpFails, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrHttpFails
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1 }
            exp_annotations:
              summary: More than 5 % of the HTTP requests of alloc-1 fail
              description: The node forwards each request to the counter's owner, which does not answer in time.
              runbook_url: docs/runbooks.md#seqsvrhttpfails

  # From the 10th minute on, one channel waits at gateway-1, and alloc-1 is full. gateway-2 refuses one burst.
  - interval: 1m
    input_series:
      - series: 'seqsvr_share_refusals_total{set="s", instance="gateway-1", reason="watches"}'
        values: '0x10 60+60x30'
      - series: 'seqsvr_share_refusals_total{set="s", instance="gateway-2", reason="watches"}'
        values: '0x10 30000x30'
      - series: 'seqsvr_share_refusals_total{set="s", instance="gateway-2", reason="calls"}'
        values: '0+60x40'
      - series: 'seqsvr_alloc_watches{set="s", instance="alloc-1"}'
        values: '190000x10 200000x30'
    alert_rule_test:
      - { alertname: SeqsvrFollowersWait, eval_time: 14m, exp_alerts: [] }
      - alertname: SeqsvrFollowersWait
        eval_time: 17m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: gateway-1 }
            exp_annotations:
              summary: gateway-1 has no room for further followers
              description: The node refuses further watches and subscriptions, so their devices receive nothing.
              runbook_url: docs/runbooks.md#seqsvrfollowerswait
          - exp_labels: { severity: warning, set: s, instance: alloc-1 }
            exp_annotations:
              summary: alloc-1 has no room for further followers
              description: The node refuses further watches and subscriptions, so their devices receive nothing.
              runbook_url: docs/runbooks.md#seqsvrfollowerswait

  # The last one was taken after a minute, from a store that restarts after an hour; the other one never sent any.
  - interval: 1m
    input_series:
      - series: 'seqsvr_store_backup_timestamp_seconds{set="s", instance="store-1"}'
        values: '60x60 0x140'
      - series: 'seqsvr_store_backup_timestamp_seconds{set="s", instance="store-2"}'
        values: '0x200'
    alert_rule_test:
      - { alertname: SeqsvrBackupMissing, eval_time: 200m, exp_alerts: [] }
      - { alertname: SeqsvrBackupTooOld, eval_time: 120m, exp_alerts: [] }
      - alertname: SeqsvrBackupTooOld
        eval_time: 131m
        exp_alerts:
          - exp_labels: { severity: warning, set: s }
            exp_annotations:
              summary: The newest backup of set 's' is 2h 10m 0s old
              description: The default schedule saves one every hour. If yours differs, change this alert's limit.
              runbook_url: docs/runbooks.md#seqsvrbackuptooold

  # Nobody ever takes one.
  - interval: 1m
    input_series:
      - series: 'seqsvr_store_backup_timestamp_seconds{set="s", instance="store-1"}'
        values: '0x200'
    alert_rule_test:
      - { alertname: SeqsvrBackupTooOld, eval_time: 200m, exp_alerts: [] }
      - { alertname: SeqsvrBackupMissing, eval_time: 110m, exp_alerts: [] }
      - alertname: SeqsvrBackupMissing
        eval_time: 125m
        exp_alerts:
          - exp_labels: { severity: warning, set: s }
            exp_annotations:
              summary: No store of set 's' has sent a backup for a day, or since it started
              description: Without a backup, the set cannot be restored if its disks are lost.
              runbook_url: docs/runbooks.md#seqsvrbackuptooold

  # Answers of store-2 take 1 ms, and from the 20th minute on 200 ms; those of store-3 never do.
  - interval: 1m
    input_series:
      - series: 'seqsvr_raft_peer_rtt_seconds_bucket{set="s", instance="store-1", peer="store-2", le="0.0016"}'
        values: '0+600x20 12000x40'
      - series: 'seqsvr_raft_peer_rtt_seconds_bucket{set="s", instance="store-1", peer="store-2", le="0.1024"}'
        values: '0+600x20 12000x40'
      - series: 'seqsvr_raft_peer_rtt_seconds_bucket{set="s", instance="store-1", peer="store-2", le="0.2048"}'
        values: '0+600x60'
      - series: 'seqsvr_raft_peer_rtt_seconds_bucket{set="s", instance="store-1", peer="store-2", le="+Inf"}'
        values: '0+600x60'
      - series: 'seqsvr_raft_peer_rtt_seconds_bucket{set="s", instance="store-1", peer="store-3", le="0.0016"}'
        values: '0+600x60'
      - series: 'seqsvr_raft_peer_rtt_seconds_bucket{set="s", instance="store-1", peer="store-3", le="+Inf"}'
        values: '0+600x60'
    alert_rule_test:
      - { alertname: SeqsvrPeerFar, eval_time: 20m, exp_alerts: [] }
      - alertname: SeqsvrPeerFar
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: store-1, peer: store-2 }
            exp_annotations:
              summary: Heartbeats of store-1 to store-2 are answered after 203.8ms (p99)
              description: >-
                Raising a ceiling and renewing a lease both wait for a majority of the stores. If the delay reaches the
                election timeout, the member may start an election.
              runbook_url: docs/runbooks.md#seqsvrpeerfar

  # A change of leader at the 5th minute costs three proposals; from the 30th on two of a hundred fail.
  - interval: 1m
    input_series:
      - series: 'seqsvr_raft_proposals_committed_total{set="s", instance="store-1"}'
        values: '0+98x80'
      - series: 'seqsvr_raft_proposals_failed_total{set="s", instance="store-1"}'
        values: '0x5 3x25 3+2x50'
    alert_rule_test:
      - { alertname: SeqsvrProposalsFail, eval_time: 16m, exp_alerts: [] }
      - alertname: SeqsvrProposalsFail
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: warning, set: s }
            exp_annotations:
              summary: More than 1 % of the proposals of set 's' fail
              description: Writes to the Raft log are retried, which delays raising ceilings and assigning sections.
              runbook_url: docs/runbooks.md#seqsvrproposalsfail

  # From the 20th minute on one frame of a hundred takes between 3.2 and 6.4 ms.
  - interval: 1m
    input_series:
      - series: 'seqsvr_alloc_frame_duration_seconds_bucket{set="s", instance="alloc-1", le="0.0032"}'
        values: '0+10000x20 200000+9900x40'
      - series: 'seqsvr_alloc_frame_duration_seconds_bucket{set="s", instance="alloc-1", le="0.0064"}'
        values: '0+10000x60'
      - series: 'seqsvr_alloc_frame_duration_seconds_bucket{set="s", instance="alloc-1", le="+Inf"}'
        values: '0+10000x60'
    alert_rule_test:
      - { alertname: SeqsvrFramesSlow, eval_time: 20m, exp_alerts: [] }
      - alertname: SeqsvrFramesSlow
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1 }
            exp_annotations:
              summary: One frame of a thousand waits for 6.08ms or longer in alloc-1
              description: >-
                A frame is a batch of calls, and should take under 3 ms. Calls wait for a higher ceiling, for a section
                that is moving, or for the processor.
              runbook_url: docs/runbooks.md#seqsvrframesslow

  # Each try fails from the 10th minute on.
  - interval: 1m
    input_series:
      - series: 'seqsvr_backup_failures_total{set="s", instance="backup-1"}'
        values: '0x10 0+1x60'
    alert_rule_test:
      - { alertname: SeqsvrBackupFails, eval_time: 12m, exp_alerts: [] }
      - alertname: SeqsvrBackupFails
        eval_time: 70m
        exp_alerts:
          - exp_labels: { severity: info, set: s, instance: backup-1 }
            exp_annotations:
              summary: Backups on backup-1 failed 59 times in an hour
              description: The last good snapshot is kept. A failed attempt is repeated within a minute.
              runbook_url: docs/runbooks.md#seqsvrbackuptooold

  # The node starts empty in minute 10, and the next backup saves that.
  - interval: 1m
    input_series:
      - series: 'seqsvr_backup_other_history_snapshots{set="s", instance="backup-1"}'
        values: '0x10 48x10'
    alert_rule_test:
      - { alertname: SeqsvrBackupOfOtherHistory, eval_time: 9m, exp_alerts: [] }
      - alertname: SeqsvrBackupOfOtherHistory
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: critical, set: s, instance: backup-1 }
            exp_annotations:
              summary: The newest backup on backup-1 does not continue 48 older ones
              description: A node may have lost its volume and started empty. It would then repeat numbers.
              runbook_url: docs/runbooks.md#seqsvrbackupofotherhistory

  # Somebody takes one plain number in minute 3. From minute 15 a job takes them all the time.
  - interval: 1m
    input_series:
      - series: 'seqsvr_alloc_plain_held_counters{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '0 0 0 1 0x10 3x20'
    alert_rule_test:
      - { alertname: SeqsvrPlainNumbersDelayReaders, eval_time: 14m, exp_alerts: [] }
      - alertname: SeqsvrPlainNumbersDelayReaders
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: info, set: s, instance: alloc-1, job: seqsvr-alloc }
            exp_annotations:
              summary: Readers of alloc-1 keep waiting for plain numbers
              description: A caller uses next or INCR on counters that have readers, so those readers get records late.
              runbook_url: docs/runbooks.md#seqsvrstabletrails

  # Redirects are no failures; from the 10th minute on two calls of a hundred end with Internal.
  - interval: 1m
    input_series:
      - series: >-
          grpc_server_handled_total{set="s", job="seqsvr-alloc", instance="alloc-1", grpc_method="Next", grpc_code="OK"}
        values: '0+100x50'
      - series: >-
          grpc_server_handled_total{set="s", job="seqsvr-alloc", instance="alloc-1", grpc_method="Next",
          grpc_code="FailedPrecondition"}
        values: '0+50x50'
      - series: >-
          grpc_server_handled_total{set="s", job="seqsvr-alloc", instance="alloc-1", grpc_method="Next",
          grpc_code="Internal"}
        values: '0x10 0+3x40'
    alert_rule_test:
      - { alertname: SeqsvrCallsFail, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrCallsFail
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1 }
            exp_annotations:
              summary: More than 1 % of the calls that alloc-1 handles fail
              description: >-
                The calls end with the gRPC status Unknown, Internal, DataLoss or DeadlineExceeded. Redirects to another
                owner or leader do not count.
              runbook_url: docs/runbooks.md#seqsvrcallsfail

  # From the 10th minute on one call of ten takes too long.
  - interval: 1m
    input_series:
      - series: >-
          grpc_server_handled_total{set="s", job="seqsvr-alloc", instance="alloc-1", grpc_method="Next", grpc_code="OK"}
        values: '0+100x10 1000+90x30'
      - series: >-
          grpc_server_handled_total{set="s", job="seqsvr-alloc", instance="alloc-1", grpc_method="Next",
          grpc_code="DeadlineExceeded"}
        values: '0x10 0+10x30'
    alert_rule_test:
      - { alertname: SeqsvrCallsFailWidely, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrCallsFailWidely
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, set: s, instance: alloc-1 }
            exp_annotations:
              summary: More than 5 % of the calls that alloc-1 handles fail
              description: >-
                The calls end with the gRPC status Unknown, Internal, DataLoss or DeadlineExceeded. Redirects to another
                owner or leader do not count.
              runbook_url: docs/runbooks.md#seqsvrcallsfail

  # A certificate that nobody replaces: 14 days and ten minutes are left, then less.
  - interval: 1m
    input_series:
      - series: >-
          seqsvr_certificate_left_seconds{set="s", job="seqsvr-store", instance="store-1", certificate="peerListen"}
        values: '1210200-60x60'
      - series: >-
          seqsvr_certificate_left_seconds{set="s", job="seqsvr-store", instance="store-1",
          certificate="peerListen_roots"}
        values: '300000000-60x60'
    alert_rule_test:
      - { alertname: SeqsvrCertificateExpiry, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrCertificateExpiry
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, job: seqsvr-store, instance: store-1, certificate: peerListen }
            exp_annotations:
              summary: Certificate 'peerListen' of store-1 ends in 13d 23h 30m 0s
              description: Once it expires, new connections fail and open ones are closed.
              runbook_url: docs/runbooks.md#seqsvrcertificateexpiry

  # A pause from minute 5 is not blamed on silent AllocSvrs.
  - interval: 1m
    input_series:
      - series: 'seqsvr_arbiter_held{set="s", job="seqsvr-store", instance="store-1"}'
        values: '0x4 1x20'
      - series: 'seqsvr_arbiter_paused{set="s", job="seqsvr-store", instance="store-1"}'
        values: '0x4 1x20'
      - series: 'seqsvr_arbiter_active{set="s", job="seqsvr-store", instance="store-1"}'
        values: '1x25'
    alert_rule_test:
      - { alertname: SeqsvrArbiterPaused, eval_time: 8m, exp_alerts: [] }
      - { alertname: SeqsvrArbiterHeld, eval_time: 11m, exp_alerts: [] }
      - alertname: SeqsvrArbiterPaused
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, set: s }
            exp_annotations:
              summary: An operator has paused the arbiter of set 's'
              description: The sections of a failed AllocSvr get no new owner until 'seqctl arbiter resume'.
              runbook_url: docs/runbooks.md#seqsvrarbiterpaused

  # A recovery in minute 5. The other set has always had one store.
  - interval: 1m
    input_series:
      - series: 'seqsvr_raft_members{set="s", job="seqsvr-store", instance="store-1"}'
        values: '3x4 1x20'
      - series: 'seqsvr_raft_members{set="t", job="seqsvr-store", instance="only"}'
        values: '1x25'
    alert_rule_test:
      - { alertname: SeqsvrLoneStore, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrLoneStore
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, set: s }
            exp_annotations:
              summary: Set 's' has only one store left
              description: If its disk fails, the set is lost. 'seqctl member config' prepares further stores.
              runbook_url: docs/runbooks.md#seqsvrlonestore

  # The certificate of Prometheus has 13 days left from minute 15.
  - interval: 1m
    input_series:
      - series: >-
          seqsvr_certificate_left_seconds{set="s", job="seqsvr-store", instance="store-1",
          certificate="caller:monitor/prometheus"}
        values: '1296000x14 1123200x20'
      - series: >-
          seqsvr_certificate_left_seconds{set="s", job="seqsvr-alloc", instance="alloc-1",
          certificate="caller:monitor/prometheus"}
        values: '1296000x14 1123200x20'
    alert_rule_test:
      - { alertname: SeqsvrCallerCertificateExpiry, eval_time: 14m, exp_alerts: [] }
      - { alertname: SeqsvrCertificateExpiry, eval_time: 30m, exp_alerts: [] }
      - alertname: SeqsvrCallerCertificateExpiry
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, certificate: 'caller:monitor/prometheus' }
            exp_annotations:
              summary: Certificate 'caller:monitor/prometheus' expires in 13d 0h 0m 0s
              description: That caller is then locked out. If it is Prometheus, every node will appear to be down.
              runbook_url: docs/runbooks.md#seqsvrcertificateexpiry

  # One writer dies in minute 3. From minute 15 reservations stay open all the time.
  - interval: 1m
    input_series:
      - series: 'seqsvr_alloc_stable_lag_seconds{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '0 0 0 10 0x10 9x20'
      - series: 'seqsvr_alloc_write_timeout_seconds{set="s", job="seqsvr-alloc", instance="alloc-1"}'
        values: '10x35'
    alert_rule_test:
      - { alertname: SeqsvrStableTrails, eval_time: 8m, exp_alerts: [] }
      - alertname: SeqsvrStableTrails
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, set: s, instance: alloc-1, job: seqsvr-alloc }
            exp_annotations:
              summary: Readers of alloc-1 trail by up to 9s
              description: >-
                Writers keep reserving numbers that they settle late or never, so readers get new records late.
              runbook_url: docs/runbooks.md#seqsvrstabletrails

  # From minute 15 one write in eleven is late.
  - interval: 1m
    input_series:
      - series: 'seqsvr_alloc_settles_total{set="s", job="seqsvr-alloc", instance="alloc-1", outcome="in_time"}'
        values: '0+1000x35'
      - series: 'seqsvr_alloc_settles_total{set="s", job="seqsvr-alloc", instance="alloc-1", outcome="late"}'
        values: '0+1x14 100+100x20'
    alert_rule_test:
      - { alertname: SeqsvrLateWriters, eval_time: 14m, exp_alerts: [] }
      - alertname: SeqsvrLateWriters
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, set: s }
            exp_annotations:
              summary: More than 1 % of the writes in set 's' exceed the write timeout
              description: A late record must be stored again under a new number, or readers may miss it.
              runbook_url: docs/runbooks.md#seqsvrstabletrails

  # Of four sets, a loses its stores, b its AllocSvrs, and c everything. Set d only replaces a pod.
  - interval: 1m
    input_series:
      - series: 'up{set="a", job="seqsvr-store", instance="store-1"}'
        values: '1x9 stale'
      - series: 'up{set="a", job="seqsvr-alloc", instance="alloc-1"}'
        values: '1x40'
      - series: 'up{set="b", job="seqsvr-store", instance="store-1"}'
        values: '1x40'
      - series: 'up{set="b", job="seqsvr-alloc", instance="alloc-1"}'
        values: '1x9 stale'
      - series: 'up{set="c", job="seqsvr-store", instance="store-1"}'
        values: '1x9 stale'
      - series: 'up{set="c", job="seqsvr-alloc", instance="alloc-1"}'
        values: '1x9 stale'
      - series: 'up{set="d", job="seqsvr-store", instance="store-1"}'
        values: '1x40'
      - series: 'up{set="d", job="seqsvr-alloc", instance="alloc-1"}'
        values: '1x9 stale'
      - series: 'up{set="d", job="seqsvr-alloc", instance="alloc-2"}'
        values: '_x10 1x30'
    alert_rule_test:
      - { alertname: SeqsvrNodesVanished, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrNodesVanished
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: critical, set: a, job: seqsvr-store }
            exp_annotations:
              summary: All targets seqsvr-store of set 'a' have vanished
              description: >-
                Their pods or processes are gone, or service discovery is broken. Other alerts cannot fire for them.
              runbook_url: docs/runbooks.md#seqsvrnodesvanished
          - exp_labels: { severity: critical, set: b, job: seqsvr-alloc }
            exp_annotations:
              summary: All targets seqsvr-alloc of set 'b' have vanished
              description: >-
                Their pods or processes are gone, or service discovery is broken. Other alerts cannot fire for them.
              runbook_url: docs/runbooks.md#seqsvrnodesvanished
          - exp_labels: { severity: critical, set: c, job: seqsvr-store }
            exp_annotations:
              summary: All targets seqsvr-store of set 'c' have vanished
              description: >-
                Their pods or processes are gone, or service discovery is broken. Other alerts cannot fire for them.
              runbook_url: docs/runbooks.md#seqsvrnodesvanished
          - exp_labels: { severity: critical, set: c, job: seqsvr-alloc }
            exp_annotations:
              summary: All targets seqsvr-alloc of set 'c' have vanished
              description: >-
                Their pods or processes are gone, or service discovery is broken. Other alerts cannot fire for them.
              runbook_url: docs/runbooks.md#seqsvrnodesvanished

  # Prometheus has never seen a node.
  - interval: 1m
    input_series:
      - series: 'up{job="prometheus"}'
        values: '1x40'
    alert_rule_test:
      - alertname: SeqsvrNodesVanished
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: All targets of seqsvr of set '' have vanished
              description: >-
                Their pods or processes are gone, or service discovery is broken. Other alerts cannot fire for them.
              runbook_url: docs/runbooks.md#seqsvrnodesvanished

  # The targets of two stores of three vanish, one after the other.
  - interval: 1m
    input_series:
      - series: 'up{set="s", job="seqsvr-store", instance="store-1"}'
        values: '1x40'
      - series: 'seqsvr_raft_members{set="s", job="seqsvr-store", instance="store-1"}'
        values: '3x40'
      - series: 'up{set="s", job="seqsvr-store", instance="store-2"}'
        values: '1x1 stale'
      - series: 'up{set="s", job="seqsvr-store", instance="store-3"}'
        values: '1x9 stale'
    alert_rule_test:
      - { alertname: SeqsvrInsufficientStores, eval_time: 9m, exp_alerts: [] }
      - alertname: SeqsvrInsufficientStores
        eval_time: 14m
        exp_alerts:
          - exp_labels: { severity: critical, set: s }
            exp_annotations:
              summary: Only 1 stores of set 's' can be reached, fewer than a majority
              description: >-
                The stores need a majority to elect a leader. If 'seqctl cluster status' says healthy, check the
                certificate and network of Prometheus.
              runbook_url: docs/runbooks.md#seqsvrinsufficientstores

  # In set a, an AllocSvr stops cleanly. In b, one crashes and its target vanishes. In c, one is removed.
  - interval: 1m
    input_series:
      - series: 'seqsvr_arbiter_active{set="a", job="seqsvr-store", instance="store-1"}'
        values: '1x40'
      - series: 'seqsvr_arbiter_active{set="b", job="seqsvr-store", instance="store-1"}'
        values: '1x40'
      - series: 'seqsvr_arbiter_active{set="c", job="seqsvr-store", instance="store-1"}'
        values: '1x40'
      - series: 'seqsvr_arbiter_allocs{set="a", job="seqsvr-store", instance="store-1", state="draining"}'
        values: '0x9 1x30'
      - series: 'seqsvr_arbiter_allocs{set="b", job="seqsvr-store", instance="store-1", state="joined"}'
        values: '2x40'
      - series: 'up{set="b", job="seqsvr-alloc", instance="alloc-1"}'
        values: '1x40'
      - series: 'up{set="b", job="seqsvr-alloc", instance="alloc-2"}'
        values: '1x9 stale'
      - series: 'seqsvr_arbiter_allocs{set="c", job="seqsvr-store", instance="store-1", state="joined"}'
        values: '2x9 1x30'
      - series: 'up{set="c", job="seqsvr-alloc", instance="alloc-1"}'
        values: '1x40'
      - series: 'up{set="c", job="seqsvr-alloc", instance="alloc-2"}'
        values: '1x9 stale'
    alert_rule_test:
      - { alertname: SeqsvrAllocAbsent, eval_time: 24m, exp_alerts: [] }
      - alertname: SeqsvrAllocAbsent
        eval_time: 26m
        exp_alerts:
          - exp_labels: { severity: warning, set: a }
            exp_annotations:
              summary: An AllocSvr of set 'a' is absent or drained
              description: The set has less redundancy. 'seqctl cluster status' names the AllocSvr.
              runbook_url: docs/runbooks.md#seqsvrallocabsent
          - exp_labels: { severity: warning, set: b }
            exp_annotations:
              summary: An AllocSvr of set 'b' is absent or drained
              description: The set has less redundancy. 'seqctl cluster status' names the AllocSvr.
              runbook_url: docs/runbooks.md#seqsvrallocabsent

  # The only gateway of set a vanishes, that of b is down, and that of c is cut off.
  # Set d keeps one of two, and e has none.
  - interval: 1m
    input_series:
      - series: 'up{set="a", job="seqsvr-gateway", instance="gateway-1"}'
        values: '1x9 stale'
      - series: 'seqsvr_gateway_cluster_reachable{set="a", job="seqsvr-gateway", instance="gateway-1"}'
        values: '1x9 stale'
      - series: 'up{set="b", job="seqsvr-gateway", instance="gateway-1"}'
        values: '1x9 0x30'
      - series: 'seqsvr_gateway_cluster_reachable{set="b", job="seqsvr-gateway", instance="gateway-1"}'
        values: '1x9 stale'
      - series: 'up{set="c", job="seqsvr-gateway", instance="gateway-1"}'
        values: '1x40'
      - series: 'seqsvr_gateway_cluster_reachable{set="c", job="seqsvr-gateway", instance="gateway-1"}'
        values: '1x9 0x30'
      - series: 'up{set="d", job="seqsvr-gateway", instance="gateway-1"}'
        values: '1x9 stale'
      - series: 'up{set="d", job="seqsvr-gateway", instance="gateway-2"}'
        values: '1x40'
      - series: 'seqsvr_gateway_cluster_reachable{set="d", job="seqsvr-gateway", instance="gateway-2"}'
        values: '1x40'
      - series: 'up{set="e", job="seqsvr-store", instance="store-1"}'
        values: '1x40'
    alert_rule_test:
      - { alertname: SeqsvrNoGateway, eval_time: 10m, exp_alerts: [] }
      - alertname: SeqsvrNoGateway
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: critical, set: a }
            exp_annotations:
              summary: No gateway of set 'a' serves
              description: The gateways are down, are gone, or cannot reach the cluster. Every call through them fails.
              runbook_url: docs/runbooks.md#seqsvrnogateway
          - exp_labels: { severity: critical, set: b }
            exp_annotations:
              summary: No gateway of set 'b' serves
              description: The gateways are down, are gone, or cannot reach the cluster. Every call through them fails.
              runbook_url: docs/runbooks.md#seqsvrnogateway
          - exp_labels: { severity: critical, set: c }
            exp_annotations:
              summary: No gateway of set 'c' serves
              description: The gateways are down, are gone, or cannot reach the cluster. Every call through them fails.
              runbook_url: docs/runbooks.md#seqsvrnogateway
      - { alertname: SeqsvrGatewayDown, eval_time: 14m, exp_alerts: [] }
      - alertname: SeqsvrGatewayDown
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, set: b, job: seqsvr-gateway, instance: gateway-1 }
            exp_annotations:
              summary: Gateway gateway-1 cannot be scraped, or cannot reach the cluster
              description: Its callers need another gateway.
              runbook_url: docs/runbooks.md#seqsvrnogateway
          - exp_labels: { severity: warning, set: c, job: seqsvr-gateway, instance: gateway-1 }
            exp_annotations:
              summary: Gateway gateway-1 cannot be scraped, or cannot reach the cluster
              description: Its callers need another gateway.
              runbook_url: docs/runbooks.md#seqsvrnogateway
