package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/cluster/backup"
)

// memoryGroup is a cgroup with a memory limit, in version 1 or 2.
type memoryGroup struct {
	t          *testing.T
	dir, limit string
}

func newMemoryGroup(t *testing.T, bytes int) *memoryGroup {
	t.Helper()
	g, root := &memoryGroup{t: t, limit: "memory.limit_in_bytes"}, "/sys/fs/cgroup/memory"
	if _, err := os.Stat("/sys/fs/cgroup/cgroup.controllers"); err == nil {
		g.limit, root = "memory.max", "/sys/fs/cgroup"
	}
	var err error
	if g.dir, err = os.MkdirTemp(root, "shepherd-test-"); err != nil {
		t.Skipf("a memory limit needs root and the memory cgroup: %v", err)
	}
	t.Cleanup(func() { eventually(t, 5*time.Second, "remove the cgroup", func() error { return os.Remove(g.dir) }) })
	g.setLimit(bytes)
	return g
}

func (g *memoryGroup) setLimit(bytes int) {
	if err := os.WriteFile(filepath.Join(g.dir, g.limit), []byte(strconv.Itoa(bytes)), 0); err != nil {
		g.t.Fatal(err)
	}
}

// enter makes a command start in the cgroup.
func (g *memoryGroup) enter(cmd *exec.Cmd) {
	cmd.Args = append([]string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, g.dir, cmd.Path}, cmd.Args[1:]...)
	cmd.Path = "/bin/sh"
}

// limitedServer is a server with a memory limit, and a client that keeps its HTTP/2 connections.
type limitedServer struct {
	*testServer
	group *memoryGroup
	http  *http.Client
	// bearer, if set, is the token of its calls.
	bearer string
}

func newLimitedServer(t *testing.T) *limitedServer {
	return limited(t, newServer(t, "a"), "--bootstrap")
}

func limited(t *testing.T, server *testServer, args ...string) *limitedServer {
	return limitedTo(t, 1<<30, server, args...)
}

// limitedTo starts a server in a cgroup of its own.
func limitedTo(t *testing.T, bytes int, server *testServer, args ...string) *limitedServer {
	s := &limitedServer{testServer: server, group: newMemoryGroup(t, bytes)}
	s.runAs(t, s.group.enter, append(args,
		"--request-timeout=10m", "--decision-timeout=10m", "--watch-write-timeout=10m")...) // a flood on a busy machine is slow
	s.awaitReady()
	s.http = s.client()
	transport := s.http.Transport.(*http.Transport)
	s.http.Timeout, transport.DisableKeepAlives, transport.ForceAttemptHTTP2 = 0, false, true
	transport.TLSClientConfig.NextProtos = []string{"h2"}
	t.Cleanup(transport.CloseIdleConnections)
	s.all(1, call{path: "/version"})
	return s
}

// call is a request; %d in its path and body stands for its number. least is the size of a whole response.
type call struct {
	method, path, media, body string
	least                     int64
}

// send sends a call once.
func (s *limitedServer) send(c call, i int) (*http.Response, error) {
	numbered := strings.NewReplacer("%d", strconv.Itoa(i)).Replace
	req, err := http.NewRequestWithContext(s.t.Context(), c.method, "https://"+s.address+numbered(c.path), strings.NewReader(numbered(c.body)))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept", c.media)
	if c.body != "" {
		req.Header = http.Header{"Content-Type": {c.media}}
	}
	if s.bearer != "" {
		req.Header.Set("Authorization", "Bearer "+s.bearer)
	}
	return s.http.Do(req)
}

// open sends a call again after 429, as clients do.
func (s *limitedServer) open(c call, i int) (*http.Response, error) {
	for {
		resp, err := s.send(c, i)
		if err != nil || resp.StatusCode < http.StatusMultipleChoices {
			return resp, err
		}
		text, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != http.StatusTooManyRequests {
			return nil, errors.Join(fmt.Errorf("%s: %.300s", resp.Status, text), err)
		}
		<-time.After(time.Second) // its Retry-After
	}
}

// all sends n calls at once.
func (s *limitedServer) all(n int, c call) {
	s.t.Helper()
	s.each(n, c.method+" "+c.path+" "+c.media, func(i int) error {
		resp, err := s.open(c, i)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		size, err := io.Copy(io.Discard, resp.Body)
		if err == nil && size < c.least {
			err = fmt.Errorf("%d bytes, want at least %d", size, c.least)
		}
		return err
	})
}

