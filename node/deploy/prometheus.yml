# Scrapes three nodes and evaluates their alerts. Replace the targets, and add your Alertmanager.
global: {scrape_interval: 15s}
rule_files: [alerts.yaml]
scrape_configs:
  # The alerts and the dashboard depend on this job name, and on `instance` being the node's name.
  - job_name: rollcall
    scheme: https                                  # http with `insecure = true`
    # tls_config: {ca_file: ca.pem}                # if the system does not trust the CA of `tls_cert`
    static_configs:
      - {targets: ["n1.example.com:7403"], labels: {instance: n1}}
      - {targets: ["n2.example.com:7403"], labels: {instance: n2}}
      - {targets: ["n3.example.com:7403"], labels: {instance: n3}}
