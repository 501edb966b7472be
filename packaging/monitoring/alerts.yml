# Alerts for Prometheus: name this file under `rule_files`. docs/reference/metrics.md explains the metrics.
groups:
  - name: dynafast
    rules:
      - alert: DynafastMetricsMissing
        expr: absent(dynafast_reached)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus gets no metrics from dynafast, so no other alert can fire.
          description: Check that `dynafast web` is running, and that the scrape job's address and token are valid.
      - alert: DynafastNotReady
        expr: dynafast_reached == 0 or dynafast_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster cannot serve every read and write.
          description: Too few nodes are up for a quorum, or their disks are full. `dynafast status` names them.
      - alert: DynafastKeysUnavailable
        expr: dynafast_keys_available_ratio < 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Clients can {{ $labels.operation }} only {{ $value | humanizePercentage }} of the {{ $labels.kind }} keys."
          description: Too many replicas of the others are down or cannot write. Start the missing nodes, or free disk space.
      - alert: DynafastNodeSlow
        expr: dynafast_slow == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} responds much more slowly than its peers."
          description: Look for CPU throttling, swapping or packet loss on its machine.
      - alert: DynafastNodeDown
        expr: dynafast_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is not responding."
          description: >-
            Other nodes keep its writes meanwhile. If it is permanently lost, run the `dynafast serve --replace`
            command that `dynafast status` prints for it, or for its whole machine.
      - alert: DynafastDiskFillsUp
        expr: dynafast_disk_spare_bytes / dynafast_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has only {{ $value | humanizePercentage }} of its disk to spare."
          description: At zero, streams to the node pause, and soon it rejects writes. Enlarge the disk, delete data, or add a node.
      - alert: DynafastWarning
        expr: dynafast_warnings > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} needs an operator: `dynafast status` says why."
          description: Its disk is full, for example, another worker of its machine cannot open its store, or a node was started on an old copy of its data directory.
      - alert: DynafastCertificateExpiresSoon
        expr: dynafast_certificate_expiry_seconds < 30 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.node }} has {{ $value | humanizeDuration }} left."
          description: Issue a new one with `dynafast certs node`, copy it to the node, and send SIGHUP.
      - alert: DynafastCertificateExpires
        expr: dynafast_certificate_expiry_seconds < 3 * 86400
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.node }} expires within three days, or has expired."
          description: After its expiry, no client or node can connect. `dynafast status` gives the remedy.
      - alert: DynafastHttpsCertificateExpiresSoon
        expr: dynafast_https_certificate_expiry_seconds < 30 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of the dashboard or gateway at {{ $labels.instance }} has {{ $value | humanizeDuration }} left."
          description: Issue a new one with `dynafast certs node NAME --web`, copy it to that server, and send SIGHUP.
      - alert: DynafastDamagedRecords
        expr: dynafast_damaged_records > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has had unrepaired corrupt records for an hour."
          description: The disk may be failing. The repair needs all other replicas, so start any that are down.
      - alert: DynafastGarbagePilesUp
        expr: dynafast_garbage_oldest_seconds > 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has tombstones or expired values that are over an hour old."
          description: Run `dynafast status` at that node. Tombstones wait for every member, so start, replace or remove any that is down.
      - alert: DynafastStandbyLags
        expr: min without (node) (dynafast_standby_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The standby is {{ $value | humanizeDuration }} behind its source."
          description: A failover would lose the writes of that time. Check that `dynafast mirror` runs, and read its output.
      - alert: DynafastRegionLags
        expr: dynafast_region_lag_seconds > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Region {{ $labels.region }} may lack the last {{ $value | humanizeDuration }} of the other regions' writes."
          description: Losing another region would lose those writes. Check the links between the regions, and `dynafast status`.
      - alert: DynafastRegionNotReady
        expr: dynafast_region_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Region {{ $labels.region }} is down or cut off."
          description: Run `dynafast status` in that region. Remove its hosts only once it is certainly lost.
      - alert: DynafastOverloaded
        expr: rate(dynafast_request_errors_total{code="overloaded"}[2m]) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} refuses {{ $value | humanize }} requests a second as overloaded."
          description: >-
            `dynafast status` says whether its disk is behind. Find the busiest clients with `dynafast top` and slow
            them down, or add nodes.
      - alert: DynafastErrors
        expr: sum(rate(dynafast_request_errors_total{code=~"unavailable|timeout|uncertain|store-error"}[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Clients get more than one error a second.
          description: Look up the label `code` of dynafast_request_errors_total in the error codes of docs/reference/protocol.md.
      - alert: DynafastSlow
        expr: >-
          histogram_quantile(0.99, sum by (le) (rate(dynafast_request_duration_seconds_bucket{kind=~"get|put"}[5m]))) > 0.3
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 latency of gets and puts is above 300 ms.
          description: Look for a slow disk or a saturated core. Add a machine if all are busy.
