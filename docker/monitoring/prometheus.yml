global:
  scrape_interval: 10s
  evaluation_interval: 10s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: ottla
    static_configs:
      - targets: ["node-1:9404", "node-2:9404", "node-3:9404"]
