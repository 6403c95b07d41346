package main

import (
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admission/v1"
	"k8s.io/utils/ptr"
)

// The leader dies while a client's request and a Deployment's pod both wait for a webhook.
func TestLeaderKilledDuringWebhookCalls(t *testing.T) {
	servers := threeServers(t)
	var killed atomic.Bool
	var waiting atomic.Int32
	hook := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var review admissionv1.AdmissionReview
		if json.NewDecoder(r.Body).Decode(&review) != nil {
			return
		}
		if !killed.Load() {
			waiting.Add(1)
			<-t.Context().Done()
			return
		}
		review.Response = &admissionv1.AdmissionResponse{UID: review.Request.UID, Allowed: true, PatchType: ptr.To(admissionv1.PatchTypeJSONPatch),
			Patch: []byte(`[{"op":"add","path":"/metadata/labels/seen","value":"yes"}]`)}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(review)
	}))
	t.Cleanup(hook.Close)
	post := func(s *testServer, path, body string) error {
		res, text, err := s.request("POST", path, body)
		if err != nil {
			return err
		}
		return created(res.StatusCode, text, nil)
	}
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: hook.Certificate().Raw})
	eventually(t, time.Minute, "the configuration", func() error {
		return post(servers[0], "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations", fmt.Sprintf(`{"metadata":{"name":"m"},"webhooks":[{
			"name":"m.example.com","sideEffects":"None","admissionReviewVersions":["v1"],"timeoutSeconds":30,"clientConfig":{"url":%q,"caBundle":%q},
			"rules":[{"operations":["CREATE"],"apiGroups":[""],"apiVersions":["v1"],"resources":["pods","secrets"]}]}]}`, hook.URL, base64.StdEncoding.EncodeToString(ca)))
	})
	name, err := leaderOf(servers)
	if err != nil {
		t.Fatal(err)
	}
	leader := byName(t, name, servers...)
	via := servers[(slices.Index(servers, leader)+1)%len(servers)]
	if err := post(via, "/apis/apps/v1/namespaces/default/deployments", `{"metadata":{"name":"web"},"spec":{"replicas":3,"selector":{"matchLabels":{"a":"b"}},
		"template":{"metadata":{"labels":{"a":"b"}},"spec":{"containers":[{"name":"c","image":"i"}]}}}}`); err != nil {
		t.Fatal(err)
	}
	answered := make(chan error, 1)
	go func() {
		answered <- post(via, "/api/v1/namespaces/default/secrets", `{"metadata":{"generateName":"s","labels":{"a":"b"}}}`)
	}()
	eventually(t, 20*time.Second, "both calls", func() error {
		if n := waiting.Load(); n < 2 {
			return fmt.Errorf("%d calls", n)
		}
		return nil
	})
	if err := beat(t, via, "w1"); err != nil {
		t.Errorf("a heartbeat during the calls: %v", err)
	}
	killed.Store(true)
	leader.kill()
	if err := <-answered; err != nil {
		t.Fatal(err)
	}
	for resource, want := range map[string]int{"secrets": 1, "pods": 3} {
		eventually(t, 30*time.Second, resource, func() error {
			_, list, err := via.get("/api/v1/namespaces/default/" + resource)
			if all, seen := strings.Count(list, `"a":"b"`), strings.Count(list, `"seen":"yes"`); err == nil && (all != want || seen != want) {
				return fmt.Errorf("%d exist and %d are mutated, want %d", all, seen, want)
			}
			return err
		})
	}
}
