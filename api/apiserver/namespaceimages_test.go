package apiserver

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/imports"
)

func TestImagesOfANamespaceNeedItsRole(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.startAgent("n1", http.NotFoundHandler())
	f.grant("default", "User/ci", "create,delete,get - namespaces/images")
	f.grant("default", "User/reader", "get - namespaces,namespaces/images")
	release := func(name string) string { return fmt.Sprintf(`{"tags":{%q:"sha256:%064d"}}`, name, 1) }
	own := release("cluster.local/default/web:1")
	for _, c := range []struct {
		who, method, path, body string
		code                    int
		text                    string
	}{
		{"user:ci", "POST", "default/images?step=plan", own, 200, "its agent has an earlier release"},
		{"user:ci", "POST", "default/images?step=plan", release("cluster.local/kube-system/web:1"), 400, "is not of namespace default"},
		{"user:ci", "POST", "default/images?step=tag", release("docker.io/library/nginx:1"), 400, "is not of namespace default"},
		{"user:ci", "POST", "default/images?step=tag", own, 409, "no node has stored"},
		{"user:ci", "POST", "default/images?step=plan", "{", 400, "read the list"},
		{"user:ci", "POST", "default/images?step=send", "x", 400, "no multipart"},
		{"user:ci", "POST", "default/images", own, 400, "no step"},
		{"user:ci", "POST", "default/images?step=tag&dryRun=All", own, 400, "no dry run"},
		{"user:ci", "POST", "default/images?step=restore", "{}", 403, "nodes/images"},
		{"admin", "POST", "default/images?step=restore", "{", 400, "read the list"},
		{"user:ci", "DELETE", "default/images?image=cluster.local/default/web:1", "", 404, "has no image"},
		{"user:ci", "POST", "kube-system/images?step=plan", own, 403, "namespaces/images"},
		{"user:ci", "GET", "kube-system/images", "", 403, "namespaces/images"},
		{"user:reader", "GET", "default/images", "", 200, "[]"},
		{"user:reader", "POST", "default/images?step=plan", own, 403, "namespaces/images"},
		{"user:reader", "DELETE", "default/images?image=x", "", 403, "namespaces/images"},
		{"user:reader", "POST", "default/images?step=export&image=cluster.local/default/web:1", "", 403, "namespaces/images"},
		{"user:reader", "GET", "default/images?step=export&image=cluster.local/default/web:1", "", 200, "[]"},
		{"user:ci", "POST", "default/images?step=export&image=cluster.local/kube-system/web:1", "", 404, "has no image"},
		{"user:ci", "POST", "kube-system/images?step=export&image=cluster.local/kube-system/web:1", "", 403, "namespaces/images"},
		{"user:ci", "POST", "default/images?step=plan&from=kube-system", own, 403, "kube-system"},
		{"user:ci", "POST", "default/images?step=send&from=kube-system", "x", 403, "kube-system"},
		{"node:n1", "GET", "default/images", "", 403, ""},
		{"node:n1", "POST", "default/images?step=tag", own, 403, ""},
		{"admin", "GET", "none/images", "", 404, "not found"},
	} {
		f.unchanged(func() { f.want(f.as(c.who, c.method, "/api/v1/namespaces/"+c.path, "", c.body), c.code, c.text) })
	}
	for _, method := range []string{"GET", "DELETE"} {
		f.want(f.as("user:ci", method, "/api/v1/nodes/n1/images", "", ""), 403, "nodes/images")
		f.want(f.as("node:n1", method, "/api/v1/nodes/n1/images", "", ""), 403, "")
	}
	f.want(f.as("user:ci", "POST", "/api/v1/nodes/n1/images?step=export&image=web:1", "", ""), 403, "nodes/images")
	f.want(f.do("POST", imports.PathChange, "", "{}"), 405, "")
}

func TestPodCannotNameImagesOfAnotherNamespace(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	const pods, own = "/api/v1/namespaces/default/pods", `"containers":[{"name":"c","image":"cluster.local/default/web:1"}]`
	create := func(spec string) reply {
		return f.do("POST", pods, "application/json", `{"metadata":{"name":"p"},"spec":{`+spec+`}}`)
	}
	foreign := []string{
		"cluster.local/bank/web:1", "cluster.local/bank/web@sha256:" + strings.Repeat("a", 64),
		"Cluster.Local:443/default/web", "cluster.local/default",
	}
	for _, image := range foreign {
		for _, spec := range []string{
			`"containers":[{"name":"c","image":%q}]`, own + `,"initContainers":[{"name":"i","image":%q}]`,
			own + `,"volumes":[{"name":"v","image":{"reference":%q}}]`,
		} {
			f.want(create(fmt.Sprintf(spec, image)), 403, "is not of namespace default")
		}
	}
	f.want(create(own), 201, "")
	for path, field := range map[string]string{"/p": "containers", "/p/ephemeralcontainers": "ephemeralContainers"} {
		patch := fmt.Sprintf(`{"spec":{%q:[{"name":%q,"image":%q}]}}`, field, field[:1], foreign[0])
		f.want(f.do("PATCH", pods+path, "application/strategic-merge-patch+json", patch), 403, "is not of namespace default")
	}
}
