# A scrape job for Kubernetes. Merge it into your own configuration.
scrape_configs:
  # Every pod with a port named acemq-metrics. This includes pods that are not ready, as during a
  # broker outage. The replicas of a service share its name as their job.
  - job_name: acemq-pods
    metrics_path: /acemq-metrics
    kubernetes_sd_configs:
      - role: pod
    relabel_configs:
      - source_labels: [__meta_kubernetes_pod_container_port_name]
        regex: acemq-metrics
        action: keep
      - source_labels: [__meta_kubernetes_namespace]
        target_label: namespace
      - source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_name]
        regex: (.+)
        target_label: job
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: instance
      # Selects the target for AcemqServiceDown, which must not fire for a finished Job.
      - target_label: library
        replacement: acemq
      # Selects it for AcemqServiceVanished.
      - source_labels: [__meta_kubernetes_pod_controller_kind]
        regex: ReplicaSet|StatefulSet|DaemonSet
        target_label: lifetime
        replacement: service
      - source_labels: [__meta_kubernetes_pod_phase]
        regex: Succeeded
        action: drop
