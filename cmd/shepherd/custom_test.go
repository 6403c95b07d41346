package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const crdsPath = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"

// widgetsIn is a CRD with two versions, of which v1 is stored.
func widgetsIn(group, conversion string) string {
	const rest = `"served":true,"schema":{"openAPIV3Schema":{"type":"object","properties":{"color":{"type":"string","enum":["red"],"default":"red"}}}}`
	return fmt.Sprintf(`{"metadata":{"name":"widgets.%s"},"spec":{"group":%[1]q,"scope":"Namespaced","names":{"plural":"widgets","kind":"Widget"},
		"conversion":%s,"versions":[{"name":"v1","storage":true,%s},{"name":"v2",%[3]s}]}}`, group, conversion, rest)
}

// expect sends one request, and returns a reference to the object of the response.
func (s *testServer) expect(method, path, body string, code int, text string) (owner string) {
	s.t.Helper()
	req, err := http.NewRequest(method, "https://"+s.address+path, strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	resp, err := s.client().Do(req)
	if err != nil {
		s.t.Fatal(err)
	}
	defer resp.Body.Close()
	var obj metav1.PartialObjectMetadata
	data, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != code || !strings.Contains(string(data), text) || json.Unmarshal(data, &obj) != nil {
		s.t.Fatalf("%s %s on %s: %s %s, %v; want %d with %q", method, path, s.name, resp.Status, data, err, code, text)
	}
	return fmt.Sprintf(`{"apiVersion":%q,"kind":%q,"name":%q,"uid":%q,"blockOwnerDeletion":true}`, obj.APIVersion, obj.Kind, obj.Name, obj.UID)
}

func TestCustomResources(t *testing.T) {
	ctl := sheepctl(t)
	a := newServer(t, "a").run(t, "--bootstrap")
	a.awaitReady()
	b, c := newServer(t, "b").joinVia(t, a), newServer(t, "c").joinVia(t, a)
	a.awaitVoters(3)

	// Every server serves a CRD at once, whatever its first request is.
	servers := []*testServer{a, b, c}
	for i := range 27 {
		group := fmt.Sprintf("g%d.example.com", i)
		path := "/apis/" + group + "/v2/namespaces/default/widgets"
		servers[i%3].expect("POST", crdsPath, widgetsIn(group, "null"), 201, "")
		switch s := servers[i/3%3]; i / 9 {
		case 0:
			s.expect("POST", path, `{"metadata":{"name":"w"}}`, 201, "red")
		case 1:
			s.expect("GET", path, "", 200, "WidgetList")
		default:
			s.expect("GET", "/apis", "", 200, group)
		}
	}

	// A dead conversion webhook stops no garbage collection, not even of its own kind.
	const widgets, configMaps = "/apis/example.com/v1/namespaces/default/widgets", "/api/v1/namespaces/default/configmaps"
	create := func(path, name, owner string) string {
		t.Helper()
		return a.expect("POST", path, fmt.Sprintf(`{"metadata":{"name":%q,"ownerReferences":[%s]}}`, name, owner), 201, "")
	}
	takesAlong := func(deleted string, others ...string) {
		t.Helper()
		a.expect("DELETE", deleted, "", 200, "")
		for _, path := range append(others, deleted) {
			eventually(t, time.Minute, path+" is gone", func() error {
				if code, body, err := b.get(path); code != http.StatusNotFound {
					return &unexpected{fmt.Sprint(body, err)}
				}
				return nil
			})
		}
	}
	a.expect("POST", crdsPath, widgetsIn("example.com", `{"strategy":"Webhook","webhook":{"conversionReviewVersions":["v1"],
		"clientConfig":{"service":{"namespace":"default","name":"dead"}}}}`), 201, "")
	create(configMaps, "leaf", create(widgets, "middle", create(configMaps, "root", "")))
	b.expect("GET", "/apis/example.com/v2/widgets", "", 500, "dead.default.svc")
	takesAlong(configMaps+"/root?propagationPolicy=Foreground", widgets+"/middle", configMaps+"/leaf")
	create("/api/v1/namespaces", "team", "")
	create("/apis/example.com/v1/namespaces/team/widgets", "w", "")
	takesAlong("/api/v1/namespaces/team", "/apis/example.com/v1/namespaces/team/widgets/w")
	create(configMaps, "leaf", create(widgets, "root", ""))
	takesAlong(crdsPath+"/widgets.example.com", widgets, configMaps+"/leaf")

	// A backup keeps objects and schemas.
	file, restored := filepath.Join(t.TempDir(), "backup"), newServer(t, "n")
	if out, ok := ctl(b, "backup", "save", file, "--no-encryption"); !ok {
		t.Fatal(out)
	}
	for _, s := range servers {
		s.kill()
	}
	if out, ok := ctl(restored, "backup", "restore", file, "--data-dir", restored.dir, "--name", "n"); !ok {
		t.Fatal(out)
	}
	restored.run(t).awaitReady()
	const kept = "/apis/g0.example.com/v2/namespaces/default/widgets"
	restored.expect("GET", kept+"/w", "", 200, "red")
	restored.expect("POST", kept, `{"metadata":{"name":"x"},"color":"blue"}`, 422, "color")
}
