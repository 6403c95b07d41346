package kubeletport

import (
	"crypto/tls"
	"fmt"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/client-go/util/cert"
)

// renewBefore is how long before its expiry a certificate is replaced. It lasts a year.
const renewBefore = 180 * 24 * time.Hour

var ttlDesc = prometheus.NewDesc("kubelet_certificate_manager_server_ttl_seconds", "Time until the certificate of the kubelet port expires.", nil, nil)

// Certificate is the port's certificate. It is created and renewed when it is used.
// It is a prometheus.Collector, and safe for concurrent use.
//
// It is self-signed. Nodes report their own addresses, so with one from the cluster CA a node
// could pose as a server.
type Certificate struct {
	node     string
	failures prometheus.Counter

	mu      sync.Mutex
	current *tls.Certificate
}

// NewCertificate returns the certificate of a node.
func NewCertificate(node string) *Certificate {
	return &Certificate{node: node, failures: prometheus.NewCounter(prometheus.CounterOpts{
		Name: "kubelet_server_expiration_renew_errors", Help: "Failed attempts to create the certificate of the kubelet port.",
	})}
}

// get is tls.Config.GetCertificate. After a failed renewal the previous certificate stays in use.
func (c *Certificate) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current != nil && time.Until(c.current.Leaf.NotAfter) > renewBefore {
		return c.current, nil
	}
	pair, err := selfSigned(c.node)
	if err == nil {
		c.current = &pair
		return c.current, nil
	}
	c.failures.Inc()
	if c.current == nil {
		return nil, fmt.Errorf("create the certificate of the kubelet port: %w", err)
	}
	return c.current, nil
}

func selfSigned(node string) (tls.Certificate, error) {
	certPEM, keyPEM, err := cert.GenerateSelfSignedCertKey(node, nil, nil)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(certPEM, keyPEM)
}

// Describe implements prometheus.Collector.
func (c *Certificate) Describe(ch chan<- *prometheus.Desc) {
	ch <- ttlDesc
	c.failures.Describe(ch)
}

// Collect implements prometheus.Collector. It renews the certificate too, because a scraper may
// keep one connection for years.
func (c *Certificate) Collect(ch chan<- prometheus.Metric) {
	if current, err := c.get(nil); err == nil { // else failures shows it
		ch <- prometheus.MustNewConstMetric(ttlDesc, prometheus.GaugeValue, time.Until(current.Leaf.NotAfter).Seconds())
	}
	c.failures.Collect(ch)
}
