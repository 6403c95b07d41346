package main

import (
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// TestServerSettingsTakeEffect gives one server values whose effect its defaults cannot have.
func TestServerSettingsTakeEffect(t *testing.T) {
	issuer, sign := startIdentityProvider(t)
	auditLog := filepath.Join(t.TempDir(), "audit")
	cases := []struct {
		name, flags string
		test        func(*testing.T, *testServer)
	}{
		{"OIDC", "--oidc-username-claim=login --oidc-username-prefix=sso: --oidc-groups-claim=teams --oidc-groups-prefix=team:",
			func(t *testing.T, s *testServer) { checkOIDCClaims(t, s, sign) }},
		{"NodePorts", "--node-port-first=8080 --node-port-last=8081", checkNodePortRange},
		{"request size", "--max-request-bytes=512Ki", checkRequestSize},
		{"bookmarks", "--bookmark-interval=100ms", checkBookmarks},
		{"watch history", "--event-ring-bytes=1Mi", checkWatchHistory},
		{"Leases", "--lease-period=10m --node-monitor-grace=1m", checkLeaseDuration},
		{"audit log", "--audit-log-bytes=64Ki --audit-log-keep=1", func(t *testing.T, s *testServer) { checkAuditRotation(t, s, auditLog) }},
	}
	flags := append(issuer, "--bootstrap", "--audit-log", auditLog)
	for _, c := range cases {
		flags = append(flags, strings.Fields(c.flags)...)
	}
	s := newServer(t, "a").run(t, flags...)
	s.awaitReady()
	eventually(t, 20*time.Second, "the first write", func() error { return created(s.post("first")) })
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) { c.test(t, s) })
	}
}

// startIdentityProvider returns the flags that name an OIDC provider, and what signs its tokens.
func startIdentityProvider(t *testing.T) (flags []string, sign func(map[string]any) (string, error)) {
	key, err := pki.NewKey()
	check(t, err)
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: key, KeyID: "1"}}, nil)
	check(t, err)
	provider := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body any = map[string]string{"issuer": "https://" + r.Host, "jwks_uri": "https://" + r.Host + "/keys"}
		if r.URL.Path == "/keys" {
			body = jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), KeyID: "1", Algorithm: "ES256"}}}
		}
		if err := json.NewEncoder(w).Encode(body); err != nil {
			t.Error(err)
		}
	}))
	t.Cleanup(provider.Close)
	ca := filepath.Join(t.TempDir(), "ca.crt")
	check(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: provider.Certificate().Raw}), 0o600))
	return []string{"--oidc-issuer-url", provider.URL, "--oidc-client-id=cluster", "--oidc-ca-file", ca}, func(claims map[string]any) (string, error) {
		maps.Copy(claims, map[string]any{"iss": provider.URL, "aud": "cluster", "sub": "17", "exp": time.Now().Add(time.Hour).Unix()})
		return jwt.Signed(signer).Claims(claims).Serialize()
	}
}

func checkOIDCClaims(t *testing.T, s *testServer, sign func(map[string]any) (string, error)) {
	whoami := func(claims map[string]any) (review *authenticationv1.SelfSubjectReview, err error) {
		config := rest.AnonymousClientConfig(readAdmin(t, s.dir).config)
		config.BearerToken, err = sign(claims)
		check(t, err)
		return kubernetes.NewForConfigOrDie(config).AuthenticationV1().SelfSubjectReviews().Create(t.Context(), &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{})
	}
	var review *authenticationv1.SelfSubjectReview
	eventually(t, 20*time.Second, "sign in", func() (err error) {
		review, err = whoami(map[string]any{"login": "developer", "teams": []string{"shop"}, "groups": []string{"other"}})
		return err
	})
	if got := review.Status.UserInfo; got.Username != "sso:developer" || !slices.Equal(got.Groups, []string{"team:shop", "system:authenticated"}) {
		t.Errorf("user = %v, want sso:developer in team:shop", got)
	}
	if _, err := whoami(map[string]any{}); !apierrors.IsUnauthorized(err) {
		t.Errorf("a token without the claim: %v, want 401", err)
	}
}

func checkNodePortRange(t *testing.T, s *testServer) {
	create := func(port int32) (*corev1.Service, error) {
		return s.clientset(t).CoreV1().Services("default").Create(t.Context(), &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{GenerateName: "s"},
			Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeNodePort, Ports: []corev1.ServicePort{{Port: 80, NodePort: port}}},
		}, metav1.CreateOptions{})
	}
	for _, port := range []int32{8079, 8082, 30000} {
		if _, err := create(port); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), "8080-8081") {
			t.Errorf("port %d: %v, want an error that names the range", port, err)
		}
	}
	var ports []int32
	for range 2 {
		service, err := create(0)
		check(t, err)
		ports = append(ports, service.Spec.Ports[0].NodePort)
	}
	slices.Sort(ports)
	if !slices.Equal(ports, []int32{8080, 8081}) {
		t.Errorf("allocated ports = %v, want 8080 and 8081", ports)
	}
	if _, err := create(0); err == nil || !strings.Contains(err.Error(), "range is full") {
		t.Errorf("a third Service: %v, want a full range", err)
	}
}

func (s *testServer) createOfSize(t *testing.T, size int) (*corev1.ConfigMap, error) {
	return s.clientset(t).CoreV1().ConfigMaps("default").Create(t.Context(), &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "m"}, Data: map[string]string{"k": strings.Repeat("x", size)},
	}, metav1.CreateOptions{})
}

