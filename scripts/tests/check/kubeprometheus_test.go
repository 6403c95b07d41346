package check

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

// kubePrometheusNames are the metrics that the dashboards, recording rules and alerts of
// kube-prometheus and of the chart kube-prometheus-stack read from Kubernetes' own components, by
// job. They leave out go_*, process_* and etcd's.
var kubePrometheusNames = map[string]string{
	"apiserver": `aggregator_unavailable_apiservice aggregator_unavailable_apiservice_total apiserver_client_certificate_expiration_seconds
		apiserver_request_sli_duration_seconds apiserver_request_terminations_total apiserver_request_total kubernetes_build_info
		rest_client_requests_total workqueue_adds_total workqueue_depth workqueue_queue_duration_seconds`,
	"kube-controller-manager": `rest_client_request_duration_seconds rest_client_requests_total workqueue_adds_total workqueue_depth
		workqueue_queue_duration_seconds`,
	"kube-scheduler": `rest_client_request_duration_seconds rest_client_requests_total scheduler_pod_scheduling_sli_duration_seconds
		scheduler_scheduling_algorithm_duration_seconds scheduler_scheduling_attempt_duration_seconds scheduler_volume_scheduling_duration_seconds`,
	"kubelet": `container_cpu_cfs_periods_total container_cpu_cfs_throttled_periods_total container_cpu_usage_seconds_total
		container_fs_reads_bytes_total container_fs_reads_total container_fs_writes_bytes_total container_fs_writes_total
		container_memory_cache container_memory_rss container_memory_swap container_memory_working_set_bytes
		container_network_receive_bytes_total container_network_receive_packets_dropped_total container_network_receive_packets_total
		container_network_transmit_bytes_total container_network_transmit_packets_dropped_total container_network_transmit_packets_total
		kubelet_certificate_manager_client_expiration_renew_errors kubelet_certificate_manager_client_ttl_seconds
		kubelet_certificate_manager_server_ttl_seconds kubelet_cgroup_manager_duration_seconds kubelet_evictions kubelet_node_config_error
		kubelet_node_name kubelet_pleg_relist_duration_seconds kubelet_pleg_relist_interval_seconds kubelet_pod_start_duration_seconds
		kubelet_pod_worker_duration_seconds kubelet_running_containers kubelet_running_pods kubelet_runtime_operations_duration_seconds
		kubelet_runtime_operations_errors_total kubelet_runtime_operations_total kubelet_server_expiration_renew_errors
		kubelet_volume_stats_available_bytes kubelet_volume_stats_capacity_bytes kubelet_volume_stats_inodes kubelet_volume_stats_inodes_free
		kubelet_volume_stats_inodes_used kubelet_volume_stats_used_bytes kubernetes_build_info rest_client_request_duration_seconds
		rest_client_requests_total storage_operation_duration_seconds storage_operation_errors_total volume_manager_total_volumes`,
	"kube-proxy": `kubeproxy_network_programming_duration_seconds kubeproxy_sync_proxy_rules_duration_seconds
		rest_client_request_duration_seconds rest_client_requests_total`,
	"coredns": `coredns_cache_entries coredns_cache_hits_total coredns_cache_misses_total coredns_cache_size coredns_dns_do_requests_total
		coredns_dns_request_count_total coredns_dns_request_do_count_total coredns_dns_request_duration_seconds coredns_dns_request_size_bytes
		coredns_dns_request_type_count_total coredns_dns_requests_total coredns_dns_response_rcode_count_total coredns_dns_response_size_bytes
		coredns_dns_responses_total`,
}

// unserved are the expected metrics without a subject here. The manual lists them.
var unserved = []struct{ jobs, names, reason string }{
	{"kube-controller-manager kube-scheduler", "rest_client_requests_total rest_client_request_duration_seconds",
		"They send no API requests, but write to the Raft log. See `shepherd_propose_seconds`."},
	{"kube-scheduler", "scheduler_volume_scheduling_duration_seconds", "Volumes and the node are chosen in one step."},
	{"kubelet", "kubelet_node_config_error", "There is no dynamic kubelet configuration."},
	{"coredns", "coredns_cache_size coredns_dns_request_count_total coredns_dns_request_do_count_total coredns_dns_request_type_count_total coredns_dns_response_rcode_count_total",
		"These are names of old CoreDNS versions. The dashboard also reads the current ones."},
	{"kube-etcd", "etcd_* grpc_server_*", "There is no etcd. The servers' Raft metrics take their place."},
}

// unservedSection is the last section of the reference page.
func unservedSection() string {
	text := "\n## Not served\n\n[kube-prometheus](monitoring.md#kube-prometheus) also reads these, which have no subject here.\n\n| job | metrics | reason |\n|---|---|---|\n"
	for _, u := range unserved {
		text += "| " + strings.ReplaceAll(u.jobs, " ", ", ") + " | `" + strings.ReplaceAll(u.names, " ", "`, `") + "` | " + u.reason + " |\n"
	}
	return text
}

func isUnserved(job, name string) bool {
	return slices.ContainsFunc(unserved, func(u struct{ jobs, names, reason string }) bool {
		return slices.Contains(strings.Fields(u.jobs), job) && slices.Contains(strings.Fields(u.names), name)
	})
}

// keptByJob returns the names that each job of the manual's ServiceMonitors keeps.
func keptByJob(t *testing.T) map[string]*regexp.Regexp {
	t.Helper()
	kept := map[string]*regexp.Regexp{"apiserver": regexp.MustCompile(""), "kubelet": regexp.MustCompile("")}
	for document := range strings.SplitSeq(manualPage(t, "kube-prometheus.yaml"), "\n---\n") {
		var monitor struct {
			Spec struct {
				Endpoints []struct {
					Relabelings, MetricRelabelings []struct{ Replacement, Regex string }
				}
			}
		}
		if err := yaml.Unmarshal([]byte(document), &monitor); err != nil {
			t.Fatal(err)
		}
		for _, e := range monitor.Spec.Endpoints {
			kept[e.Relabelings[0].Replacement] = regexp.MustCompile("^(?:" + e.MetricRelabelings[0].Regex + ")$")
		}
	}
	return kept
}

func TestKubePrometheusNamesAreServedOrListed(t *testing.T) {
	defined, kept := definedMetrics(t, productSources(t)), keptByJob(t)
	for job, names := range kubePrometheusNames {
		if kept[job] == nil {
			t.Fatalf("kube-prometheus.yaml has no job %s", job)
		}
		for name := range strings.FieldsSeq(names) {
			if served, listed := defined[name].help != "" && kept[job].MatchString(name), isUnserved(job, name); served == listed {
				t.Errorf("%s of job %s must be either served or listed as unserved: served %t, listed %t", name, job, served, listed)
			}
		}
	}
}
