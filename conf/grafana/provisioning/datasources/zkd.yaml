# The Prometheus that scrapes zkd. Leave this file out if your Grafana has that data source already.
apiVersion: 1
datasources:
  - name: Prometheus
    type: prometheus
    access: proxy
    url: http://localhost:9090
    jsonData:
      timeInterval: 15s  # the scrape_interval
