package findings

import (
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	storagev1 "k8s.io/api/storage/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

func decode[T any](t *testing.T, objects ...string) (all []*T) {
	t.Helper()
	for _, text := range objects {
		all = append(all, new(T))
		if err := yaml.Unmarshal([]byte(text), all[len(all)-1]); err != nil {
			t.Fatalf("%s: %v", text, err)
		}
	}
	return all
}

const siteURL = "http://shop.test/"

// shop has the site shop.test with one pod on w0, and in another namespace a database with a local volume on w1.
func shop(t *testing.T) *State {
	s := healthy()
	for _, n := range s.Nodes {
		n.Status.Allocatable[corev1.ResourcePods] = apiresource.MustParse("10")
	}
	s.Controllers = decode[Controller](t,
		`{kind: Deployment, metadata: {name: web, namespace: shop, uid: web}, spec: {replicas: 1, template: {metadata: {labels: {app: web}}}}}`,
		`{kind: StatefulSet, metadata: {name: db, namespace: data, uid: db}, spec: {replicas: 1}}`)
	s.Pods = decode[corev1.Pod](t,
		`{metadata: {name: web-1, namespace: shop, labels: {app: web}, ownerReferences: [{kind: Deployment, name: web, uid: web, controller: true}]}, spec: {nodeName: w0}}`,
		`{metadata: {name: db-0, namespace: data, ownerReferences: [{kind: StatefulSet, name: db, uid: db, controller: true}]},
    spec: {nodeName: w1, volumes: [{persistentVolumeClaim: {claimName: files}}]}}`)
	s.Pods[0].Status, s.Pods[1].Status = running, running
	s.Volumes = decode[corev1.PersistentVolume](t, `{spec: {claimRef: {namespace: data, name: files}}, status: {phase: Bound}}`)
	s.Volumes[0].Spec.NodeAffinity = resource.OnNode("w1")
	s.Services = decode[corev1.Service](t, `{metadata: {name: web, namespace: shop}, spec: {selector: {app: web}}}`)
	s.EndpointSlices = decode[discoveryv1.EndpointSlice](t, `{metadata: {namespace: shop, labels: {kubernetes.io/service-name: web}}, endpoints: [{nodeName: w0}]}`)
	s.IngressClasses = decode[networkingv1.IngressClass](t, `{metadata: {name: shepherd}, spec: {controller: `+wire.IngressController+`}}`)
	s.Ingresses = decode[networkingv1.Ingress](t, `{metadata: {name: web, namespace: shop}, status: {loadBalancer: {ingress: [{ip: 10.0.0.50}]}},
    spec: {ingressClassName: shepherd, rules: [{host: shop.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}}`)
	s.Probes = map[string]Probe{siteURL: {Address: "10.0.0.50", Code: 200, Reached: true}}
	return s
}

func (s *State) lose(node int) {
	wire.SetVerdict(s.Nodes[node], wire.Unreachable, now)
	s.Responses["node/"+s.Nodes[node].Name].Err = errors.New("dial tcp 10.0.0.1:1: i/o timeout")
	s.node(1 - node).Peers[0] = wire.Probe{Target: s.Nodes[node].Name, Failed: true}
	if node == 0 {
		s.EndpointSlices = nil
	}
}

// outline has each cause with its symptoms in brackets.
func outline(r *Report) string {
	var causes []string
	for _, f := range r.Findings {
		text := fmt.Sprint(f.Status, " ", f.Check, " ", f.Subject)
		for _, s := range f.Symptoms {
			text += " [" + s.Check + " " + s.Subject + "]"
		}
		if f.Planned {
			text += " planned"
		}
		causes = append(causes, text)
	}
	return strings.Join(causes, ", ")
}

func TestOutages(t *testing.T) {
	const siteDown, dbDown = "failed site host/shop.test", "failed node node/w1 [workload statefulset/data/db] [capacity node/w0]"
	probe := func(p Probe) func(*State) { return func(s *State) { s.Probes[siteURL] = p } }
	claim := func(text string) func(*State) {
		return func(s *State) {
			s.StorageClasses = decode[storagev1.StorageClass](t, `{metadata: {name: local}, volumeBindingMode: WaitForFirstConsumer}`)
			s.Claims = decode[corev1.PersistentVolumeClaim](t, `{metadata: {name: files, namespace: data}, status: {phase: Pending}, spec: `+text+`}`)
		}
	}
	killServer := func(s *State) {
		s.Status.Members[1] = wire.Member{Name: "s1", Role: wire.RoleVoter, Detail: "dial tcp 10.0.0.2:7400: connection refused", Cause: wire.CauseRefused}
		s.Responses["server/s1"] = &Response{Err: errors.New("no response")}
		s.Responses["server/s0"].Reaches["s1"] = false
	}
	const serverDown = "failed server server/s1 [server-links server/s0] [quorum cluster]"
	images := func(nodes ...int) func(*State) {
		return func(s *State) {
			s.ImportedImages = "docker.io/library/shop:1@sha256:ab\n"
			for _, i := range nodes {
				s.Nodes[i].Status.Images = []corev1.ContainerImage{{Names: []string{"shop:1", "docker.io/library/shop:1"}}}
			}
		}
	}
	for name, c := range map[string]struct {
		spoil      func(*State)
		want, says string // says is in the first finding
	}{
		"healthy": {func(*State) {}, "", ""},
		"a typo in the selector": {func(s *State) { s.Services[0].Spec.Selector["app"], s.EndpointSlices = "wbe", nil },
			siteDown, "its selector app=wbe matches no pod; the nearest is app=web"},
		"a typo in its key": {func(s *State) { s.Services[0].Spec.Selector, s.EndpointSlices = map[string]string{"ap": "web"}, nil }, siteDown, "no pod has the label ap"},
		"no Service":        {func(s *State) { s.Services = nil }, siteDown, "it does not exist"},
		"scaled to zero":    {func(s *State) { s.Controllers[0].Spec.Replicas, s.Pods, s.EndpointSlices = 0, s.Pods[1:], nil }, siteDown, "it is scaled to zero"},
		"a first start": {func(s *State) {
			s.Pods[0].CreationTimestamp, s.Pods[0].Status, s.EndpointSlices = metav1.NewTime(now), corev1.PodStatus{}, nil
		}, siteDown + " planned", "none of its pods is ready"},
		"a start that fails": {func(s *State) { s.Pods[0].Status, s.EndpointSlices = corev1.PodStatus{}, nil },
			"failed workload deployment/shop/web [site host/shop.test]", "the site shop.test is down"},
		"a wrong port":         {probe(Probe{Code: 502}), siteDown, "responds with 502 Bad Gateway"},
		"a password":           {probe(Probe{Code: 401}), "", ""},
		"a site that hangs":    {probe(Probe{Error: "timeout", Reached: true}), siteDown, "has stopped responding"},
		"a firewall before it": {probe(Probe{Error: "timeout"}), "warning site host/shop.test", "the leader gets no response"},
		"a site that is not probed": {func(s *State) {
			s.Probes[siteURL], s.Ingresses[0].Annotations = Probe{Code: 500}, map[string]string{"shepherd.io/probe-path": "none"}
		}, "", ""},
		"the database's node": {func(s *State) { s.lose(1) }, dbDown, "statefulset/data/db is down until node w1 returns, which has the local volume of its claim files"},
		"its pod is evicted":  {func(s *State) { s.lose(1); s.Pods[1].DeletionTimestamp = new(metav1.NewTime(now)) }, dbDown, "until node w1 returns"},
		"its next pod waits":  {func(s *State) { s.lose(1); s.Pods[1].Spec.NodeName, s.Pods[1].Status = "", corev1.PodStatus{} }, dbDown, "until node w1 returns"},
		"a silent node": {func(s *State) { s.Silent = map[string]time.Duration{"w1": 16 * time.Second} },
			"failed node node/w1 [capacity node/w0]", "statefulset/data/db keeps its data (claim files) on a local volume"},
		"both nodes": {func(s *State) { s.lose(1); s.lose(0) },
			"failed node node/w0 [site host/shop.test] [workload deployment/shop/web], failed node node/w1 [workload statefulset/data/db]", "the site shop.test is down"},
		"a drained node":      {func(s *State) { s.lose(1); s.Nodes[1].Spec.Unschedulable = true }, dbDown + " planned", ""},
		"one that stays away": {func(s *State) { s.lose(1); s.Nodes[1].Spec.Unschedulable, s.Now = true, now.Add(16*time.Minute) }, dbDown, ""},
		"a drill that takes the site down": {func(s *State) { s.lose(0); s.Maintenance = true },
			"failed node node/w0 [site host/shop.test] [workload deployment/shop/web] [capacity node/w1]", ""},
		"a dead server":   {killServer, serverDown, "it does not respond to the other servers"},
		"an upgrade":      {func(s *State) { killServer(s); s.Maintenance = true }, serverDown + " planned", ""},
		"no leader":       {func(s *State) { killServer(s); s.Status.Leader, s.Status.Message = "", "wait" }, "failed quorum cluster [server-links server/s0] [server server/s1]", ""},
		"a wrong class":   {claim("{storageClassName: fast}"), "warning claim pvc/data/files", "there is no StorageClass fast"},
		"an unused claim": {claim("{storageClassName: local}"), "", ""},
		"a claim that a pod waits for": {func(s *State) {
			claim("{storageClassName: fast}")(s)
			s.Volumes, s.Pods[1].Spec.NodeName, s.Pods[1].Status = nil, "", corev1.PodStatus{}
		}, "failed claim pvc/data/files [workload statefulset/data/db]", "statefulset/data/db is down"},
		"a pending LoadBalancer": {func(s *State) { s.Services[0].Spec.Type = corev1.ServiceTypeLoadBalancer }, "failed load-balancer service/shop/web", "still Pending"},
		"a new LoadBalancer": {func(s *State) {
			s.Services[0].Spec.Type, s.Services[0].CreationTimestamp = corev1.ServiceTypeLoadBalancer, metav1.NewTime(now)
		}, "", ""},
		"two copies of an image": {images(0, 1), "", ""},
		"one copy":               {images(1), "warning image image/shop:1", "node w1 has its only copy"},
		"external authentication": {func(s *State) {
			s.Services[0].Spec.Ports = []corev1.ServicePort{{Port: 80}}
			s.Ingresses[0].Annotations, s.Probes[siteURL] = map[string]string{"nginx.ingress.kubernetes.io/auth-url": "http://web/auth"}, Probe{Code: 401}
		}, "", ""},
		"a redirect without a backend": {func(s *State) {
			s.Services = nil
			s.Ingresses[0].Annotations, s.Probes[siteURL] = map[string]string{"nginx.ingress.kubernetes.io/permanent-redirect": "https://new.test"}, Probe{Code: 301}
		}, "", ""},
		"one that a namespace has imported": {func(s *State) {
			item := imported.Item{Repository: "cluster.local/shop/web", Tag: "1", Digest: "sha256:ab"}
			unused := imported.Item{Repository: item.Repository, Tag: "0", Digest: "sha256:cd"}
			s.ImageCatalogs = map[string]imported.Catalog{"shop": {Items: []imported.Item{unused, item}}}
			s.Nodes[0].Status.Images = []corev1.ContainerImage{{Names: []string{item.Build().String()}}, {Names: []string{unused.Build().String()}}}
			s.Pods[0].Spec.Containers = []corev1.Container{{Image: item.Name().String()}}
		}, "warning image image/cluster.local/shop/web:1", "node w0 has its only copy"},
		"one that was imported on its node": {func(s *State) {
			images(0)(s)
			s.ImportedImages, s.Pods[0].Spec.Containers = "", []corev1.Container{{Image: "shop:1", ImagePullPolicy: corev1.PullNever}}
		}, "warning image image/shop:1", "node w0 has its only copy"},
		"an unsupported annotation": {func(s *State) {
			s.Ingresses[0].Annotations, s.Probes[siteURL] = map[string]string{"nginx.ingress.kubernetes.io/server-snippet": "deny all;"}, Probe{Code: 503}
		}, "failed ingress ingress/shop/web [site host/shop.test]", "server-snippet"},
	} {
		s := shop(t)
		c.spoil(s)
		r := Judge(s)
		if got := outline(r); got != c.want {
			t.Errorf("%s:\ngot  %s\nwant %s", name, got, c.want)
			continue
		}
		keys, siteFails := map[string]bool{}, false
		for f := range r.All() {
			if keys[f.Key] || strings.Contains(f.Message, "dial tcp") || f.Effect == "" || f.Remedy == "" {
				t.Errorf("%s: a repeated key, a raw error, or no effect or remedy: %+v", name, f)
			}
			keys[f.Key], siteFails = true, siteFails || f.Rank == rankSite
		}
		if c.says != "" && !strings.Contains(r.Findings[0].Message+"\n"+r.Findings[0].Effect, c.says) {
			t.Errorf("%s: want %q in %+v", name, c.says, r.Findings[0])
		}
		if (r.Sites[0].Status == Failed) != siteFails {
			t.Errorf("%s: the site is %s, against the findings", name, r.Sites[0].Status)
		}
		if !reflect.DeepEqual(r, Judge(s)) {
			t.Errorf("%s: a second judgement differs", name)
		}
		// A client that gets the report from the leader comes to the same result.
		client := &State{Now: s.Now, Maintenance: s.Maintenance, Status: s.Status, Responses: s.Responses, Nodes: s.Nodes, Base: viaJSON(t, r)}
		if got := outline(Judge(client)); got != c.want {
			t.Errorf("%s: a client gets %s", name, got)
		}
	}
}

func viaJSON(t *testing.T, r *Report) (out *Report) {
	text, err := json.Marshal(r)
	if err == nil {
		err = json.Unmarshal(text, &out)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func TestReplacedPodsAreNoProblem(t *testing.T) {
	s := shop(t)
	endpoints, next := s.EndpointSlices, s.Pods[0].DeepCopy()
	s.lose(0)
	next.Name, next.Spec.NodeName = "web-2", "w1"
	s.Pods, s.EndpointSlices = append(s.Pods, next), endpoints
	if got, want := outline(Judge(s)), "failed node node/w0 [capacity node/w1]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestCostOfEachMachine(t *testing.T) {
	s := shop(t)
	s.Status.Members[2].Healthy, s.ImportedImages = false, "shop:1@sha256:ab"
	s.Nodes[0].Status.Images = []corev1.ContainerImage{{Names: []string{"shop:1"}}}
	s.Nodes[0].Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "10.0.0.50"}}
	var got []string
	for _, m := range Judge(s).Machines {
		for _, loss := range m.Losses {
			got = append(got, fmt.Sprint(m.Name, " ", loss.Kind, " ", loss.Subject, " ", loss.Lasting))
		}
	}
	want := []string{"w1 volume pvc/data/files true", "s0 quorum cluster true", "s1 quorum cluster true",
		"w0 image image/shop:1 true", "w0 address node/w0 true", "w0 replica deployment/shop/web false"}
	if !slices.Equal(got, want) {
		t.Errorf("losses = %q, want %q", got, want)
	}
}

func TestSingleNodeDiskMovesOnlyWithFencing(t *testing.T) {
	for lease, lasting := range map[string]bool{"": true, "6s": false} {
		s := shop(t)
		web := s.Pods[0]
		web.Annotations, web.Spec.Volumes = map[string]string{wire.AnnotationFence: lease}, s.Pods[1].Spec.Volumes
		s.Claims = decode[corev1.PersistentVolumeClaim](t, `{metadata: {name: files, namespace: shop}, spec: {volumeName: disk}}`)
		s.Volumes = decode[corev1.PersistentVolume](t, `{metadata: {name: disk}, spec: {accessModes: [ReadWriteOnce], csi: {driver: disks}}}`)
		var got []bool
		for _, m := range Judge(s).Machines {
			for _, loss := range m.Losses {
				if loss.Subject == "deployment/shop/web" {
					got = append(got, loss.Lasting)
				}
			}
		}
		if !slices.Equal(got, []bool{lasting}) {
			t.Errorf("with the lease %q, the losses are lasting: %v, want %v", lease, got, lasting)
		}
	}
}

func TestUsersSeeOnlyWhatTheyMayList(t *testing.T) {
	s := shop(t)
	s.lose(0)
	s.lose(1)
	r := viaJSON(t, Judge(s))
	for name, c := range map[string]struct {
		may          func(resource, namespace string) bool
		want, hidden string
	}{
		"nobody":   {func(string, string) bool { return false }, "", "shop data w0 w1 s1"},
		"a tenant": {func(_, namespace string) bool { return namespace == "shop" }, "failed workload deployment/shop/web [site host/shop.test]", "data/ files w1 s1 node:"},
		"no Ingresses": {func(resource, _ string) bool { return resource != ingressResource },
			"failed node node/w0 [workload deployment/shop/web], failed node node/w1 [workload statefulset/data/db]", "shop.test voters"},
		"only nodes": {func(resource, _ string) bool { return resource == "nodes" }, "", "shop data"},
	} {
		part := r.For("", c.may, false)
		if got := outline(part); got != c.want || !part.Partial {
			t.Errorf("%s: got %q, partial %t; want %q", name, got, part.Partial, c.want)
		}
		for word := range strings.FieldsSeq(c.hidden) {
			if text := fmt.Sprintf("%+v", part); strings.Contains(text, word) {
				t.Errorf("%s learns of %s: %s", name, word, text)
			}
		}
	}
	s.Status.Leader, s.Status.Message = "", "start s1"
	if got := Judge(s).For("", func(string, string) bool { return false }, false); outline(got) != "failed quorum cluster" || strings.Contains(fmt.Sprint(got), "s1") {
		t.Errorf("without a leader, any user gets %+v", got)
	}
	all := func(string, string) bool { return true }
	if got := r.For("", all, true); !reflect.DeepEqual(got, r) {
		t.Errorf("an administrator gets %+v, want %+v", got, r)
	}
	if got := r.For("data", all, true); len(got.Sites) != 0 || len(got.Workloads) != 1 {
		t.Errorf("one namespace has %+v", got)
	}
}

func TestSitesOfTheGatewayAPI(t *testing.T) {
	s := shop(t)
	s.Ingresses = nil
	s.Probes["https://shop.test/"] = Probe{Code: 200}
	s.GatewayClasses = decode[gatewayv1.GatewayClass](t, `{metadata: {name: c}, spec: {controllerName: `+wire.IngressController+`}}`)
	s.Gateways = decode[gatewayv1.Gateway](t, `{metadata: {namespace: edge, name: main}, status: {addresses: [{value: 10.0.0.50}]}, spec: {gatewayClassName: c, listeners: [{protocol: TCP},
    {name: web, protocol: HTTPS, port: 443, hostname: "*.test", allowedRoutes: {namespaces: {from: All}}, tls: {certificateRefs: [{namespace: private, name: key}]}}]}}`)
	route := func(namespace, host, parent, accepted string) string {
		return fmt.Sprintf(`{metadata: {namespace: %s, name: r}, spec: {hostnames: [%s], parentRefs: [%s], rules: [{backendRefs: [{name: web}, {name: db, namespace: data}]}]},
    status: {parents: [{parentRef: %[3]s, conditions: [{type: Accepted, status: %q}]}]}}`, namespace, host, parent, accepted)
	}
	s.HTTPRoutes = decode[gatewayv1.HTTPRoute](t, route("shop", "shop.test", "{namespace: edge, name: main}", "True"),
		route("edge", "refused.test", "{name: main}", "False"), route("other", "other.test", "{name: main}", "True"))
	s.Certificate = func(namespace, secret string) (*x509.Certificate, error) {
		t.Errorf("the Secret %s/%s was read without a grant", namespace, secret)
		return nil, errors.New("no")
	}
	var got []string
	for _, site := range Judge(s).Sites {
		got = append(got, fmt.Sprint(site.Kind, " ", site.Host, site.Addresses, site.Services, " ", site.Status, " ", site.URL))
	}
	if want := []string{"Gateway *.test[10.0.0.50] [] ok ", "HTTPRoute shop.test[10.0.0.50] [web] ok https://shop.test/"}; !slices.Equal(got, want) {
		t.Errorf("sites = %q, want %q", got, want)
	}
}

func TestHeadlines(t *testing.T) {
	for message, want := range map[string][2]string{
		"2 of 3 voters are healthy": {"2 of 3 voters are healthy", ""},
		`Image pull fails: shop:1: Get "https://r.test/v2/": dial tcp: no such host`: {"Image pull fails: shop:1", `Get "https://r.test/v2/": dial tcp: no such host`},
		"context deadline exceeded": {"a request got no response", "context deadline exceeded"},
	} {
		if head, detail := headline(message); [2]string{head, detail} != want {
			t.Errorf("%s: got %q, %q", message, head, detail)
		}
	}
}
