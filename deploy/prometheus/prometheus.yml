# Merge the parts that you need into your own configuration.
global:
  scrape_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # A relay on this host, as in the systemd unit.
  - job_name: acemq-relay
    metrics_path: /acemq-metrics
    static_configs:
      - targets: ["127.0.0.1:9464"]
        # Selects the target for AcemqServiceDown.
        labels: { library: acemq }