// each runs n functions at once. The server must survive, with a quarter of its memory to spare.
func (s *limitedServer) each(n int, what string, do func(i int) error) {
	s.t.Helper()
	var running sync.WaitGroup
	var failed atomic.Pointer[error]
	begun := time.Now()
	for i := range n {
		running.Go(func() {
			if err := do(i); err != nil {
				failed.Store(&err)
			}
		})
	}
	running.Wait()
	if err := failed.Load(); err != nil {
		s.t.Fatalf("%d times %s: %v", n, what, *err)
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.PID()))
	_, line, _ := strings.Cut(string(status), "RssAnon:")
	var kb int
	if _, scanErr := fmt.Sscan(line, &kb); err != nil || scanErr != nil || kb > 768<<10 {
		s.t.Fatalf("after %d times %s: %d MB, %v, %v", n, what, kb>>10, err, scanErr)
	}
	s.t.Logf("%4d MB, %5.1f s: %d times %s", kb>>10, time.Since(begun).Seconds(), n, what)
}

const (
	mediaJSON, mediaYAML, mediaProtobuf = "application/json", "application/yaml", "application/vnd.kubernetes.protobuf"
	asTable, asMetadata                 = ";as=Table;g=meta.k8s.io;v=v1", ";as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
)

func thingsCRD(group, properties string) string {
	return `{"metadata":{"name":"things.` + group + `"},"spec":{"group":"` + group + `","scope":"Cluster","names":{"plural":"things","kind":"Thing"},"versions":[
		{"name":"v1","served":true,"storage":true,"schema":{"openAPIV3Schema":{"type":"object","properties":{` + properties + `}}}}]}}`
}

// largeThing is a custom object of 150 KB.
func largeThing() string {
	item := `{"a":"` + strings.Repeat("x", 141) + `"}`
	return `{"apiVersion":"example.com/v1","kind":"Thing","metadata":{"name":"t%d"},"spec":[` + strings.Repeat(item+",", 1000) + item + `]}`
}

// withoutRole returns the same server with the client of a new service account that has no role.
func (s *limitedServer) withoutRole() *limitedServer {
	t, accounts := s.t, s.clientset(s.t).CoreV1().ServiceAccounts("default")
	_, err := accounts.Create(t.Context(), &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "nobody"}}, metav1.CreateOptions{})
	check(t, err)
	issued, err := accounts.CreateToken(t.Context(), "nobody", &authenticationv1.TokenRequest{}, metav1.CreateOptions{})
	check(t, err)
	transport := s.http.Transport.(*http.Transport).Clone()
	transport.TLSClientConfig.GetClientCertificate = nil
	t.Cleanup(transport.CloseIdleConnections)
	nobody := &limitedServer{testServer: s.testServer, group: s.group, http: &http.Client{Transport: transport}, bearer: issued.Status.Token}
	if _, err := nobody.open(call{path: "/api/v1/pods"}, 0); !strings.Contains(fmt.Sprint(err), "serviceaccount:default:nobody") {
		t.Fatalf("a list by an account without a role: %v", err)
	}
	return nobody
}

//gate:release operations
func TestMemoryLimitOfCustomObjects(t *testing.T) {
	s := newLimitedServer(t)
	const things, objects, whole = "/apis/example.com/v1/things", 500, 500 * 150_000
	s.all(1, call{method: "POST", path: crdsPath, media: mediaJSON, body: thingsCRD("example.com", `"spec":{"x-kubernetes-preserve-unknown-fields":true}`)})
	eventually(t, 10*time.Second, "the CRD is not served", func() error {
		resp, err := s.open(call{path: things}, 0)
		if err != nil {
			return err
		}
		return resp.Body.Close()
	})
	thing := largeThing()
	s.all(objects, call{method: "POST", path: things, media: mediaJSON, body: thing})
	s.all(1, call{path: things, media: mediaJSON + asTable, least: objects * 100})
	s.all(2, call{path: things, media: mediaJSON, least: whole})
	s.all(1, call{path: things, media: mediaProtobuf + asMetadata, least: objects * 50})
	for _, media := range []string{mediaYAML, mediaYAML + asTable, mediaYAML + asMetadata, mediaJSON + asTable, mediaJSON + asMetadata} {
		s.all(4, call{path: things + "?limit=5&includeObject=Object&pretty=1", media: media, least: 500})
	}
	s.all(64, call{path: things + "/t%d", media: mediaJSON, least: 150_000})
	s.all(32, call{method: "PATCH", path: things + "/t%d", media: "application/merge-patch+json", body: `{"metadata":{"labels":{"a":"b"}}}`})
	s.all(16, call{method: "PATCH", path: things + "/t%d?fieldManager=m", media: "application/apply-patch+yaml", body: thing})
	s.all(4, call{path: things + "?watch=1&timeoutSeconds=1&labelSelector=a%3Db&includeObject=Object", media: mediaJSON + asTable, least: 32 * 150_000})
	s.all(4, call{path: backup.Path, least: whole / 10})
	s.all(1, call{method: "DELETE", path: things + "?limit=100"})
}

