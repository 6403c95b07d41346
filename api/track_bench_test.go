package api

import (
	"net/http"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/internal/authn"
	"github.com/shepherd-project/shepherd/api/internal/codec"
	"github.com/shepherd-project/shepherd/api/wire"
)

// BenchmarkPlan plans a change of a small Deployment: what it costs to record who owns
// which field.
func BenchmarkPlan(b *testing.B) {
	f := newFixture(b)
	body := `{"apiVersion":"apps/v1","kind":"Deployment",` + deploymentBody[1:]
	for _, name := range []string{"untracked", "tracked"} {
		if r := f.do("POST", deployments, codec.TypeJSON, strings.Replace(body, `"web"`, `"`+name+`"`, 1)); r.code != http.StatusCreated {
			b.Fatalf("%s", r.body)
		}
	}
	applied := `{"apiVersion":"apps/v1","kind":"Deployment","spec":{"minReadySeconds":5}}`
	if r := f.applies(deployments+"/tracked", "m", applied, "force=true"); r.code != http.StatusOK {
		b.Fatalf("%s", r.body)
	}
	change := strings.Replace(body, `"spec":{`, `"spec":{"minReadySeconds":7,`, 1)
	for _, c := range []struct{ name, object, method, contentType, body string }{
		{"update", "untracked", "PUT", codec.TypeJSON, change},
		{"update with owners", "tracked", "PUT", codec.TypeJSON, change},
		{"apply", "tracked", "PATCH", applyPatch, strings.Replace(applied, "5", "7", 1)},
		{"merge patch", "untracked", "PATCH", mergePatch, `{"spec":{"minReadySeconds":7}}`},
	} {
		b.Run(c.name, func(b *testing.B) {
			req := &wire.Request{
				Method: c.method, Path: deployments + "/" + c.object, RawQuery: "fieldManager=m", User: "admin", Groups: []string{authn.GroupMasters},
				Header: map[string][]string{"Content-Type": {c.contentType}}, Body: []byte(strings.Replace(c.body, `"web"`, `"`+c.object+`"`, 1)),
			}
			v := f.store.View()
			for b.Loop() {
				if ops, err := f.server.writes.PlanOnly(req, v); err != nil || len(ops) != 1 {
					b.Fatal(ops, err)
				}
			}
		})
	}
}
