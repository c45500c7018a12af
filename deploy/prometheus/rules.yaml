# Alerts of orthanc-oauth for Prometheus. Put the file's name into rule_files, and have
# all instances of one fleet scraped by one job: alerts about a fleet go by job.
# docs/operations/metrics.md says what to do about each alert.
groups:
  - name: orthanc-oauth
    rules:
      # A password that has changed silences every other alert.
      - alert: OrthancOAuthNoMetrics
        expr: up == 0 and on (job) group by (job) (last_over_time(orthanc_oauth_build_info[1d]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gives Prometheus no metrics: no other alert can tell of it"
          description: "It is down, or does not accept the user or token of Prometheus. Its page of targets says which."

      - alert: OrthancOAuthNoToken
        expr: orthanc_oauth_token_valid == 0 and orthanc_oauth_token_failing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no usable token for {{ $labels.server }}: every send to it fails"
          description: "The reason: orthanc-oauth failures --server {{ $labels.server }}"

      - alert: OrthancOAuthRenewalFails
        expr: orthanc_oauth_token_valid == 1 and orthanc_oauth_token_failing == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot renew its token for {{ $labels.server }}; nothing fails until it ends"
          description: "The reason: orthanc-oauth status"

      - alert: OrthancOAuthArchiveRefuses
        expr: orthanc_oauth_archive_ok == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.server }} refuses the requests of {{ $labels.instance }}, or does not answer"
          description: "The reason: orthanc-oauth failures --server {{ $labels.server }}"

      # Not about instances that hardly send: each token costs one miss. Nor about an hour in
      # which there was no token to be had: every request misses then, and other alerts tell.
      - alert: OrthancOAuthFewHits
        expr: |
          sum by (job, instance, server) (increase(orthanc_oauth_cache_hits_total{source="local"}[1h]))
            /
          (sum by (job, instance, server) (increase(orthanc_oauth_cache_hits_total{source="local"}[1h]))
            + sum by (job, instance, server) (increase(orthanc_oauth_cache_misses_total[1h])) > 100)
            < 0.95
            unless sum by (job, instance, server) (increase(orthanc_oauth_transfer_failures_total{half="token"}[1h])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} finds a token for {{ $labels.server }} at hand for {{ $value | humanizePercentage }} of its requests only"
          description: "Tokens live for too short a time, or are refused before their end."

      # It ends ten minutes after the last failure, not when the half hour has forgotten it.
      - alert: OrthancOAuthErrors
        expr: |
          sum by (job, instance, server) (increase(dicomweb_oauth_transfers_total{result!="ok"}[30m]))
            /
          sum by (job, instance, server) (increase(dicomweb_oauth_transfers_total[30m]))
            > 0.001
            and sum by (job, instance, server) (increase(dicomweb_oauth_transfers_total{result!="ok"}[10m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests of {{ $labels.instance }} to {{ $labels.server }} fail"
          description: "The reasons: orthanc-oauth failures --server {{ $labels.server }}"

      - alert: OrthancOAuthMembersMissing
        expr: |
          max by (job) (orthanc_oauth_cluster_members)
            < max by (job) (max_over_time(orthanc_oauth_cluster_members[1h]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the fleet {{ $labels.job }} has {{ $value }} members, and had more within the last hour"
          description: "An instance is down, or has been taken away on purpose."

      - alert: OrthancOAuthFleetSplit
        expr: |
          min by (job) (orthanc_oauth_cluster_members) < max by (job) (orthanc_oauth_cluster_members)
            or min by (job) (orthanc_oauth_cluster_members) < count by (job) (orthanc_oauth_cluster_members)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "instances of the fleet {{ $labels.job }} do not see each other: one knows {{ $value }} members only"
          description: "Each part asks for tokens of its own. Open TCP and UDP of the gossip port between all instances."

      # Only instances of the same version are compared, because a new default changes the
      # fingerprint of an unchanged file. The "or" keeps instances whose version is not scraped.
      - alert: OrthancOAuthConfigurationsDiffer
        expr: |
          max by (job) (count by (job, version) (group by (job, version, fingerprint) (
            orthanc_oauth_config_fingerprint_info * ignoring (fingerprint, version, goversion) group_left (version) orthanc_oauth_build_info
              or ignoring (version) orthanc_oauth_config_fingerprint_info
          ))) > 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "the instances of {{ $labels.job }} have {{ $value }} different configurations"
          description: "Compare what orthanc-oauth check prints on each. Secrets, names and addresses of an instance do not count."

      # What no alert above tells: Redis away, a changed configuration or secret that cannot
      # be used, a security log that cannot be written, a budget nearly used up.
      - alert: OrthancOAuthDegraded
        expr: |
          orthanc_oauth_healthy == 0
            unless on (job, instance) (orthanc_oauth_token_failing == 1 or orthanc_oauth_archive_ok == 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not healthy, for a reason that no other alert has"
          description: "The reason: orthanc-oauth status"
