package agent

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"

	"github.com/shepherd-project/shepherd/api/wire"
)

// strictServer has one Node whose labels its agent may not change, and counts
// less of it than the agent reports.
type strictServer struct {
	t        *testing.T
	node     corev1.Node
	reported []*corev1.Node
}

func (s *strictServer) RoundTrip(r *http.Request) (*http.Response, error) {
	code, answer := http.StatusOK, any(&s.node)
	switch r.Method + " " + r.URL.Path {
	case "GET /api/v1/nodes/w1":
	case "PUT /api/v1/nodes/w1":
		status := apierrors.NewForbidden(schema.GroupResource{Resource: "nodes"}, "w1", io.EOF).Status()
		status.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Status"}
		code, answer = http.StatusForbidden, status
	case "PUT /api/v1/nodes/w1/status":
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return nil, err
		}
		scheme := runtime.NewScheme()
		if err := corev1.AddToScheme(scheme); err != nil {
			return nil, err
		}
		obj, _, err := serializer.NewCodecFactory(scheme).UniversalDeserializer().Decode(body, nil, nil)
		if err != nil {
			return nil, err
		}
		node := obj.(*corev1.Node)
		s.reported = append(s.reported, node)
		counted := node.DeepCopy()
		counted.TypeMeta = s.node.TypeMeta
		counted.Annotations = map[string]string{wire.AnnotationReportedCapacity: "cpu=64"}
		answer = counted
	default:
		s.t.Errorf("request %s %s", r.Method, r.URL.Path)
	}
	body, err := json.Marshal(answer)
	return &http.Response{StatusCode: code, Header: http.Header{"Content-Type": {"application/json"}}, Body: io.NopCloser(bytes.NewReader(body)), Request: r}, err
}

// TestNodeIsReportedWhateverIsRefusedOfIt: a label or a size that only an
// administrator can give keeps nothing else back, and the log says once what to do.
func TestNodeIsReportedWhateverIsRefusedOfIt(t *testing.T) {
	server := &strictServer{t: t, node: corev1.Node{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}, ObjectMeta: metav1.ObjectMeta{Name: "w1"}}}
	client, err := newClient(server)
	if err != nil {
		t.Fatal(err)
	}
	cfg := DefaultConfig()
	cfg.NodeName = "w1"
	sizes := map[string]int64{"docker.io/library/large:latest": 1 << 30}
	for i := range 2 * reportedImages {
		sizes[fmt.Sprintf("docker.io/library/small:%d", i)] = 1 << 20
	}
	var log bytes.Buffer
	n := &nodeReporter{cfg: &cfg, client: client.Nodes(), problem: func() error { return nil }, images: func() (map[string]int64, error) { return sizes, nil }, tunnel: func() string { return "an offer" }, standing: &standing{}, logger: hclog.New(&hclog.LoggerOptions{Output: &log}),
		machine: &machine{hostname: "rack7", ip: netip.MustParseAddr("192.0.2.7"), capacity: corev1.ResourceList{"cpu": resource.MustParse("64")}}}
	for range 2 {
		if err := n.sync(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if len(server.reported) != 2 || !nodeReady(server.reported[0]) {
		t.Fatalf("%d reports", len(server.reported))
	}
	if images := server.reported[0].Status.Images; len(images) != reportedImages || images[0].SizeBytes != 1<<30 || images[0].Names[0] != "docker.io/library/large:latest" {
		t.Errorf("%d images, first %+v", len(images), images[:1])
	}
	// Its name in the cluster is how the machine is known there.
	if a := (corev1.NodeAddress{Type: corev1.NodeHostName, Address: "w1"}); !slices.Contains(server.reported[0].Status.Addresses, a) {
		t.Errorf("addresses %v", server.reported[0].Status.Addresses)
	}
	for _, want := range []string{"cannot update the Node's labels", "sheepctl annotate --overwrite node w1 shepherd.io/accepted-capacity=cpu=64"} {
		if strings.Count(log.String(), want) != 1 {
			t.Errorf("the log does not say %q once:\n%s", want, log.String())
		}
	}
}

// TestMachineGetsAnotherAddress: it keeps its own for as long as it has it.
func TestMachineGetsAnotherAddress(t *testing.T) {
	m := &machine{ip: netip.MustParseAddr("192.0.2.7")}
	if changed, err := m.readdress(nil); changed || err == nil || m.address().String() != "192.0.2.7" {
		t.Errorf("without a network: %v, %v, %v", m.address(), changed, err)
	}
	if changed, err := m.readdress([]string{"127.0.0.1:9"}); !changed || err != nil || m.address().String() != "127.0.0.1" {
		t.Errorf("the old address is gone: %v, %v, %v", m.address(), changed, err)
	}
	if changed, err := m.readdress(nil); changed || err != nil {
		t.Errorf("it has this one: %v, %v", changed, err)
	}
}
