# ServiceMonitors for the parts that run inside servers and agents. They scrape the same endpoints
# as the jobs apiserver and kubelet, under the job names that kube-prometheus' dashboards and alerts
# expect. See monitoring.md.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: shepherd-servers
  labels: {release: kube-prometheus-stack} # the chart selects by its release name
spec:
  namespaceSelector: {matchNames: [default]}
  selector: {matchLabels: {component: apiserver, provider: kubernetes}}
  endpoints:
  - port: https
    scheme: https
    bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
    tlsConfig: {caFile: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt, serverName: kubernetes}
    relabelings: [{targetLabel: job, replacement: kube-scheduler}]
    metricRelabelings: [{action: keep, sourceLabels: [__name__], regex: "(scheduler|process|go)_.*"}]
  - port: https
    scheme: https
    bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
    tlsConfig: {caFile: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt, serverName: kubernetes}
    relabelings: [{targetLabel: job, replacement: kube-controller-manager}]
    metricRelabelings: [{action: keep, sourceLabels: [__name__], regex: "(workqueue|process|go)_.*"}]
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: shepherd-nodes
  labels: {release: kube-prometheus-stack}
spec:
  namespaceSelector: {matchNames: [kube-system]}
  selector: {matchLabels: {app.kubernetes.io/name: kubelet}}
  endpoints:
  - port: https-metrics
    scheme: https
    bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
    tlsConfig: {insecureSkipVerify: true}
    relabelings: [{targetLabel: job, replacement: kube-proxy}]
    metricRelabelings: [{action: keep, sourceLabels: [__name__], regex: "(kubeproxy|rest_client|process|go)_.*"}]
  - port: https-metrics
    scheme: https
    bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
    tlsConfig: {insecureSkipVerify: true}
    relabelings: [{targetLabel: job, replacement: coredns}]
    metricRelabelings: [{action: keep, sourceLabels: [__name__], regex: "coredns_.*"}]
