package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"

	"golang.org/x/net/http2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/cluster/port"
	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
)

const (
	typeJSON     = "application/json"
	typeProtobuf = "application/vnd.kubernetes.protobuf"
)

// shipped is three of Shepherd's servers as they are shipped. The writers come
// by HTTPS, over HTTP/2.
type shipped struct {
	processes
	program, mediaType string
	extra              []string // of the daemons' command line
	urls               []string // the leader's first
	tls                *tls.Config
}

func (s *shipped) begin(ctx context.Context, dir string) error {
	var c harness.Cluster
	err := c.Start(ctx, s.program, dir, 3, append([]string{"--log-level", "warn"}, s.extra...)...)
	s.all = c.Processes()
	if err != nil {
		return err
	}
	leader, _, err := c.AwaitHealthy(ctx)
	if err != nil {
		return err
	}
	for i := range c.Servers {
		s.urls = append(s.urls, "https://"+c.Servers[(leader+i)%len(c.Servers)].Address)
	}
	s.tls, err = c.AdminTLS()
	return err
}

// newClient has one connection, on which it sends together what its writers write
// at about the same time, as etcd's gRPC client does. Go's own HTTP/2 client
// sends a request's header and its body one after the other, and takes a sixth
// of the processors from the servers that it measures.
func newClient(config *tls.Config) *http.Client {
	dialer := &tls.Dialer{Config: config.Clone()}
	dialer.Config.NextProtos = []string{http2.NextProtoTLS}
	return &http.Client{Transport: &http2.Transport{
		DisableCompression: true,
		DialTLSContext: func(ctx context.Context, network, addr string, _ *tls.Config) (net.Conn, error) {
			conn, err := dialer.DialContext(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return port.NewCoalescingConn(conn.(*tls.Conn)), nil
		},
	}}
}

func (s *shipped) load(ctx context.Context, l load) result {
	encode := encodeJSON
	if s.mediaType == typeProtobuf {
		encode = encodeProtobuf
	}
	return l.run(func(conn int) (write, error) {
		return creator(ctx, newClient(s.tls), s.urls[conn%len(s.urls)], "/api/v1/namespaces/default/configmaps", s.mediaType, encode)
	})
}

// creator connects to a server, to create objects of a collection.
func creator(ctx context.Context, c *http.Client, url, collection, mediaType string, encode func(name string, value []byte) ([]byte, error)) (write, error) {
	if _, err := get(ctx, c, url+"/readyz"); err != nil {
		return nil, err
	}
	return func(ctx context.Context, name string, value []byte) error {
		body, err := encode(name, value)
		if err != nil {
			return err
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, url+collection, bytes.NewReader(body))
		if err != nil {
			return err
		}
		req.Header.Set("Content-Type", mediaType)
		req.Header.Set("Accept", mediaType)
		_, err = do(c, req, http.StatusCreated)
		return err
	}, nil
}

func get(ctx context.Context, c *http.Client, url string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	return do(c, req, http.StatusOK)
}

func do(c *http.Client, req *http.Request, want int) ([]byte, error) {
	resp, err := c.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != want {
		err = fmt.Errorf("%s: %s", resp.Status, body)
	}
	return body, err
}

func encodeJSON(name string, value []byte) ([]byte, error) {
	return fmt.Appendf(nil, `{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":%q,"namespace":"default"},"data":{"v":%q}}`, name, value), nil
}

func encodeProtobuf(name string, value []byte) ([]byte, error) {
	raw, err := (&corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"}, Data: map[string]string{"v": string(value)},
	}).Marshal()
	if err != nil {
		return nil, err
	}
	envelope, err := (&runtime.Unknown{TypeMeta: runtime.TypeMeta{APIVersion: "v1", Kind: "ConfigMap"}, Raw: raw}).Marshal()
	return append([]byte("k8s\x00"), envelope...), err
}