func TestMemoryLimitOfDocuments(t *testing.T) {
	s := newLimitedServer(t)
	var properties []string
	for i := range 400 {
		properties = append(properties, fmt.Sprintf(`"p%d":{"type":"string","description":"%s"}`, i, strings.Repeat("word ", 47)))
	}
	s.all(100, call{method: "POST", path: crdsPath, media: mediaJSON, body: thingsCRD("g%d.example.com", strings.Join(properties, ","))})
	eventually(t, 30*time.Second, "not all CRDs are served", func() error {
		_, index, err := s.get("/openapi/v3")
		if n := strings.Count(index, `.example.com/v1"`); err == nil && n != 100 {
			err = fmt.Errorf("%d of 100", n)
		}
		return err
	})
	s.withoutRole().all(64, call{path: "/openapi/v2", media: "application/com.github.proto-openapi.spec.v2@v1.0+protobuf", least: 10 << 20})
	s.all(8, call{path: "/openapi/v2", least: 10 << 20})
	s.all(64, call{path: "/openapi/v3/apis/g%d.example.com/v1", least: 100_000})
	for _, path := range []string{"/openapi/v3/api/v1", "/apis", "/metrics", "/ui/", "/debug/pprof/goroutine"} {
		s.all(64, call{path: path, least: 1000})
	}
	s.all(64, call{path: "/apis", media: mediaYAML, least: 1000})
}

//gate:release operations
func TestMemoryLimitOfWatchesAndBodies(t *testing.T) {
	s := newLimitedServer(t)
	const configMaps, size = "/api/v1/namespaces/default/configmaps", 900_000
	large := `{"metadata":{"name":"c%d"},"data":{"a":"` + strings.Repeat("x", size) + `"}}`
	watches := make([]*http.Response, 2000)
	s.each(len(watches), "open a watch", func(i int) (err error) {
		media := []string{mediaJSON, mediaProtobuf, mediaJSON + asTable}[i%3]
		watches[i], err = s.open(call{path: configMaps + "?watch=1&fieldSelector=metadata.name%3Dc0&includeObject=Object", media: media}, i)
		return err
	})
	s.all(1, call{method: "POST", path: configMaps, media: mediaJSON, body: large})
	s.each(len(watches), "read an event", func(i int) error {
		defer watches[i].Body.Close()
		_, err := io.CopyN(io.Discard, watches[i].Body, size)
		return err
	})
	s.all(100, call{method: "POST", path: configMaps + "?dryRun=All", media: mediaJSON, body: strings.Replace(large, "c%d", "d%d", 1), least: size})
	s.all(32, call{method: "POST", path: configMaps, media: mediaYAML, body: "metadata: {name: y%d}\ndata: {a: " + strings.Repeat("x", size) + "}", least: size})
	s.all(100, call{method: "PATCH", path: configMaps + "/c0?dryRun=All", media: "application/merge-patch+json", body: `{"data":{"b":"c"}}`, least: size})
	s.all(16, call{path: configMaps, media: mediaProtobuf, least: 33 * size})

	s.group.setLimit(1536 << 20)
	eventually(t, 10*time.Second, "the server does not follow its cgroup's limit", func() error {
		if out := s.out.String(); !strings.Contains(out, "MB=102 smallest_voter=a its_memory_MB=1024") || !strings.Contains(out, "MB=153 smallest_voter=a its_memory_MB=1536") {
			return errors.New("its log has not both limits")
		}
		return nil
	})
}
