# What the `apply` service of compose.yaml creates. docs/reference/apply.md describes the format.
topics:
  - name: example
    partitions: 3
    replicationFactor: 3
    config:
      retention.ms: 7d
