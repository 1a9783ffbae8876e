# Alert rules for Prometheus, for programs that serve `Stats::to_openmetrics`. Load the file under
# `rule_files`, and give all nodes of one cluster one `job`, which no other cluster has.
# docs/operations.md explains the counters. `alerts.test.yml` has an example of each alert, which
# `promtool test rules` checks.
#
# The Kubernetes recipes set `job` as a label of the pods, which the community's Helm chart for
# Prometheus copies. Change its value for each cluster, and keep it out of the selectors. A
# ServiceMonitor needs `honorLabels: true`, or it replaces chinwag's label `service`.
groups:
  - name: chinwag
    rules:
      # A cluster pings the addresses of its dead members for up to a day, and a node of another
      # cluster may have one by then. So refused datagrams raise an alert only while the job has one
      # of these further signs of a wrong or missing secret.
      - record: job:chinwag:disagrees
        expr: >-
          count by (job) (count_values by (job) ("view", chinwag_view_hash)) > 1
          or sum by (job) (increase(chinwag_handshakes_refused_total[5m])) > 0
          or sum by (job) (chinwag_members_with_other_key) > 0

      - record: job:chinwag:nodes
        expr: count by (job) (chinwag_ready)

      # It also sees nodes that service discovery has removed. Silence it to retire a cluster.
      - alert: ChinwagClusterGone
        expr: max_over_time(job:chinwag:nodes[1h]) unless job:chinwag:nodes
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.job }} reports any more"
          description: "All are down or unreachable. This alert ends after an hour, even if none returns."

      - alert: ChinwagViewsDiffer
        expr: count by (job) (count_values by (job) ("view", chinwag_view_hash)) > 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The nodes of {{ $labels.job }} do not see the same members"
          description: "There are {{ $value }} views. Parts of the cluster may have lost each other."

      - alert: ChinwagFlapping
        expr: increase(chinwag_refutations_total[10m]) > 5
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is suspected again and again"
          description: "It is slow, or its links lose packets. Compare chinwag_pauses_total."

      - alert: ChinwagAwarenessHigh
        expr: min_over_time(chinwag_awareness[5m]) >= 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not get answers in time"
          description: "Its own network or processor is the likely cause: it waits longer before it accuses others."

      - alert: ChinwagStampsRefused
        expr: increase(chinwag_stamps_refused_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses timestamps"
          description: "Search this node's log for 'wall clock': the warning names the member that is ahead, and by how much. If no other node has this alert, this host's clock is behind. Check NTP."

      - alert: ChinwagUnencryptedRefused
        expr: increase(chinwag_seal_plain_total[10m]) > 0 and on (job) job:chinwag:disagrees
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses datagrams that are not encrypted"
          description: "A node without the secret sends to its port."

      - alert: ChinwagOverloaded
        expr: sum by (job, instance, service, method) (rate(chinwag_method_errors_total{code="Overloaded", role="outbound"}[5m])) > 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.service }}/{{ $labels.method }} is overloaded"
          description: "{{ $value }} calls a second of {{ $labels.instance }} end as Overloaded."

      - alert: ChinwagKeyRotationHangs
        expr: chinwag_members_with_other_key > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has used two keys for half an hour"
          description: "{{ $value }} members use another key than {{ $labels.instance }}. Finish the change of the secret: docs/security.md."

      - alert: ChinwagCutOff
        expr: chinwag_cut_off == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No member answers {{ $labels.instance }}"
          description: "The others have probably declared it dead. Check its network."

      - alert: ChinwagEvicted
        expr: chinwag_evicted == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} was evicted and still runs"
          description: "It is no member any more. Stop the process, or restart it to join again."

      - alert: ChinwagNotReady
        expr: chinwag_ready == 0 unless chinwag_cut_off == 1 unless chinwag_evicted == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has not been ready for ten minutes"
          description: "chinwag status gives the reason."

      - alert: ChinwagDialsFail
        expr: rate(chinwag_dials_failed_total[5m]) - rate(chinwag_seed_dials_failed_total[5m]) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot connect to a member"
          description: "A firewall, a sidecar or a certificate blocks TCP while gossip passes. Balanced calls skip that member."

      - alert: ChinwagHandshakesRefused
        expr: increase(chinwag_handshakes_refused_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Encrypted connections of {{ $labels.instance }} keep failing"
          description: "A certificate has expired or is revoked, or a peer has another secret. The log names the peer and the cause."

      - alert: ChinwagUnknownKey
        expr: increase(chinwag_seal_unknown_key_total[5m]) > 0 and on (job) job:chinwag:disagrees
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} drops datagrams whose key it lacks"
          description: "It has missed a change of the secret, or the sender has. Compare the keys with chinwag keys list."

      # When the log begins to warn: a fifth of its lifetime before the end, and 14 days at most.
      - alert: ChinwagCertificateExpiresSoon
        expr: >-
          (chinwag_certificate_not_after_seconds - time() > 0)
          < clamp_max((chinwag_certificate_not_after_seconds - chinwag_certificate_not_before_seconds) / 5, 14 * 86400)
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Renew it, and reload the files: docs/security.md."

      - alert: ChinwagCertificateExpired
        expr: (chinwag_certificate_not_after_seconds > 0) <= time()
        labels: { severity: critical }
        annotations:
          summary: "The certificate of {{ $labels.instance }} has expired"
          description: "Peers refuse its connections. Renew it, and reload the files."

  # A part is the store, the leases or one Raft group, named as in `chinwag status`.
  - name: chinwag parts
    rules:
      # The voters that may still be lost, as each node sees it. Below 0 there is no majority.
      - record: instance_part:chinwag:spare_voters
        expr: chinwag_leases_voters_margin - 1 and chinwag_leases_voters > 0
        labels: { part: leases }
      - record: instance_part:chinwag:spare_voters
        expr: ceil((chinwag_store_voters > 0) / 2) - chinwag_store_voters_missing - 1
        labels: { part: store }
      # Only a leader counts the voters that answer. Another replica counts if it hears no leader.
      - record: instance_part:chinwag:spare_voters
        expr: >-
          label_replace(label_join(
            chinwag_raft_group_voters_answering - floor(chinwag_raft_group_voters / 2) - 1
            and (chinwag_raft_group_leading == 1 or chinwag_raft_group_leaderless == 1),
          "part", " shard ", "group", "shard"), "part", "raft $1", "part", "(.*?)( shard )?")

      # A node that has left or is cut off knows less, so it counts only if no other has the part.
      - record: part:chinwag:spare_voters
        expr: >-
          max by (job, part) (instance_part:chinwag:spare_voters and on (job, instance) (
            chinwag_ready == 1 or chinwag_raft_replicas_leading > 0))
          or max by (job, part) (instance_part:chinwag:spare_voters)

      # The number of voters of each part that a node runs, or ran when its scrapes or a replica
      # began to fail. A replica that fails again after a restart may never have reported it.
      - record: instance_part:chinwag:voters
        expr: >-
          label_replace(chinwag_leases_voters > 0, "part", "leases", "part", "")
          or label_replace(chinwag_store_voters > 0, "part", "store", "part", "")
          or label_replace(label_join(chinwag_raft_group_voters > 0,
            "part", " shard ", "group", "shard"), "part", "raft $1", "part", "(.*?)( shard )?")
          or (instance_part:chinwag:voters and on (job, instance) up == 0)
          or (last_over_time(instance_part:chinwag:voters[10m])
            and on (job, instance) chinwag_raft_failures_total > 0)

      # The second half is for a part that no node reports, while enough of its nodes are down or
      # have failed to cost the majority. It does not see targets that service discovery has removed.
      - alert: ChinwagMajorityLost
        expr: >-
          part:chinwag:spare_voters < 0
          or (count by (job, part) (instance_part:chinwag:voters
              and on (job, instance) (up == 0 or chinwag_raft_failures_total > 0))
            >= max by (job, part) (instance_part:chinwag:voters) / 2
            unless part:chinwag:spare_voters)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.part }} of {{ $labels.job }} has no working majority"
          description: "It cannot serve. chinwag status names the missing voters: start them. If it is a Raft shard that you have retired, silence this alert or restart its nodes."

      # A part with one or two voters never has a spare one, and raises no alert.
      - alert: ChinwagNoSpareVoter
        expr: >-
          part:chinwag:spare_voters == 0 and on (job, part) (
            instance_part:chinwag:spare_voters{part="leases"} and ignoring (part) chinwag_leases_voters > 2
            or instance_part:chinwag:spare_voters{part="store"} and ignoring (part) chinwag_store_voters > 2
            or instance_part:chinwag:spare_voters and ignoring (part) chinwag_raft_group_voters_answering > 1
              and ignoring (part) chinwag_raft_group_voters > 2)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.part }} of {{ $labels.job }} stops if one more voter is lost"
          description: "Stop no further node. chinwag status names the missing voters: start or replace them."

      # 1 while a node that runs a part is up, healthy and meets all its conditions, else 0.
      - record: instance:chinwag:voter_ready
        expr: >-
          (min by (job, instance) (chinwag_ready or chinwag_condition_ready)
            or min by (job, instance) (up == 0))
          and on (job, instance) last_over_time(instance_part:chinwag:voters[1h])

      # Each short recovery restarts the wait of the other alerts, so this one adds up the minutes.
      - alert: ChinwagVoterFlaps
        expr: >-
          count_over_time((instance:chinwag:voter_ready == 0)[1h:15s]) / 4 > 10
          and changes(instance:chinwag:voter_ready[1h]) > 4
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is down or not ready again and again"
          description: "It was so for {{ $value }} minutes of the last hour. Check its log, disk and links."

      # Only the winner counts an election, and a hand-over is none.
      - alert: ChinwagFrequentElections
        expr: sum by (job, group, shard) (increase(chinwag_raft_group_elections_total[15m])) >= 5
        labels: { severity: warning }
        annotations:
          summary: "raft {{ $labels.group }} of {{ $labels.job }} keeps losing its leader"
          description: "Its leaders pause, crash or lose packets. Mend that, or raise election_timeout."

      - alert: ChinwagConditionUnmet
        expr: chinwag_condition_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.condition }} is not ready on {{ $labels.instance }}"
          description: "chinwag status gives the reason."

      # It adds up the minutes, because a node under pressure refuses calls on and off.
      - alert: ChinwagRefusesCalls
        expr: sum_over_time(chinwag_condition_refusing[15m:15s]) / 4 > 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses calls that need {{ $labels.condition }}"
          description: "It did so for {{ $value }} of the last 15 minutes. chinwag status gives the reason while it lasts."

      - alert: ChinwagRaftReplicasDiffer
        expr: chinwag_raft_replicas_differing > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A Raft replica on {{ $labels.instance }} has another state than its leader"
          description: "chinwag status names the group. Its apply is probably not deterministic: docs/raft-operations.md."

      - alert: ChinwagPurgesStopped
        expr: >-
          group by (job) (chinwag_store_hand_overs_pending > 0 or chinwag_store_voters_missing > 0
            or chinwag_store_purge_overdue_seconds > 600)
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The store of {{ $labels.job }} has been unable to purge tombstones for an hour"
          description: "chinwag status names the absent replicas. Start each, or run chinwag store forget ID if it is gone for good."
