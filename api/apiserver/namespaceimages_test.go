package apiserver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/imports"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
	"github.com/shepherd-project/shepherd/scripts/testenv"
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

// restartingAgentFixture has the node n1, whose agent has just exited. The agent returns at another server, once that
// has been asked twice in vain.
func restartingAgentFixture(t *testing.T, agent http.Handler) *fixture {
	f, peer := newFixture(t), NewStreams(nil)
	var asked atomic.Int32
	f.server.Streams().SetRelays(Relays{General: func(ctx context.Context, node string) (net.Conn, error) {
		if asked.Add(1) <= 2 {
			return nil, ErrNoStream
		}
		return peer.DialDirect(ctx, node)
	}})
	node := readyNode("n1", nil)
	node.Status.NodeInfo.ContainerRuntimeVersion = nodefeature.RuntimeVersion()
	f.put(node)
	startAgent(t, peer, "n1", agent)
	if err := startAgent(t, f.server.Streams(), "n1", agent).Close(); err != nil {
		t.Fatal(err)
	}
	testenv.Until(t, "the end of the session", func() bool {
		_, err := f.server.Streams().DialDirect(t.Context(), "n1")
		return errors.Is(err, ErrNoStream)
	})
	return f
}

func TestImagesOfANamespaceOutlastTheRestartOfAnAgent(t *testing.T) {
	t.Parallel()
	const images = "/api/v1/namespaces/default/images"
	item := imported.Item{Repository: "cluster.local/default/web", Tag: "1", Digest: fmt.Sprintf("sha256:%064d", 1)}
	agent := http.NewServeMux()
	agent.HandleFunc(imported.PathHeld, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, `[{"name":%q}]`, item.Build()) })
	agent.HandleFunc(imported.PathLayers, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "{}") })
	agent.HandleFunc(imported.PathBlobs, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "the blobs") })

	t.Run("plan", func(t *testing.T) {
		t.Parallel()
		f := restartingAgentFixture(t, agent)
		release := fmt.Sprintf(`{"tags":{%q:%q}}`, item.Name(), item.Digest)
		var plan imported.Plan
		if err := json.Unmarshal(f.want(f.do("POST", images+"?step=plan", "", release), http.StatusOK, "n1").body, &plan); err != nil {
			t.Fatal(err)
		}
		if problem := plan.Targets[0].Problem; problem != "" {
			t.Errorf("the import skips the node: %s", problem)
		}
	})
	t.Run("export", func(t *testing.T) {
		t.Parallel()
		f := restartingAgentFixture(t, agent)
		restoration, err := json.Marshal(imported.Restoration{Items: []imported.Item{item}})
		if err != nil {
			t.Fatal(err)
		}
		f.want(f.do("POST", images+"?step=restore", "", string(restoration)), http.StatusOK, "")
		f.want(f.do("POST", images+"?step=export&image="+item.Name().String(), "", ""), http.StatusOK, "the blobs")
	})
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
