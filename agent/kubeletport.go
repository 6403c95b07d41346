package agent

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/internal/kubeletport"
	"github.com/shepherd-project/shepherd/agent/internal/problem"
	"github.com/shepherd-project/shepherd/agent/probe"
)

const kubeletPortProblem = "KubeletPortUnavailable"

// serveKubeletPort serves metrics on Config.KubeletPort until ctx ends.
func (a *Agent) serveKubeletPort(ctx context.Context, metrics http.Handler) error {
	l, err := net.Listen("tcp4", ":"+strconv.Itoa(a.cfg.KubeletPort))
	if err != nil {
		a.problems.Report(problem.Problem{Type: kubeletPortProblem, Cause: err.Error(), Remedy: "stop the program that `ss -ltnp` shows, or change --kubelet-port"})
		return err
	}
	a.problems.Clear(kubeletPortProblem)
	return kubeletport.Serve(ctx, l, kubeletport.Config{Node: a.cfg.NodeName, Metrics: metrics, DialAPI: a.dialWithoutCertificate, Logger: a.logger.Named("metrics")})
}

// dialWithoutCertificate connects to a server, which then identifies requests by their token.
func (a *Agent) dialWithoutCertificate(ctx context.Context) (net.Conn, error) {
	config, err := a.cfg.TLS()
	if err != nil {
		return nil, err
	}
	raw, err := a.pool.DialAny(ctx)
	if err != nil {
		return nil, err
	}
	config = config.Clone()
	config.Certificates, config.GetClientCertificate, config.ClientSessionCache = nil, nil, nil
	config.ServerName, config.NextProtos = cmp.Or(config.ServerName, "localhost"), []string{"http/1.1"}
	conn := tls.Client(raw, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, err
	}
	return conn, nil
}

// metricsOf serves one collector.
func metricsOf(c prometheus.Collector) http.Handler {
	r := prometheus.NewRegistry()
	r.MustRegister(c)
	return promhttp.HandlerFor(r, promhttp.HandlerOpts{})
}

func newHealthCheck(problems *problem.Set) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "kubernetes_healthcheck", Help: "1 if the agent reports no node problem, else 0.", ConstLabels: prometheus.Labels{"name": "node-problems", "type": "healthz"},
	}, func() float64 { return float64(1 - min(len(problems.List()), 1)) })
}

func newProbeCounts() *prometheus.CounterVec {
	return prometheus.NewCounterVec(prometheus.CounterOpts{Name: "prober_probe_total", Help: "Liveness, readiness and startup probes, by result."},
		[]string{"namespace", "pod", "pod_uid", "container", "probe_type", "result"})
}

// countProbes returns what counts the probes of a container, or nil if there are no counts.
func countProbes(counts *prometheus.CounterVec, pod *corev1.Pod, container string) func(probe.Kind, error) {
	if counts == nil {
		return nil
	}
	namespace, name, uid := pod.Namespace, pod.Name, string(pod.UID)
	return func(kind probe.Kind, err error) {
		result := "successful"
		if err != nil {
			result = "failed"
		}
		counts.WithLabelValues(namespace, name, uid, container, string(kind), result).Inc()
	}
}
