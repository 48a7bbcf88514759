# Makes Grafana load the dashboards of zkd: docs/monitoring.md.
apiVersion: 1
providers:
  - name: zkd
    folder: zkd
    type: file
    options:
      path: /etc/grafana/dashboards
