# An example of each alert, and of a healthy cluster: promtool test rules deploy/monitoring/alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - { series: 'chinwag_view_hash{job="shop", instance="a"}', values: '7x60' }
      - { series: 'chinwag_view_hash{job="shop", instance="b"}', values: '7x60' }
      - { series: 'chinwag_refutations_total{job="shop", instance="a"}', values: '1x60' }
      - { series: 'chinwag_awareness{job="shop", instance="a"}', values: '0 3 0 3 0 3x2 0x50' }
      - { series: 'chinwag_stamps_refused_total{job="shop", instance="a"}', values: '0x60' }
      - { series: 'chinwag_seal_plain_total{job="shop", instance="a"}', values: '0x60' }
      - { series: 'chinwag_members_with_other_key{job="shop", instance="a"}', values: '2x20 0x40' }
    alert_rule_test:
      - { eval_time: 25m, alertname: ChinwagViewsDiffer }
      - { eval_time: 25m, alertname: ChinwagFlapping }
      - { eval_time: 9m, alertname: ChinwagAwarenessHigh }
      - { eval_time: 25m, alertname: ChinwagStampsRefused }
      - { eval_time: 25m, alertname: ChinwagUnencryptedRefused }
      - { eval_time: 25m, alertname: ChinwagOverloaded }
      - { eval_time: 45m, alertname: ChinwagKeyRotationHangs }

  - interval: 1m
    input_series:
      - { series: 'chinwag_view_hash{job="shop", instance="a"}', values: '7x60' }
      - { series: 'chinwag_view_hash{job="shop", instance="b"}', values: '8x60' }
      - { series: 'chinwag_refutations_total{job="shop", instance="a"}', values: '0+1x60' }
      - { series: 'chinwag_awareness{job="shop", instance="a"}', values: '4x60' }
      - { series: 'chinwag_stamps_refused_total{job="shop", instance="a"}', values: '0+1x60' }
      - { series: 'chinwag_seal_plain_total{job="shop", instance="a"}', values: '0+1x60' }
      - series: >-
          chinwag_method_errors_total{job="shop", instance="a", role="outbound", service="shop",
          method="buy", code="Overloaded"}
        values: '0+120x60'
      - { series: 'chinwag_members_with_other_key{job="shop", instance="a"}', values: '2x60' }
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples: [{ value: 7 }]
    alert_rule_test:
      - eval_time: 45m
        alertname: ChinwagViewsDiffer
        exp_alerts:
          - exp_labels: { job: shop, severity: critical }
            exp_annotations:
              summary: "The nodes of shop do not see the same members"
              description: "There are 2 views. Parts of the cluster may have lost each other."

  # Node a has the hiccups of a restart. Each of the others has one lasting fault.
  - interval: 1m
    input_series:
      - { series: 'chinwag_ready{job="shop", instance="a"}', values: '0x3 1x57' }
      - { series: 'chinwag_cut_off{job="shop", instance="a"}', values: '0 1 0x58' }
      - { series: 'chinwag_evicted{job="shop", instance="a"}', values: '0x60' }
      - { series: 'chinwag_dials_failed_total{job="shop", instance="a"}', values: '0+4x60' }
      - { series: 'chinwag_seed_dials_failed_total{job="shop", instance="a"}', values: '0+4x60' }
      - { series: 'chinwag_handshakes_refused_total{job="shop", instance="a"}', values: '0x20 9x40' }
      - { series: 'chinwag_seal_unknown_key_total{job="shop", instance="a"}', values: '0x20 9x40' }
      - { series: 'chinwag_ready{job="shop", instance="b"}', values: '0x60' }
      - { series: 'chinwag_cut_off{job="shop", instance="b"}', values: '1x60' }
      - { series: 'chinwag_ready{job="shop", instance="c"}', values: '0x60' }
      - { series: 'chinwag_evicted{job="shop", instance="c"}', values: '1x60' }
      - { series: 'chinwag_ready{job="shop", instance="d"}', values: '0x60' }
      - { series: 'chinwag_dials_failed_total{job="shop", instance="e"}', values: '0+30x60' }
      - { series: 'chinwag_seed_dials_failed_total{job="shop", instance="e"}', values: '0x60' }
      - { series: 'chinwag_handshakes_refused_total{job="shop", instance="f"}', values: '0+1x60' }
      - { series: 'chinwag_seal_unknown_key_total{job="shop", instance="g"}', values: '0+1x60' }
    promql_expr_test:
      - expr: count by (alertname, instance) (max_over_time(ALERTS{alertstate="firing"}[45m]))
        eval_time: 45m
        exp_samples:
          - { labels: '{alertname="ChinwagCutOff", instance="b"}', value: 1 }
          - { labels: '{alertname="ChinwagEvicted", instance="c"}', value: 1 }
          - { labels: '{alertname="ChinwagNotReady", instance="d"}', value: 1 }
          - { labels: '{alertname="ChinwagDialsFail", instance="e"}', value: 1 }
          - { labels: '{alertname="ChinwagHandshakesRefused", instance="f"}', value: 1 }
          - { labels: '{alertname="ChinwagUnknownKey", instance="g"}', value: 1 }

  # In the job "reused", a and b have addresses of dead members of other clusters, whose pings fade
  # (docs/protocol.md §4.8.2). Its views differ for a minute, as in a rollout. Each other job gets
  # the same datagrams, and has one further sign of a wrong secret.
  - interval: 1m
    input_series:
      - series: 'chinwag_seal_plain_total{job="reused", instance="a"}'
        values: &fading >-
          0 240 480 720 960 1200 1400 1543 1650 1733 1800 1855 1900 1938 1971 2000 2025 2047 2067
          2084 2100 2114 2127 2139 2150 2160 2169 2178 2186 2193 2200
      - { series: 'chinwag_seal_unknown_key_total{job="reused", instance="b"}', values: *fading }
      - { series: 'chinwag_view_hash{job="reused", instance="a"}', values: '7x14 8x15' }
      - { series: 'chinwag_view_hash{job="reused", instance="b"}', values: '7x15 8x14' }
      - { series: 'chinwag_handshakes_refused_total{job="reused", instance="a"}', values: '2x30' }
      - { series: 'chinwag_members_with_other_key{job="reused", instance="a"}', values: '0x30' }
      - { series: 'chinwag_seal_unknown_key_total{job="split", instance="a"}', values: *fading }
      - { series: 'chinwag_view_hash{job="split", instance="a"}', values: '7x30' }
      - { series: 'chinwag_view_hash{job="split", instance="b"}', values: '8x30' }
      - { series: 'chinwag_seal_plain_total{job="no secret", instance="a"}', values: *fading }
      - { series: 'chinwag_handshakes_refused_total{job="no secret", instance="b"}', values: '0+1x30' }
      - { series: 'chinwag_seal_unknown_key_total{job="two keys", instance="a"}', values: *fading }
      - { series: 'chinwag_members_with_other_key{job="two keys", instance="a"}', values: '1x30' }
    promql_expr_test:
      - expr: count by (job, alertname) (max_over_time(ALERTS{alertstate="firing"}[25m]))
        eval_time: 25m
        exp_samples:
          - { labels: '{job="split", alertname="ChinwagViewsDiffer"}', value: 1 }
          - { labels: '{job="split", alertname="ChinwagUnknownKey"}', value: 1 }
          - { labels: '{job="no secret", alertname="ChinwagHandshakesRefused"}', value: 1 }
          - { labels: '{job="no secret", alertname="ChinwagUnencryptedRefused"}', value: 1 }
          - { labels: '{job="two keys", alertname="ChinwagUnknownKey"}', value: 1 }

  # At 2,700 s: a has no certificate, b has most of its time left, c a tenth, and d none.
  - interval: 1m
    input_series:
      - { series: 'chinwag_certificate_not_before_seconds{job="shop", instance="a"}', values: '0x60' }
      - { series: 'chinwag_certificate_not_after_seconds{job="shop", instance="a"}', values: '0x60' }
      - { series: 'chinwag_certificate_not_before_seconds{job="shop", instance="b"}', values: '0x60' }
      - { series: 'chinwag_certificate_not_after_seconds{job="shop", instance="b"}', values: '9000x60' }
      - { series: 'chinwag_certificate_not_before_seconds{job="shop", instance="c"}', values: '0x60' }
      - { series: 'chinwag_certificate_not_after_seconds{job="shop", instance="c"}', values: '3000x60' }
      - { series: 'chinwag_certificate_not_before_seconds{job="shop", instance="d"}', values: '0x60' }
      - { series: 'chinwag_certificate_not_after_seconds{job="shop", instance="d"}', values: '2000x60' }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - { labels: '{alertname="ChinwagCertificateExpiresSoon", instance="c"}', value: 1 }
          - { labels: '{alertname="ChinwagCertificateExpired", instance="d"}', value: 1 }

  # Cases that the tool's drill on real processes lacks. Each job is one.
  - interval: 1m
    input_series:
      - { series: 'chinwag_raft_group_voters{job="shards", instance="a", group="kv", shard="1"}', values: '3x70' }
      - { series: 'chinwag_raft_group_voters_answering{job="shards", instance="a", group="kv", shard="1"}', values: '0x70' }
      - { series: 'chinwag_raft_group_voters{job="shards", instance="a", group="kv", shard="2"}', values: '3x70' }
      - { series: 'chinwag_raft_group_voters_answering{job="shards", instance="a", group="kv", shard="2"}', values: '2x70' }
      - { series: 'chinwag_raft_group_voters{job="shards", instance="a", group="kv", shard="3"}', values: '3x70' }
      - { series: 'chinwag_raft_group_voters_answering{job="shards", instance="a", group="kv", shard="3"}', values: '3x70' }
      - { series: 'chinwag_raft_group_voters{job="shards", instance="a", group="kv", shard="4"}', values: '1x70' }
      - { series: 'chinwag_raft_group_voters_answering{job="shards", instance="a", group="kv", shard="4"}', values: '1x70' }
      - { series: 'chinwag_raft_group_leaderless{job="shards", instance="a", group="kv", shard="1"}', values: '1x70' }
      - { series: 'chinwag_raft_group_leading{job="shards", instance="a", group="kv", shard="2"}', values: '1x70' }
      - { series: 'chinwag_raft_group_leading{job="shards", instance="a", group="kv", shard="3"}', values: '1x70' }
      - { series: 'chinwag_raft_group_leading{job="shards", instance="a", group="kv", shard="4"}', values: '1x70' }
      - { series: 'chinwag_raft_group_voters{job="old leader", instance="a", group="kv"}', values: '3x70' }
      - { series: 'chinwag_raft_group_voters_answering{job="old leader", instance="a", group="kv"}', values: '0x70' }
      - { series: 'chinwag_raft_group_leaderless{job="old leader", instance="a", group="kv"}', values: '0x20 1 0x48' }
      - { series: 'up{job="old leader", instance="b"}', values: '1x30 0x40' }
      - { series: 'chinwag_raft_group_voters{job="other old leader", instance="a", group="kv"}', values: '3x70' }
      - { series: 'chinwag_raft_group_voters_answering{job="other old leader", instance="a", group="kv"}', values: '0x70' }
      - { series: 'chinwag_raft_group_leading{job="other old leader", instance="a", group="kv"}', values: '0x70' }
      - { series: 'chinwag_raft_group_leaderless{job="other old leader", instance="a", group="kv"}', values: '1x70' }
      - { series: 'chinwag_raft_replicas_leading{job="other old leader", instance="b"}', values: '1x70' }
      - { series: 'chinwag_raft_group_voters{job="leader not scraped", instance="a", group="kv"}', values: '3x30 stale' }
      - { series: 'chinwag_raft_group_voters_answering{job="leader not scraped", instance="a", group="kv"}', values: '3x30 stale' }
      - { series: 'chinwag_raft_group_leading{job="leader not scraped", instance="a", group="kv"}', values: '1x30 stale' }
      - { series: 'up{job="leader not scraped", instance="a"}', values: '1x30 0x40' }
      - { series: 'chinwag_raft_group_voters{job="leader not scraped", instance="b", group="kv"}', values: '3x70' }
      - { series: 'chinwag_raft_group_voters_answering{job="leader not scraped", instance="b", group="kv"}', values: '0x70' }
      - { series: 'chinwag_raft_group_voters{job="retired", instance="a", group="kv"}', values: '1x20 stale' }
      - { series: 'chinwag_raft_group_voters_answering{job="retired", instance="a", group="kv"}', values: '1x20 stale' }
      - { series: 'chinwag_raft_group_leading{job="retired", instance="a", group="kv"}', values: '1x20 stale' }
      - { series: 'up{job="retired", instance="a"}', values: '1x30 0x40' }
      - { series: 'chinwag_raft_group_voters{job="all down", instance="a", group="kv"}', values: '1x1 stale' }
      - { series: 'chinwag_raft_group_voters_answering{job="all down", instance="a", group="kv"}', values: '1x1 stale' }
      - { series: 'chinwag_raft_group_leading{job="all down", instance="a", group="kv"}', values: '1x1 stale' }
      - { series: 'up{job="all down", instance="a"}', values: '1x1 0x69' }
      - { series: 'chinwag_raft_group_voters{job="all down", instance="learner", group="kv"}', values: '1x70' }
      - { series: 'chinwag_leases_voters{job="two lists", instance="a"}', values: '5x70' }
      - { series: 'chinwag_leases_voters_ready{job="two lists", instance="a"}', values: '3x70' }
      - { series: 'chinwag_leases_voters_margin{job="two lists", instance="a"}', values: '0x70' }
      - { series: 'chinwag_leases_voters{job="all left", instance="a"}', values: '0x70' }
      - { series: 'chinwag_leases_voters_ready{job="all left", instance="a"}', values: '0x70' }
      - { series: 'chinwag_leases_voters_margin{job="all left", instance="a"}', values: '0x70' }
      - { series: 'chinwag_leases_voters{job="one left", instance="a"}', values: '3x70' }
      - { series: 'chinwag_leases_voters_ready{job="one left", instance="a"}', values: '3x70' }
      - { series: 'chinwag_leases_voters_margin{job="one left", instance="a"}', values: '2x70' }
      - { series: 'chinwag_leases_voters{job="one left", instance="b"}', values: '3x70' }
      - { series: 'chinwag_leases_voters_ready{job="one left", instance="b"}', values: '1x70' }
      - { series: 'chinwag_leases_voters_margin{job="one left", instance="b"}', values: '0x70' }
      - { series: 'chinwag_ready{job="one left", instance="b"}', values: '1x70' }
      - { series: 'chinwag_store_voters{job="half", instance="a"}', values: '4x70' }
      - { series: 'chinwag_store_voters_missing{job="half", instance="a"}', values: '0x30 2x40' }
      - { series: 'chinwag_raft_replicas_differing{job="differs", instance="a"}', values: '1x70' }
      - { series: 'chinwag_store_purge_overdue_seconds{job="overdue", instance="a"}', values: '700+60x70' }
    promql_expr_test:
      - expr: count by (job, alertname, part) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - { labels: '{job="shards", alertname="ChinwagMajorityLost", part="raft kv shard 1"}', value: 1 }
          - { labels: '{job="shards", alertname="ChinwagNoSpareVoter", part="raft kv shard 2"}', value: 1 }
          - { labels: '{job="all down", alertname="ChinwagMajorityLost", part="raft kv"}', value: 1 }
          - { labels: '{job="one left", alertname="ChinwagMajorityLost", part="leases"}', value: 1 }
          - { labels: '{job="other old leader", alertname="ChinwagMajorityLost", part="raft kv"}', value: 1 }
          - { labels: '{job="two lists", alertname="ChinwagMajorityLost", part="leases"}', value: 1 }
          - { labels: '{job="half", alertname="ChinwagMajorityLost", part="store"}', value: 1 }
          - { labels: '{job="differs", alertname="ChinwagRaftReplicasDiffer"}', value: 1 }
          - { labels: '{job="overdue", alertname="ChinwagPurgesStopped"}', value: 1 }

  # Whole clusters and groups fail after ten minutes. Each job is one case.
  - interval: 1m
    input_series:
      - { series: 'chinwag_ready{job="undiscovered", instance="a"}', values: '1x10 stale' }
      - { series: 'up{job="undiscovered", instance="a"}', values: '1x10 0 stale' }
      - { series: 'chinwag_ready{job="replaced", instance="a"}', values: '1x10 stale' }
      - { series: 'chinwag_ready{job="replaced", instance="b"}', values: '_x10 1x20' }
      - { series: 'chinwag_raft_group_voters{job="panics", instance="a", group="kv"}', values: '3x10 stale' }
      - { series: 'chinwag_raft_failures_total{job="panics", instance="a"}', values: '0x10 1x19' }
      - { series: 'up{job="panics", instance="a"}', values: '1x30' }
      - { series: 'chinwag_raft_group_voters{job="panics", instance="b", group="kv"}', values: '3x10 stale' }
      - { series: 'chinwag_raft_failures_total{job="panics", instance="b"}', values: '0x10 1x19' }
      - { series: 'up{job="panics", instance="b"}', values: '1x30' }
      - { series: 'chinwag_raft_group_voters{job="panics and exits", instance="a", group="kv"}', values: '3x10 stale' }
      - { series: 'chinwag_raft_failures_total{job="panics and exits", instance="a"}', values: '0x10 1 stale' }
      - { series: 'up{job="panics and exits", instance="a"}', values: '1x11 0x18' }
      - { series: 'chinwag_raft_group_voters{job="panics and exits", instance="b", group="kv"}', values: '3x10 stale' }
      - { series: 'chinwag_raft_failures_total{job="panics and exits", instance="b"}', values: '0x10 1 stale' }
      - { series: 'up{job="panics and exits", instance="b"}', values: '1x11 0x18' }
      - { series: 'chinwag_raft_group_voters{job="panics at each start", instance="a", group="kv"}', values: '3x10 stale' }
      - { series: 'chinwag_raft_failures_total{job="panics at each start", instance="a"}', values: '0x10 1 stale 0 1 stale 1 stale 0 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale' }
      - { series: 'up{job="panics at each start", instance="a"}', values: '1x11 0 1 1 0 1 0 1 1 0 1 0 1 0 1 0 1 0 1 0' }
      - { series: 'chinwag_raft_group_voters{job="panics at each start", instance="b", group="kv"}', values: '3x10 stale' }
      - { series: 'chinwag_raft_failures_total{job="panics at each start", instance="b"}', values: '0x10 1 stale 0 1 stale 1 stale 0 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale' }
      - { series: 'up{job="panics at each start", instance="b"}', values: '1x11 0 1 1 0 1 0 1 1 0 1 0 1 0 1 0 1 0 1 0' }
      - { series: 'chinwag_raft_group_voters{job="one panics", instance="a", group="kv"}', values: '3x10 stale' }
      - { series: 'chinwag_raft_failures_total{job="one panics", instance="a"}', values: '0x10 1x19' }
      - { series: 'chinwag_raft_group_voters{job="one panics", instance="b", group="kv"}', values: '3x30' }
    promql_expr_test:
      - expr: count by (job, alertname) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 28m
        exp_samples:
          - { labels: '{job="undiscovered", alertname="ChinwagClusterGone"}', value: 1 }
          - { labels: '{job="panics", alertname="ChinwagMajorityLost"}', value: 1 }
          - { labels: '{job="panics and exits", alertname="ChinwagMajorityLost"}', value: 1 }
          - { labels: '{job="panics at each start", alertname="ChinwagMajorityLost"}', value: 1 }

  # Short faults that repeat. The control "rollouts" has three slow rollouts and one real election.
  - interval: 1m
    input_series:
      - { series: 'chinwag_raft_group_elections_total{job="elections", instance="a", group="kv"}', values: '0x10 2 3x48' }
      - { series: 'chinwag_raft_group_elections_total{job="elections", instance="b", group="kv"}', values: '0x10 1 3x48' }
      - { series: 'chinwag_raft_group_elections_total{job="elections", instance="c", group="kv"}', values: '0x10 1 2x48' }
      - { series: 'chinwag_raft_group_elections_total{job="shards", instance="a", group="kv", shard="1"}', values: '0x10 3x49' }
      - { series: 'chinwag_raft_group_elections_total{job="shards", instance="a", group="kv", shard="2"}', values: '0x10 3x49' }
      - { series: 'chinwag_store_voters{job="lossy", instance="a"}', values: '5x60' }
      - { series: 'chinwag_ready{job="lossy", instance="a"}', values: '1x60' }
      - { series: 'chinwag_condition_ready{job="lossy", instance="a", condition="store"}', values: '1x2 0x1 1x2 0x1 1x2 0x1 1x2 0x1 1x2 0x1 1x2 0x1 1x2 0x1 1x2 0x1 1x2 0x1 1x2 0x1 1x2 0x1 1x2 0x1' }
      - { series: 'chinwag_store_voters{job="crashes", instance="a"}', values: '5x6 stale _ _ 5x6 stale _ _ 5x6 stale _ _ 5x6 stale _ _ 5x6 stale _ _ 5x6 stale _ _' }
      - { series: 'chinwag_ready{job="crashes", instance="a"}', values: '1x6 stale _ _ 1x6 stale _ _ 1x6 stale _ _ 1x6 stale _ _ 1x6 stale _ _ 1x6 stale _ _' }
      - { series: 'chinwag_ready{job="crashes", instance="b"}', values: '1x60' }
      - { series: 'up{job="crashes", instance="a"}', values: '1x6 0x2 1x6 0x2 1x6 0x2 1x6 0x2 1x6 0x2 1x6 0x2' }
      - { series: 'chinwag_store_voters{job="one outage", instance="a"}', values: '5x60' }
      - { series: 'chinwag_ready{job="one outage", instance="a"}', values: '1x10 stale _x19 1x28' }
      - { series: 'chinwag_ready{job="one outage", instance="b"}', values: '1x60' }
      - { series: 'up{job="one outage", instance="a"}', values: '1x10 0x19 1x29' }
      - { series: 'chinwag_store_voters{job="rollouts", instance="a"}', values: '3x4 stale _ 3x12 stale _ 3x12 stale _ 3x12' }
      - { series: 'chinwag_ready{job="rollouts", instance="a"}', values: '1x4 stale _ 0 1x11 stale _ 0 1x11 stale _ 0 1x11' }
      - { series: 'up{job="rollouts", instance="a"}', values: '1x4 0 0 1x12 0 0 1x12 0 0 1x12' }
      - { series: 'chinwag_store_voters{job="rollouts", instance="b"}', values: '3x7 stale _ 3x12 stale _ 3x12 stale _ 3x12' }
      - { series: 'chinwag_ready{job="rollouts", instance="b"}', values: '1x7 stale _ 0 1x11 stale _ 0 1x11 stale _ 0 1x11' }
      - { series: 'up{job="rollouts", instance="b"}', values: '1x7 0 0 1x12 0 0 1x12 0 0 1x12' }
      - { series: 'chinwag_store_voters{job="rollouts", instance="c"}', values: '3x10 stale _ 3x12 stale _ 3x12 stale _ 3x12' }
      - { series: 'chinwag_ready{job="rollouts", instance="c"}', values: '1x10 stale _ 0 1x11 stale _ 0 1x11 stale _ 0 1x11' }
      - { series: 'up{job="rollouts", instance="c"}', values: '1x10 0 0 1x12 0 0 1x12 0 0 1x12' }
      - { series: 'chinwag_raft_group_leader_changes_total{job="rollouts", instance="a", group="kv"}', values: '0+1x60' }
      - { series: 'chinwag_raft_group_elections_total{job="rollouts", instance="a", group="kv"}', values: '0x20 1x39' }
    promql_expr_test:
      - expr: count by (job, alertname) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 49m
        exp_samples:
          - { labels: '{job="elections", alertname="ChinwagFrequentElections"}', value: 1 }
          - { labels: '{job="lossy", alertname="ChinwagVoterFlaps"}', value: 1 }
          - { labels: '{job="crashes", alertname="ChinwagVoterFlaps"}', value: 1 }

  - name: refusals that last or recur raise an alert, and those of one short outage do not
    interval: 15s
    input_series:
      - { series: 'chinwag_condition_refusing{job="lasting", instance="a", condition="store"}', values: '0x30 1x9' }
      - { series: 'chinwag_condition_refusing{job="recurring", instance="a", condition="store"}', values: '1 0x5 1 0x5 1 0x5 1 0x5 1 0x5 1 0x5' }
      - { series: 'chinwag_condition_refusing{job="once", instance="a", condition="store"}', values: '1x2 0x37' }
    promql_expr_test:
      - expr: count by (job, alertname) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples:
          - { labels: '{job="lasting", alertname="ChinwagRefusesCalls"}', value: 1 }
          - { labels: '{job="recurring", alertname="ChinwagRefusesCalls"}', value: 1 }

  - name: a healthy cluster hides no outage of a cluster with another job
    interval: 1m
    input_series:
      - { series: 'chinwag_ready{job="staging", instance="a"}', values: '1x10' }
      - { series: 'chinwag_view_hash{job="staging", instance="a"}', values: '1x10' }
      - { series: 'chinwag_store_voters{job="staging", instance="a"}', values: '3x10' }
      - { series: 'chinwag_store_voters_missing{job="staging", instance="a"}', values: '0x10' }
      - { series: 'chinwag_ready{job="no majority", instance="a"}', values: '1x10' }
      - { series: 'chinwag_view_hash{job="no majority", instance="a"}', values: '2x10' }
      - { series: 'chinwag_store_voters{job="no majority", instance="a"}', values: '3x10' }
      - { series: 'chinwag_store_voters_missing{job="no majority", instance="a"}', values: '2x10' }
      - { series: 'chinwag_ready{job="gone", instance="a"}', values: '1x3 stale' }
      - { series: 'chinwag_view_hash{job="gone", instance="a"}', values: '3x3 stale' }
      - { series: 'chinwag_store_voters{job="gone", instance="a"}', values: '3x3 stale' }
      - { series: 'chinwag_store_voters_missing{job="gone", instance="a"}', values: '0x3 stale' }
    promql_expr_test:
      - expr: count by (job, alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{job="no majority", alertname="ChinwagMajorityLost"}', value: 1 }
          - { labels: '{job="gone", alertname="ChinwagClusterGone"}', value: 1 }
