apiVersion: 1
providers:
  - name: walpost
    type: file
    # Mount deploy/grafana/dashboards here.
    options: { path: /etc/grafana/dashboards }
