# Prometheus configuration for a cluster of three members and two workers.
rule_files:
  - coord-alerts.yml

scrape_configs:
  - job_name: coord
    static_configs:
      - targets: ["10.0.0.1:7414", "10.0.0.2:7414", "10.0.0.3:7414"]
        labels:
          cluster: shop

  - job_name: coord-workers
    static_configs:
      - targets: ["10.0.0.7:7500", "10.0.0.8:7500"]
        labels:
          cluster: shop