func checkRequestSize(t *testing.T, s *testServer) {
	_, err := s.createOfSize(t, 511<<10)
	check(t, err)
	if _, err := s.createOfSize(t, 513<<10); !apierrors.IsRequestEntityTooLargeError(err) {
		t.Errorf("513 KiB: %v, want 413", err)
	}
}

// checkBookmarks would get two at most with the default interval.
func checkBookmarks(t *testing.T, s *testServer) {
	w, err := s.clientset(t).CoreV1().Pods("default").Watch(t.Context(), metav1.ListOptions{AllowWatchBookmarks: true, TimeoutSeconds: ptr.To[int64](90)})
	check(t, err)
	defer w.Stop()
	for i := range 4 {
		if e := <-w.ResultChan(); e.Type != watch.Bookmark {
			t.Fatalf("event %d = %v, want a bookmark", i, e)
		}
	}
}

func checkWatchHistory(t *testing.T, s *testServer) {
	var revisions []string
	for range 8 {
		m, err := s.createOfSize(t, 256<<10)
		check(t, err)
		revisions = append(revisions, m.ResourceVersion)
	}
	admin := readAdmin(t, s.dir)
	firstEvent := func(revision string) string {
		var event struct{ Type string }
		stream := admin.want(http.StatusOK, s, "GET /api/v1/configmaps?watch=true&resourceVersion="+revision)
		check(t, json.NewDecoder(stream).Decode(&event))
		return event.Type
	}
	recent, old := firstEvent(revisions[6]), firstEvent(revisions[0]) // 256 KiB and 1.75 MiB ago
	if recent != "ADDED" || old != "ERROR" {
		t.Errorf("the watch from a recent revision begins with %s, and that from an old one with %s", recent, old)
	}
}

func checkLeaseDuration(t *testing.T, s *testServer) {
	client, agent := s.clientset(t), s.agentClient("w")
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "w"}}
	node.Status.NodeInfo.ContainerRuntimeVersion = "shepherd://test" // other nodes renew their own Leases
	_, err := client.CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{})
	check(t, err)
	eventually(t, 20*time.Second, "the Lease", func() error {
		res, err := agent.Post("https://"+s.address+wire.PathHeartbeat, "application/json", strings.NewReader("{}"))
		check(t, err)
		check(t, res.Body.Close())
		lease, err := client.CoordinationV1().Leases(corev1.NamespaceNodeLease).Get(t.Context(), "w", metav1.GetOptions{})
		if err == nil && *lease.Spec.LeaseDurationSeconds != 660 {
			t.Errorf("duration = %d s, want the period plus the grace, 660 s", *lease.Spec.LeaseDurationSeconds)
		}
		return err
	})
}

func checkAuditRotation(t *testing.T, s *testServer, path string) {
	secrets := s.clientset(t).CoreV1().Secrets("default")
	for range 1000 {
		_, err := secrets.List(t.Context(), metav1.ListOptions{})
		check(t, err)
	}
	eventually(t, 20*time.Second, "the audit log", func() error {
		files, err := filepath.Glob(path + "*")
		check(t, err)
		if !slices.Equal(files, []string{path, path + ".1"}) {
			return fmt.Errorf("files = %v, want the log and one rotated file", files)
		}
		info, err := os.Stat(path + ".1")
		if err == nil && info.Size() > 64<<10 {
			t.Errorf("the rotated file has %d bytes, want 64 KiB at most", info.Size())
		}
		return err
	})
}

func TestHealthPortSetting(t *testing.T) {
	solo := newLab(t).agent("solo")
	solo.run(t, "--mode=standalone", "--name=solo", "--advertise", solo.machine.IP, "--health-port=8099")
	client := http.Client{Transport: &http.Transport{DialContext: solo.machine.Dial, DisableKeepAlives: true}}
	eventually(t, 20*time.Second, "the health port", func() error {
		res, err := client.Get("http://" + solo.machine.IP + ":8099/healthz")
		if err != nil {
			return err
		}
		defer res.Body.Close()
		if res.StatusCode != http.StatusOK {
			return errors.New(res.Status)
		}
		return nil
	})
	_, err := client.Get("http://" + solo.machine.IP + ":10256/healthz")
	if !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("the default port: %v, want a refused connection", err)
	}
}

// TestMaxParallelPulls has a registry that never responds, so that each pull keeps its slot.
func TestMaxParallelPulls(t *testing.T) {
	const limit = 5 // above the default
	l := newLab(t)
	solo := l.agent("solo")
	listener, err := solo.machine.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	var pulls atomic.Int32
	registry := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/manifests/") {
			pulls.Add(1)
			defer pulls.Add(-1)
			<-r.Context().Done()
		}
	})}}
	registry.Start()
	t.Cleanup(registry.Close)
	s := &testServer{name: "solo", dir: solo.dir, address: solo.machine.IP + ":9876", desk: l.desk}
	s.process = solo.run(t, "--mode=standalone", "--name=solo", "--advertise", s.address,
		"--insecure-registries", listener.Addr().String(), fmt.Sprint("--max-parallel-pulls=", limit)).process
	s.awaitReady()
	for i := range limit + 2 {
		pod := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("p", i)},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: fmt.Sprintf("%s/image%d:1", listener.Addr(), i)}}},
		}
		eventually(t, 20*time.Second, pod.Name, func() error {
			_, err := s.clientset(t).CoreV1().Pods("default").Create(t.Context(), pod, metav1.CreateOptions{})
			return err
		})
	}
	eventually(t, 20*time.Second, "concurrent pulls", func() error {
		if n := pulls.Load(); n != limit {
			return fmt.Errorf("%d, want %d", n, limit)
		}
		return nil
	})
}
