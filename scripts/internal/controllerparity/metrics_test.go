package controllerparity

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

const metricsAPI = "metrics.k8s.io/v1beta1"

// serveMetrics gives Kubernetes the resource metrics that Shepherd gets from its agents.
func (k *kubernetes) serveMetrics() error {
	mux := http.NewServeMux()
	mux.HandleFunc("/apis/"+metricsAPI, func(w http.ResponseWriter, _ *http.Request) {
		pods := object{"name": "pods", "kind": "PodMetrics", "namespaced": true, "verbs": []string{"list"}}
		k.respond(w, object{"kind": "APIResourceList", "groupVersion": metricsAPI, "resources": []any{pods}})
	})
	mux.HandleFunc("/apis/"+metricsAPI+"/namespaces/{namespace}/pods", k.servePodMetrics)
	server := httptest.NewUnstartedServer(mux)
	server.EnableHTTP2 = true
	server.StartTLS()
	k.t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})

	r := &run{cluster: k, namespace: markerNamespace}
	alias := r.parse("", "{metadata: {name: metrics}, spec: {type: ExternalName, externalName: localhost}}")
	if err := r.send("POST", kinds["Service"].path(markerNamespace), alias); err != nil {
		return err
	}
	service := object{"namespace": markerNamespace, "name": "metrics", "port": server.Listener.Addr().(*net.TCPAddr).Port}
	spec := object{
		"group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100,
		"service": service, "insecureSkipTLSVerify": true,
	}
	registration := object{"metadata": object{"name": "v1beta1.metrics.k8s.io"}, "spec": spec}
	if err := r.send("POST", "/apis/apiregistration.k8s.io/v1/apiservices", registration); err != nil {
		return err
	}
	return daemons.Poll(k.ctx, func() error { return r.send("GET", "/apis/"+metricsAPI, nil) })
}

func (k *kubernetes) servePodMetrics(w http.ResponseWriter, request *http.Request) {
	selector, err := labels.Parse(request.FormValue("labelSelector"))
	k.mu.Lock()
	r := k.runs[request.PathValue("namespace")]
	k.mu.Unlock()
	if err != nil || r == nil {
		http.Error(w, "bad selector or namespace", http.StatusBadRequest)
		return
	}
	objects, _ := k.objects(r.namespace)
	pods := ofKind(objects, "Pod")
	usage := cpuUsage(pods, r.load.Load())
	var items []any
	for _, pod := range pods {
		if usage[pod.name()] == nil || !selector.Matches(labels.Set{"app": pod.label("app")}) {
			continue
		}
		var containers []any
		for name, used := range usage[pod.name()] {
			containers = append(containers, object{"name": name, "usage": object{"cpu": fmt.Sprint(used, "m")}})
		}
		metadata := object{"name": pod.name(), "labels": pod.get("metadata.labels")}
		items = append(items, object{"metadata": metadata, "timestamp": r.ago(0), "window": "1s", "containers": containers})
	}
	k.respond(w, object{"kind": "PodMetricsList", "apiVersion": metricsAPI, "items": items})
}

func (k *kubernetes) respond(w http.ResponseWriter, body object) {
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(body); err != nil {
		k.t.Logf("send metrics: %v", err)
	}
}
