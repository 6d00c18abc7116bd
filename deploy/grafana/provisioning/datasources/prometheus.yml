apiVersion: 1
datasources:
  - name: Prometheus
    type: prometheus
    access: proxy
    url: http://prometheus:9090
    isDefault: true
    # Prometheus' scrape_interval, from which Grafana derives $__rate_interval.
    jsonData: { timeInterval: 15s }
