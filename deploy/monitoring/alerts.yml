# Alert rules for Prometheus, for programs that serve `Stats::to_openmetrics`. Load the file under
# `rule_files`, and give all nodes of one cluster one `job`. docs/operations.md explains the
# counters. `alerts.test.yml` has an example of each alert, which `promtool test rules` checks.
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
          description: "The wall clock of a peer is more than drift_max ahead, or the one of this host is behind. Check NTP."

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
          description: "Its readiness probe, or Node::health, gives the reason."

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
