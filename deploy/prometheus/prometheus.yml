# The configuration for the monitoring profile of docker-compose.yml, and an example for your own Prometheus.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  # Use one job for each relay, and list all its instances, including standbys.
  - job_name: walpost
    static_configs:
      - targets: ["walpost:9464"]
    # If the relay sets http.token:
    # authorization: { credentials_file: /etc/prometheus/walpost-token }
