# Alerts on seqsvr's own metrics (docs/operations/monitoring.md). Load recording.yml too. severity is critical
# (numbers do not flow, or may be wrong: wake somebody), warning (look at it today) or info. runbook_url is a place in
# this package: put the address in front of it at which your people read it. Give the targets of each cluster their own
# label `set`.
groups:
  - name: seqsvr-quorum
    rules:
      - alert: SeqsvrNotScraped
        expr: absent(up{job="seqsvr-store"}) or absent(up{job="seqsvr-alloc"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Prometheus has no target {{ $labels.job }}
          description: The other alerts cannot fire for nodes that Prometheus does not scrape.
          runbook_url: docs/runbooks.md#seqsvrnotscraped

      # Service discovery drops the target of a deleted pod, so `up` disappears instead of turning 0. Only history knows
      # a set that has vanished. If there is not even history, the alert has no labels.
      - alert: SeqsvrNodesVanished
        expr: |
          (group by (set, job) (max_over_time(up{job=~"seqsvr-(store|alloc)"}[1d]))
            unless on (set, job) up{job=~"seqsvr-(store|alloc)"})
            or absent_over_time(up{job=~"seqsvr-(store|alloc)"}[1d])
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: All targets {{ or $labels.job "of seqsvr" }} of set '{{ $labels.set }}' have vanished
          description: >-
            Their pods or processes are gone, or service discovery is broken. Other alerts cannot fire for them.
          runbook_url: docs/runbooks.md#seqsvrnodesvanished

      - alert: SeqsvrNoLeader
        expr: max by (set) (seqsvr_raft_has_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No store of set '{{ $labels.set }}' knows a leader
          description: The AllocSvrs cannot renew their leases, and stop serving when those expire.
          runbook_url: docs/runbooks.md#seqsvrnoleader

      # The stores' own member count includes those whose targets have vanished.
      - alert: SeqsvrInsufficientStores
        expr: |
          sum by (set) (up{job="seqsvr-store"}) < (count by (set) (up{job="seqsvr-store"}) + 1) / 2
            or sum by (set) (up{job="seqsvr-store"}) < (max by (set) (seqsvr_raft_members) + 1) / 2
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: Only {{ $value }} stores of set '{{ $labels.set }}' can be reached, fewer than a majority
          description: >-
            The stores need a majority to elect a leader. If 'seqctl cluster status' says healthy, check the certificate
            and network of Prometheus.
          runbook_url: docs/runbooks.md#seqsvrinsufficientstores

      - alert: SeqsvrStoreDown
        expr: up{job="seqsvr-store"} == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: StoreSvr {{ $labels.instance }} cannot be scraped
          description: A set of three stores keeps serving with two, but stops if another one fails.
          runbook_url: docs/runbooks.md#seqsvrstoredown

      - alert: SeqsvrLoneStore
        expr: max by (set) (seqsvr_raft_members) == 1 and max by (set) (max_over_time(seqsvr_raft_members[7d])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Set '{{ $labels.set }}' has only one store left
          description: If its disk fails, the set is lost. 'seqctl member config' prepares further stores.
          runbook_url: docs/runbooks.md#seqsvrlonestore

      - alert: SeqsvrStoreApart
        expr: seqsvr_raft_has_leader == 0 and on (set) max by (set) (seqsvr_raft_has_leader) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: StoreSvr {{ $labels.instance }} knows no leader, and others do
          description: It does not count for the majority.
          runbook_url: docs/runbooks.md#seqsvrstoreapart

      - alert: SeqsvrLeaderChurn
        expr: max by (set) (increase(seqsvr_raft_leader_changes_total[15m])) >= 4
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The leader of set '{{ $labels.set }}' changed {{ $value | humanize }} times in 15 minutes
          description: During each election, the AllocSvrs cannot raise ceilings, so calls may wait.
          runbook_url: docs/runbooks.md#seqsvrleaderchurn

      - alert: SeqsvrStoreTrails
        expr: max by (set) (seqsvr_raft_commit_index) - on (set) group_right () seqsvr_raft_applied_index > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: StoreSvr {{ $labels.instance }} is {{ $value | humanize }} entries behind
          description: >-
            The log keeps fewer entries (keepLogEntries), so this store needs a snapshot. Until it has caught up, it
            cannot stand in for a store that fails.
          runbook_url: docs/runbooks.md#seqsvrstoretrails

      - alert: SeqsvrPeersRefused
        expr: sum by (set, instance, reason) (increase(seqsvr_peer_refused_total[10m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: StoreSvr {{ $labels.instance }} refuses a peer ({{ $labels.reason }})
          description: The peer belongs to another cluster, has another data directory than before, or is not a store.
          runbook_url: docs/runbooks.md#seqsvrpeersrefused

      - alert: SeqsvrFsyncSlow
        expr: instance:seqsvr_store_fsync_duration_seconds:p99_rate5m > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Synced writes of {{ $labels.instance }} take {{ $value | humanizeDuration }} (p99)
          description: >-
            Raising a ceiling needs such a write on a majority of the stores. If its writes take longer than the
            election timeout, a leader transfers its leadership.
          runbook_url: docs/runbooks.md#seqsvrfsyncslow

      - alert: SeqsvrFsyncStalled
        expr: instance:seqsvr_store_fsync_duration_seconds:p99_rate5m > 0.5
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: >-
            Synced writes of {{ $labels.instance }} take {{ $value | humanizeDuration }} (p99), as long as an election
          description: Elections and raising ceilings are slow. If an fsync takes over 1 s, calls may fail.
          runbook_url: docs/runbooks.md#seqsvrfsyncslow

      - alert: SeqsvrMemberSilent
        expr: seqsvr_raft_members - seqsvr_raft_members_active > 0 and on (set, instance) seqsvr_raft_is_leader == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The leader of set '{{ $labels.set }}' does not hear {{ $value }} of the stores
          description: Those stores do not count for the majority, even if Prometheus can scrape them.
          runbook_url: docs/runbooks.md#seqsvrmembersilent

      # The window bridges a change of leader. A member that is down also raises SeqsvrMemberSilent.
      - alert: SeqsvrStoreUnhealthy
        expr: min by (set, peer) (avg_over_time(seqsvr_raft_peer_healthy[1m])) < 0.5
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: StoreSvr {{ $labels.peer }} of set '{{ $labels.set }}' does not replicate
          description: It does not count for the majority. 'seqctl cluster status' names the cause.
          runbook_url: docs/runbooks.md#seqsvrstoreunhealthy

      - alert: SeqsvrDiskHangs
        expr: seqsvr_store_disk_wait_seconds > 5
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: StoreSvr {{ $labels.instance }} cannot write to its disk
          description: It answers, but does not count for the majority. Stop no other store.
          runbook_url: docs/runbooks.md#seqsvrstoreunhealthy

      - alert: SeqsvrPeerFar
        expr: instance_peer:seqsvr_raft_peer_rtt_seconds:p99_rate5m > 0.15
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            Heartbeats of {{ $labels.instance }} to {{ $labels.peer }} are answered after
            {{ $value | humanizeDuration }} (p99)
          description: >-
            Raising a ceiling and renewing a lease both wait for a majority of the stores. If the delay reaches the
            election timeout, the member may start an election.
          runbook_url: docs/runbooks.md#seqsvrpeerfar

      - alert: SeqsvrProposalsFail
        expr: |
          sum by (set) (rate(seqsvr_raft_proposals_failed_total[5m]))
            > 0.01 * (sum by (set) (rate(seqsvr_raft_proposals_committed_total[5m]))
              + sum by (set) (rate(seqsvr_raft_proposals_failed_total[5m])))
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: More than 1 % of the proposals of set '{{ $labels.set }}' fail
          description: Writes to the Raft log are retried, which delays raising ceilings and assigning sections.
          runbook_url: docs/runbooks.md#seqsvrproposalsfail

      - alert: SeqsvrStoreQuarantined
        expr: seqsvr_store_quarantined == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: StoreSvr {{ $labels.instance }} is quarantined because its data is corrupt
          description: A set of three cannot lose another store. 'seqctl member replace NAME' lets it rejoin.
          runbook_url: docs/runbooks.md#seqsvrstorequarantined

      - alert: SeqsvrStateDiffers
        expr: increase(seqsvr_store_state_differs_total[1h]) > 0
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: Replicas of {{ $labels.instance }} held different states after the same entry
          description: >-
            The cause is faulty memory, a faulty disk or a bug. Keep all data; 'seqctl endpoint hash' finds the store
            that differs.
          runbook_url: docs/runbooks.md#seqsvrstatediffers

      - alert: SeqsvrDataDeleted
        expr: increase(seqsvr_store_data_deleted_total[5m]) > 0
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: Files in the data directory of {{ $labels.instance }} were deleted
          description: Its data exists only while it runs. Run 'seqctl snapshot save FILE' before any store restarts.
          runbook_url: docs/runbooks.md#seqsvrdatadeleted

      - alert: SeqsvrDiskStalls
        expr: increase(seqsvr_store_disk_stalls_total[15m]) > 0
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: A write of {{ $labels.instance }} took longer than an election
          description: If this store was the leader and others are faster, it has transferred its leadership.
          runbook_url: docs/runbooks.md#seqsvrfsyncslow

      - alert: SeqsvrDiskLow
        expr: seqsvr_store_disk_free_bytes < 0.2 * seqsvr_store_disk_size_bytes
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: StoreSvr {{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left, less than 20 %
          description: A store exits with ENOSPC when its disk is full.
          runbook_url: docs/runbooks.md#seqsvrdisklow

      - alert: SeqsvrDiskFull
        expr: seqsvr_store_disk_free_bytes < 0.05 * seqsvr_store_disk_size_bytes
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: StoreSvr {{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left, less than 5 %
          description: A store exits with ENOSPC when its disk is full.
          runbook_url: docs/runbooks.md#seqsvrdisklow

  - name: seqsvr-placement
    rules:
      - alert: SeqsvrNothingServes
        expr: |
          sum by (set) (seqsvr_alloc_serving) == 0
            or sum by (set) (up{job="seqsvr-alloc"}) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: No AllocSvr of set '{{ $labels.set }}' serves
          description: >-
            Every call fails or waits. If 'seqctl cluster status' says healthy, check the certificate and network of
            Prometheus.
          runbook_url: docs/runbooks.md#seqsvrnothingserves

      - alert: SeqsvrSectionsUnassigned
        expr: |
          max by (set) ((seqsvr_arbiter_sections_unassigned + seqsvr_arbiter_sections_expired)
            and on (set, instance) seqsvr_arbiter_active == 1) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: Nobody serves {{ $value }} sections of set '{{ $labels.set }}'
          description: Calls for their uids fail or wait. 'seqctl arbiter status' says why there is no takeover.
          runbook_url: docs/runbooks.md#seqsvrsectionsunassigned

      - alert: SeqsvrAllocDown
        expr: up{job="seqsvr-alloc"} == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: AllocSvr {{ $labels.instance }} cannot be scraped
          description: If it is down, the other AllocSvrs serve its sections and carry more load.
          runbook_url: docs/runbooks.md#seqsvrallocdown

      # The stores count an AllocSvr that stopped cleanly as draining, and one that crashed as joined.
      - alert: SeqsvrAllocAbsent
        expr: |
          max by (set) (seqsvr_arbiter_allocs{state="draining"} and on (set, instance) seqsvr_arbiter_active == 1) > 0
            or max by (set) (seqsvr_arbiter_allocs{state="joined"} and on (set, instance) seqsvr_arbiter_active == 1)
              > count by (set) (up{job="seqsvr-alloc"})
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: An AllocSvr of set '{{ $labels.set }}' is absent or drained
          description: The set has less redundancy. 'seqctl cluster status' names the AllocSvr.
          runbook_url: docs/runbooks.md#seqsvrallocabsent

      - alert: SeqsvrRouteChurn
        expr: max by (set) (changes(seqsvr_route_version[15m])) > 20
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The routing table of set '{{ $labels.set }}' changes all the time
          description: Sections move again and again; each move costs their callers a redirect.
          runbook_url: docs/runbooks.md#seqsvrroutechurn

      - alert: SeqsvrCountersJumped
        expr: sum by (set, instance) (increase(seqsvr_alloc_handoffs_total{result="fell_back"}[15m])) > 0
        for: 0m
        labels: { severity: info }
        annotations:
          summary: Sections came to {{ $labels.instance }} without their counters
          description: Each counter jumped to its section's highest number. Numbers are still unique and growing.
          runbook_url: docs/runbooks.md#seqsvrcountersjumped

      - alert: SeqsvrVersionsDiffer
        expr: count by (set) (count by (set, version) (seqsvr_build_info)) > 1
        for: 1h
        labels: { severity: info }
        annotations:
          summary: Set '{{ $labels.set }}' runs {{ $value }} versions of seqsvr
          description: An upgrade is unfinished. 'seqctl cluster version' lists the nodes.
          runbook_url: docs/runbooks.md#seqsvrversionsdiffer

      - alert: SeqsvrArbiterPaused
        expr: max by (set) (seqsvr_arbiter_paused and seqsvr_arbiter_active == 1) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: An operator has paused the arbiter of set '{{ $labels.set }}'
          description: The sections of a failed AllocSvr get no new owner until 'seqctl arbiter resume'.
          runbook_url: docs/runbooks.md#seqsvrarbiterpaused

      - alert: SeqsvrArbiterHeld
        expr: max by (set) (seqsvr_arbiter_held unless seqsvr_arbiter_paused == 1) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: The arbiter of set '{{ $labels.set }}' is blocked and reassigns no sections
          description: Too many AllocSvrs fell silent at once. See 'seqctl arbiter status'.
          runbook_url: docs/runbooks.md#seqsvrarbiterheld

  - name: seqsvr-gateways
    rules:
      # A set that had no gateway for a day needs none.
      - alert: SeqsvrNoGateway
        expr: >-
          group by (set) (max_over_time(up{job="seqsvr-gateway"}[1d])) unless on (set) seqsvr_gateway_cluster_reachable
          == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No gateway of set '{{ $labels.set }}' serves
          description: The gateways are down, are gone, or cannot reach the cluster. Every call through them fails.
          runbook_url: docs/runbooks.md#seqsvrnogateway

      - alert: SeqsvrGatewayDown
        expr: up{job="seqsvr-gateway"} == 0 or seqsvr_gateway_cluster_reachable == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Gateway {{ $labels.instance }} cannot be scraped, or cannot reach the cluster
          description: Its callers need another gateway.
          runbook_url: docs/runbooks.md#seqsvrnogateway

  - name: seqsvr-leases
    rules:
      - alert: SeqsvrSecondOwner
        expr: increase(seqsvr_alloc_floor_alarms_total[10m]) > 0
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: A caller of {{ $labels.instance }} had seen a higher number than this owner allocated
          description: The number came from elsewhere, or a section had two owners. 'seqctl alarm list' has the details.
          runbook_url: docs/runbooks.md#seqsvrsecondowner

      - alert: SeqsvrMonotonicityViolation
        expr: seqsvr_client_monotonicity_violations_total > 0
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: A client at {{ $labels.instance }} got a number that breaks the promised order
          description: >-
            The client got a number twice, or one that is not above an earlier one. Applications may have stored records
            in the wrong order.
          runbook_url: docs/runbooks.md#seqsvrmonotonicityviolation

      - alert: SeqsvrLeaseNearEnd
        expr: |
          max_over_time(seqsvr_alloc_lease_remaining_seconds[2m])
            < 0.5 * max_over_time(seqsvr_alloc_lease_remaining_seconds[1h])
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The lease of {{ $labels.instance }} was never above half of what it usually is for 2 minutes
          description: Renewals of the lease are late. The AllocSvr stops serving if the lease expires.
          runbook_url: docs/runbooks.md#seqsvrleasenearend

      - alert: SeqsvrLeaseLost
        expr: increase(seqsvr_alloc_lease_losses_total[15m]) > 0
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: AllocSvr {{ $labels.instance }} lost its lease
          description: The AllocSvr allocated no numbers until it had a new lease. Calls waited or failed.
          runbook_url: docs/runbooks.md#seqsvrleaselost

      - alert: SeqsvrRenewalsFail
        expr: instance:seqsvr_alloc_lease_renewals_failed:ratio_rate5m > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value | humanizePercentage }} of the renewals of {{ $labels.instance }} fail'
          description: It stops serving if no renewal succeeds for a whole lease.
          runbook_url: docs/runbooks.md#seqsvrrenewalsfail

      - alert: SeqsvrClockJumps
        expr: sum by (set, instance) (increase(seqsvr_clock_jump_total[1h])) > 3
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: A clock of {{ $labels.instance }} jumped {{ $value | humanize }} times in an hour
          description: >-
            After each step of its clock, an AllocSvr pauses until it has renewed its lease. Repair the clock, because
            leases depend on it.
          runbook_url: docs/runbooks.md#seqsvrclockjumps

      - alert: SeqsvrEventLoopLag
        expr: nodejs_eventloop_lag_p99_seconds{job=~"seqsvr-.+"} > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The event loop of {{ $labels.instance }} is {{ $value | humanizeDuration }} late (p99)
          description: >-
            Calls and lease renewals wait for the event loop. An AllocSvr stops serving if the delay outlasts its lease.
          runbook_url: docs/runbooks.md#seqsvreventlooplag

  - name: seqsvr-load
    rules:
      - alert: SeqsvrAdvanceBlocking
        expr: instance:seqsvr_alloc_advance_waits:ratio_rate5m > 0.001
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of the calls of {{ $labels.instance }} wait for a raise of max_seq
          description: >-
            Counters reach their ceiling (max_seq) before the stores have committed a higher one. This is an early sign
            of slow stores.
          runbook_url: docs/runbooks.md#seqsvradvanceblocking

      - alert: SeqsvrStableTrails
        expr: avg_over_time(seqsvr_alloc_stable_lag_seconds[5m]) > 0.5 * seqsvr_alloc_write_timeout_seconds
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Readers of {{ $labels.instance }} trail by up to {{ $value | humanizeDuration }}
          description: Writers keep reserving numbers that they settle late or never, so readers get new records late.
          runbook_url: docs/runbooks.md#seqsvrstabletrails

      # It counts only counters that have readers, so an application that only calls `next` never sees it.
      - alert: SeqsvrPlainNumbersDelayReaders
        expr: avg_over_time((seqsvr_alloc_plain_held_counters > bool 0)[10m:30s]) > 0.5
        for: 5m
        labels: { severity: info }
        annotations:
          summary: Readers of {{ $labels.instance }} keep waiting for plain numbers
          description: A caller uses next or INCR on counters that have readers, so those readers get records late.
          runbook_url: docs/runbooks.md#seqsvrstabletrails

      - alert: SeqsvrLateWriters
        expr: |
          sum by (set) (rate(seqsvr_alloc_settles_total{outcome="late"}[5m]))
            > 0.01 * sum by (set) (rate(seqsvr_alloc_settles_total[5m]))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: More than 1 % of the writes in set '{{ $labels.set }}' exceed the write timeout
          description: A late record must be stored again under a new number, or readers may miss it.
          runbook_url: docs/runbooks.md#seqsvrstabletrails

      - alert: SeqsvrAdvanceSlow
        expr: instance:seqsvr_alloc_advance_duration_seconds:p99_rate5m > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Raises of {{ $labels.instance }} take {{ $value | humanizeDuration }} (p99)
          description: Raising a ceiling takes one call to the leading store and one fsync on a majority of stores.
          runbook_url: docs/runbooks.md#seqsvradvanceslow

      - alert: SeqsvrFramesSlow
        expr: instance:seqsvr_alloc_frame_duration_seconds:p999_rate5m > 0.0032
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: One frame of a thousand waits for {{ $value | humanizeDuration }} or longer in {{ $labels.instance }}
          description: >-
            A frame is a batch of calls, and should take under 3 ms. Calls wait for a higher ceiling, for a section that
            is moving, or for the processor.
          runbook_url: docs/runbooks.md#seqsvrframesslow

      - alert: SeqsvrStrictFails
        expr: |
          sum by (set, instance) (rate(seqsvr_alloc_strict_calls_total{result="failed"}[5m]))
            > 0.01 * sum by (set, instance) (rate(seqsvr_alloc_strict_calls_total[5m]))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: More than 1 % of the STRICT calls of {{ $labels.instance }} fail
          description: The stores do not answer the AllocSvr's requests to confirm that it owns the counters.
          runbook_url: docs/runbooks.md#seqsvrstrictfails

      - alert: SeqsvrCallsFail
        expr: |
          sum by (set, instance) (rate(grpc_server_handled_total{
            job=~"seqsvr-.+", grpc_code=~"Unknown|Internal|DataLoss|DeadlineExceeded"
          }[5m]))
            > 0.01 * sum by (set, instance) (rate(grpc_server_handled_total{job=~"seqsvr-.+"}[5m]))
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: More than 1 % of the calls that {{ $labels.instance }} handles fail
          description: >-
            The calls end with the gRPC status Unknown, Internal, DataLoss or DeadlineExceeded. Redirects to another
            owner or leader do not count.
          runbook_url: docs/runbooks.md#seqsvrcallsfail

      - alert: SeqsvrCallsFailWidely
        expr: |
          sum by (set, instance) (rate(grpc_server_handled_total{
            job=~"seqsvr-.+", grpc_code=~"Unknown|Internal|DataLoss|DeadlineExceeded"
          }[5m]))
            > 0.05 * sum by (set, instance) (rate(grpc_server_handled_total{job=~"seqsvr-.+"}[5m]))
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: More than 5 % of the calls that {{ $labels.instance }} handles fail
          description: >-
            The calls end with the gRPC status Unknown, Internal, DataLoss or DeadlineExceeded. Redirects to another
            owner or leader do not count.
          runbook_url: docs/runbooks.md#seqsvrcallsfail

      - alert: SeqsvrCallsRefused
        expr: |
          sum by (set, instance) (rate(seqsvr_connections_refused_total{reason="too_many"}[5m]))
            + sum by (set, instance) (rate(seqsvr_calls_refused_total[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} refuses calls or connections'
          description: Callers exceed a limit, lack a permission, or start calls that they never finish.
          runbook_url: docs/runbooks.md#seqsvrcallsrefused

      - alert: SeqsvrOpenFiles
        expr: process_open_fds{job=~"seqsvr-.+"} > 0.8 * process_max_fds{job=~"seqsvr-.+"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} has {{ $value }} files open, more than 80 % of its limit'
          description: At the limit it accepts no connection, and a store cannot open its data.
          runbook_url: docs/runbooks.md#seqsvropenfiles

      - alert: SeqsvrCertificateExpiry
        expr: seqsvr_certificate_left_seconds{certificate!~"caller:.+"} < 14 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            Certificate '{{ $labels.certificate }}' of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}
          description: Once it expires, new connections fail and open ones are closed.
          runbook_url: docs/runbooks.md#seqsvrcertificateexpiry

      - alert: SeqsvrFileRefused
        expr: seqsvr_alarm_active{kind=~"CERTIFICATE|TOKENS"} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} cannot use a file ({{ $labels.kind }})'
          description: The node keeps its former certificate or tokens, but would fail to start after a restart.
          runbook_url: docs/runbooks.md#seqsvrfilerefused

      - alert: SeqsvrCallerCertificateExpiry
        expr: max by (set, certificate) (seqsvr_certificate_left_seconds{certificate=~"caller:.+"}) < 14 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Certificate '{{ $labels.certificate }}' expires in {{ $value | humanizeDuration }}
          description: That caller is then locked out. If it is Prometheus, every node will appear to be down.
          runbook_url: docs/runbooks.md#seqsvrcertificateexpiry

      - alert: SeqsvrActiveNodeBusy
        expr: |
          rate(seqsvr_eventloop_active_seconds_total[5m]) > 0.7
            and seqsvr_alloc_sections_owned > on (set) group_left 0.9 * sum by (set) (seqsvr_alloc_sections_owned)
            and on (set) sum by (set) (seqsvr_alloc_serving) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The active AllocSvr {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its core
          description: Its standbys can share the load. Run 'seqctl policy set --placement balanced'.
          runbook_url: docs/runbooks.md#seqsvractivenodebusy

      - alert: SeqsvrEventLoopFull
        expr: rate(seqsvr_eventloop_active_seconds_total[5m]) > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The one core of {{ $labels.instance }} is {{ $value | humanizePercentage }} in use
          description: Any further load makes calls wait.
          runbook_url: docs/runbooks.md#seqsvreventloopfull

      - alert: SeqsvrHttpFails
        expr: |
          sum by (set, instance) (rate(seqsvr_http_requests_total{result="5xx"}[5m]))
            > 0.05 * sum by (set, instance) (rate(seqsvr_http_requests_total[5m]))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: More than 5 % of the HTTP requests of {{ $labels.instance }} fail
          description: The node forwards each request to the counter's owner, which does not answer in time.
          runbook_url: docs/runbooks.md#seqsvrhttpfails

      # A client retries only a few of its waiting counters, so any lasting rate counts. An AllocSvr that has reached
      # its own limit of 200,000 refuses no share.
      - alert: SeqsvrFollowersWait
        expr: |
          sum by (set, instance) (rate(seqsvr_share_refusals_total{reason=~"watches|subscriptions"}[3m])) > 0
            or sum by (set, instance) (seqsvr_alloc_watches) > 0.99 * 200000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} has no room for further followers'
          description: The node refuses further watches and subscriptions, so their devices receive nothing.
          runbook_url: docs/runbooks.md#seqsvrfollowerswait

  - name: seqsvr-backups
    rules:
      # Each store knows what it sent itself, and forgets it when it restarts: hence all of them, over a day.
      - alert: SeqsvrBackupTooOld
        expr: time() - (max by (set) (max_over_time(seqsvr_store_backup_timestamp_seconds[1d])) > 0) > 7200
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The newest backup of set '{{ $labels.set }}' is {{ $value | humanizeDuration }} old
          description: The default schedule saves one every hour. If yours differs, change this alert's limit.
          runbook_url: docs/runbooks.md#seqsvrbackuptooold

      - alert: SeqsvrBackupMissing
        expr: max by (set) (max_over_time(seqsvr_store_backup_timestamp_seconds[1d])) == 0
        for: 2h
        labels: { severity: warning }
        annotations:
          summary: No store of set '{{ $labels.set }}' has sent a backup for a day, or since it started
          description: Without a backup, the set cannot be restored if its disks are lost.
          runbook_url: docs/runbooks.md#seqsvrbackuptooold

      # From the file that `seqctl snapshot schedule --metrics-file` writes for a node exporter.
      - alert: SeqsvrBackupFails
        expr: increase(seqsvr_backup_failures_total[1h]) > 3
        for: 0m
        labels: { severity: info }
        annotations:
          summary: Backups on {{ $labels.instance }} failed {{ $value | humanize }} times in an hour
          description: The last good snapshot is kept. A failed attempt is repeated within a minute.
          runbook_url: docs/runbooks.md#seqsvrbackuptooold

      - alert: SeqsvrBackupOfOtherHistory
        expr: seqsvr_backup_other_history_snapshots > 0
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: The newest backup on {{ $labels.instance }} does not continue {{ $value }} older ones
          description: A node may have lost its volume and started empty. It would then repeat numbers.
          runbook_url: docs/runbooks.md#seqsvrbackupofotherhistory
