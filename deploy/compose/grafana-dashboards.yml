apiVersion: 1
providers:
  - name: pemba
    options: {path: /etc/grafana/dashboards}
