package apiserver

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// offering is an agent that has one image, whose blobs are longer than one paced chunk.
func offering(name string, offer wire.ImageOffer) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc(wire.PathImageOffers, func(w http.ResponseWriter, r *http.Request) {
		var offers []wire.ImageOffer
		if r.URL.Query().Get(wire.ImageParamName) == name {
			offers = append(offers, offer)
		}
		json.NewEncoder(w).Encode(offers)
	})
	mux.HandleFunc(wire.PathImageBlob, func(w http.ResponseWriter, r *http.Request) {
		w.Write([]byte(strings.Repeat("x", 600<<10) + " for " + r.URL.Query().Get(wire.ImageParamNode)))
	})
	return mux
}

func TestImageCopy(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.server.imageCopies.AskTimeout, f.server.imageCopies.AskGrace = testTimeout, testTimeout // all agents respond
	secret := func(name, content string) *corev1.Secret {
		s := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Data: map[string][]byte{corev1.DockerConfigJsonKey: []byte(content)}}
		f.put(s)
		return s
	}
	pod := func(name, node, secret, digest string) {
		f.put(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
			Spec:       corev1.PodSpec{NodeName: node, ImagePullSecrets: []corev1.LocalObjectReference{{Name: secret}}, Containers: []corev1.Container{{Name: "c", Image: "web:1"}}},
		})
		f.want(f.do("PATCH", "/api/v1/namespaces/default/pods/"+name+"/status", "application/merge-patch+json",
			`{"status":{"containerStatuses":[{"name":"c","image":"web:1","imageID":"`+digest+`"}]}}`), 200, "")
	}
	offer := wire.ImageOffer{Digest: "sha256:1", Grants: wire.SecretCredentialIDs(secret("login", "right"))}
	secret("copy", "right")
	secret("wrong", "wrong")
	f.startAgent("holder", offering("web:1", offer))
	f.startAgent("asker", offering("", offer))
	f.startAgent("older", http.NotFoundHandler())
	f.startAgent("liar", offering("web:1", wire.ImageOffer{Digest: "sha256:2"}))
	pod("with", "asker", "copy", "")
	pod("without", "asker", "wrong", "")
	const blob = "&node=holder&digest=sha256:1&blob=sha256:3"
	get := func(who, path string, code int, text string) {
		t.Helper()
		f.want(f.as(who, "GET", "/api/v1/namespaces/default/pods/"+path, "", ""), code, text)
	}
	get("node:asker", "with/images?image=web:1", 409, "disagree")

	pod("before", "holder", "login", "docker.io/library/web@sha256:1")
	f.want(f.do("DELETE", "/api/v1/namespaces/default/pods/before?gracePeriodSeconds=0", "", ""), 200, "")
	get("node:asker", "with/images?image=web:1", 200, `"digest":"sha256:1","provisional":true`)

	f.startAgent("lost", offering("web:1", offer))
	f.want(f.do("PATCH", "/api/v1/nodes/lost/status", "application/merge-patch+json", `{"status":{
		"conditions":[{"type":"`+string(wire.ConditionUnreachable)+`","status":"True"}],
		"images":[{"names":["docker.io/library/web:1","docker.io/library/web@sha256:1"]}]}}`), 200, "")
	get("node:asker", "with/images?image=web:1", 200, `"reason":"2 nodes agree on this digest","nodes":[{"node":"holder","grants":["`+offer.Grants[1]+`"]}]`)
	get("node:asker", "with/images?image=web:1"+blob, 200, "x for asker")

	get("node:asker", "with/images?image=web:1&node=lost&digest=sha256:1&blob=b", 409, "unreachable")
	get("node:asker", "with/images?image=web:1&node=older&digest=sha256:1&blob=b", 409, "earlier version")
	get("node:asker", "with/images?image=web:1&node=holder&digest=sha256:9&blob=b", 409, "")
	get("node:asker", "with/images?image=db:1"+blob, 403, "has no image")
	get("node:asker", "without/images?image=web:1", 409, "credentials")
	get("node:asker", "without/images?image=web:1"+blob, 409, "credentials")
	pod("beside", "holder", "wrong", "")
	get("node:holder", "beside/images?image=web:1"+blob, 409, "credentials")
	get("node:liar", "with/images?image=web:1"+blob, 403, "")

	get("node:asker", "with/images?image=web:1&recorded=true", 200, `{"recorded":false}`)
	f.put(&corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Namespace: wire.ImportRecordNamespace, Name: wire.ImportRecordName},
		Data:       map[string]string{wire.ImportRecordKey: "docker.io/library/web:1@sha256:1\ndb:1@sha256:4\n"},
	})
	get("node:asker", "with/images?image=web:1&recorded=true", 200, `{"recorded":true}`)
	get("node:asker", "with/images?image=db:1&recorded=true", 403, "has no image")
	get("admin", "with/images?image=web:1"+blob, 403, "only the pod's node")
}

func TestImportForAnotherCPUIsExplained(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for name, cpu := range map[string]string{"pc": "amd64", "pi": "arm64"} {
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
		if node.Status.NodeInfo.Architecture = cpu; name == "pi" {
			node.Status.Images = []corev1.ContainerImage{{Names: []string{"docker.io/library/web:1", "docker.io/library/web@sha256:1"}}}
		}
		f.put(node)
	}
	f.put(&corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Namespace: wire.ImportRecordNamespace, Name: wire.ImportRecordName},
		Data:       map[string]string{wire.ImportRecordKey: "docker.io/library/web:1@sha256:1\n"},
	})
	spec := corev1.PodSpec{NodeName: "pc", Containers: []corev1.Container{{Name: "c", Image: "web:1"}}}
	f.put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}, Spec: spec})
	response := f.as("node:pc", "GET", "/api/v1/namespaces/default/pods/web/images?image=web:1", "", "")
	f.want(response, 409, "only nodes with an arm64 CPU have the image, and node pc has an amd64 CPU")
}
