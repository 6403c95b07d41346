package apiserver

import (
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/codec"
)

func TestRecentFieldsWaitForAllServers(t *testing.T) {
	t.Parallel()
	var earlier atomic.Value
	earlier.Store("b")
	f := newFixture(t, func(c *Config) { c.EarlierServer = func() string { return earlier.Load().(string) } })
	const sets, merge = "/apis/apps/v1/namespaces/default/statefulsets", "application/merge-patch+json"
	f.want(f.do("POST", sets, codec.TypeJSON, `{"metadata":{"name":"db"},"spec":{"selector":{"matchLabels":{"a":"b"}},
		"template":{"metadata":{"labels":{"a":"b"}},"spec":{"containers":[{"name":"c","image":"i"}]}}}}`), http.StatusCreated, "")
	patches := map[string]string{
		"spec.updateStrategy.type":                    `{"spec":{"updateStrategy":{"type":"Recreate","rollingUpdate":null}}}`,
		"spec.template.spec.volumes[0].emptyDir.mode": `{"spec":{"template":{"spec":{"volumes":[{"name":"v","emptyDir":{"mode":448}}]}}}}`,
	}
	for path, patch := range patches {
		r := f.do("PATCH", sets+"/db", merge, patch)
		if r.code != http.StatusForbidden || !strings.Contains(string(r.body), path+": server b runs an earlier release") {
			t.Errorf("%s: %d %s", path, r.code, r.body)
		}
	}
	earlier.Store("")
	for _, patch := range patches {
		f.want(f.do("PATCH", sets+"/db", merge, patch), http.StatusOK, "")
	}
	earlier.Store("b") // what is stored can still change in other ways
	f.want(f.do("PATCH", sets+"/db", merge, `{"spec":{"replicas":2}}`), http.StatusOK, "")
	f.want(f.do("PATCH", sets+"/db/scale", merge, `{"spec":{"replicas":3}}`), http.StatusOK, "")
}

func TestBoundPodsGetTheirZone(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	const pods = "/api/v1/namespaces/default/pods"
	f.want(f.do("POST", "/api/v1/nodes", codec.TypeJSON,
		`{"metadata":{"name":"n","labels":{"topology.kubernetes.io/zone":"east"}}}`), http.StatusCreated, "")
	for name, node := range map[string]string{"named": "n", "bound": ""} {
		f.want(f.do("POST", pods, codec.TypeJSON,
			`{"metadata":{"name":"`+name+`"},"spec":{"nodeName":"`+node+`","containers":[{"name":"c","image":"i"}]}}`), http.StatusCreated, "")
		if node == "" {
			f.want(f.do("POST", pods+"/bound/binding", codec.TypeJSON, `{"metadata":{"name":"bound"},"target":{"name":"n"}}`), http.StatusCreated, "")
		}
		if r := f.do("GET", pods+"/"+name, "", ""); !strings.Contains(string(r.body), `"topology.kubernetes.io/zone":"east"`) {
			t.Errorf("pod %s lacks its zone: %s", name, r.body)
		}
	}
}

func TestStatusOfADeletionHasItsRevision(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	const maps = "/api/v1/namespaces/default/configmaps"
	created := f.want(f.do("POST", maps, codec.TypeJSON, `{"metadata":{"name":"a"}}`), http.StatusCreated, "").text("metadata.resourceVersion")
	before, err := strconv.Atoi(created)
	if err != nil {
		t.Fatal(err)
	}
	r := f.want(f.do("DELETE", maps+"/a", "", ""), http.StatusOK, "")
	if r.text("kind") != "Status" || r.text("metadata.resourceVersion") != strconv.Itoa(before+1) {
		t.Errorf("after revision %d: %s", before, r.body)
	}
}
