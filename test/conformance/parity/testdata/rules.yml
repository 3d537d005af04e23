# These rules depend only on the evaluation time, which is the same on both sides because both read
# this file. Their results repeat every 30 seconds, which is six evaluations.
groups:
  - name: chain
    labels: {job: rules}
    rules:
      - {record: phase, expr: floor(vector(time() % 30 / 5))}
      - {record: early, expr: phase < 4}
      - {record: early.or.default, expr: sum(early) or vector(-1)}
      - {record: early:count, expr: "count_over_time(early[8s])"}
      - {record: early:timestamp, expr: timestamp(early)}
  - name: offset
    labels: {job: rules}
    query_offset: 3s
    rules:
      - {record: delayed, expr: vector(time() % 30) < 15}
      - {alert: Delayed, expr: delayed}
  - name: limit
    labels: {job: rules}
    limit: 1
    rules:
      - record: limited
        expr: vector(1) or label_replace(vector(time() % 30) < 10, "second", "yes", "", "")
      - alert: Limited
        expr: vector(1) or label_replace(vector(time() % 30) < 10, "second", "yes", "", "")
  - name: one series
    labels: {job: rules}
    rules:
      - {record: two_rules, expr: vector(time() % 30) < 15}
      - {record: two_rules, expr: vector(time() % 30) >= 15}
      - {record: conflict, expr: vector(1)}
      - {record: conflict, expr: vector(2)}
  - name: first half
    labels: {job: rules}
    rules:
      - {record: two_groups, expr: vector(time() % 30) < 15}
  - name: second half
    labels: {job: rules}
    rules:
      - {record: two_groups, expr: vector(time() % 30) >= 15}
  - name: alerts
    labels: {job: rules}
    rules:
      - {alert: Sustained, expr: vector(time() % 30) < 15, for: 5s, keep_firing_for: 5s}
      - {record: sustained, expr: 'count by (alertstate) (ALERTS{alertname="Sustained"})'}
