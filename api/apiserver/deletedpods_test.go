package apiserver

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire/postmortem"
)

func TestDeletedPodsOfAllNodes(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}}
	f.put(namespace)
	wantQuery := fmt.Sprintf("created=%d&revision=%d&workload=deployment%%2Fweb", namespace.CreationTimestamp.Unix(), f.stored(namespace).Created)
	for i, node := range []string{"n1", "n2"} {
		f.startAgent(node, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/deletedPods/shop" || r.URL.RawQuery != wantQuery {
				t.Errorf("the agent was asked for %s, want the query %s", r.URL, wantQuery)
			}
			if err := json.NewEncoder(w).Encode(postmortem.List{Pods: []postmortem.Pod{{Node: "elsewhere", Deleted: time.Unix(int64(i), 0)}}, Omitted: 1}); err != nil {
				t.Error(err)
			}
		}))
	}
	f.startAgent("old", http.NotFoundHandler())
	f.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "down"}})

	resp, body := f.get("admin", postmortem.Path("shop")+"?workload=deployment/web", "")
	var list postmortem.List
	if err := json.Unmarshal(body, &list); err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%d %s: %v", resp.StatusCode, body, err)
	}
	if len(list.Pods) != 2 || list.Pods[0].Node != "n2" || list.Pods[1].Node != "n1" || list.Omitted != 2 {
		t.Errorf("got %s, want a pod of n2, one of n1, and two omitted", body)
	}
	want := []postmortem.Unavailable{
		{Node: "down", Message: "node down cannot be reached: the node's agent is not connected"},
		{Node: "old", Message: "the agent of node old has an earlier version, which cannot do this: upgrade it"},
	}
	sameText := func(a, b postmortem.Unavailable) bool { return a.Node == b.Node && a.Message == b.Message }
	if !slices.EqualFunc(list.Unavailable, want, sameText) { // NoAgent depends on the server's age
		t.Errorf("unavailable: %+v, want %+v", list.Unavailable, want)
	}
}

func TestWhoMayReadDeletedPods(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.startAgent("n1", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprintf(w, `{"uid":%q}`, r.URL.Query().Get("uid")) }))
	f.put(testPod("default", "web", "n1"))
	f.grant("default", "User/ann", "get - pods/log")
	f.grant("default", "User/bob", "get,list - pods,deletedpods")
	one := metav1.ObjectMeta{Name: "one-log", Namespace: "default"}
	f.put(&rbacv1.Role{ObjectMeta: one, Rules: []rbacv1.PolicyRule{{Verbs: []string{"get"}, APIGroups: []string{""}, Resources: []string{"pods/log"}, ResourceNames: []string{"web"}}}})
	f.put(&rbacv1.RoleBinding{ObjectMeta: one, RoleRef: rbacv1.RoleRef{Kind: "Role", Name: one.Name}, Subjects: []rbacv1.Subject{{Kind: "User", Name: "cid"}}})
	path := postmortem.Path("default")
	for _, c := range []struct {
		who, method, path string
		code              int
		text              string
	}{
		{"user:ann", "GET", path, 200, `"pods":[]`},
		{"user:ann", "GET", path + "?node=n1&uid=u1", 200, `"uid":"u1"`},
		{"user:ann", "GET", postmortem.Path("kube-system"), 403, "pods/log"},
		{"user:bob", "GET", path, 403, "pods/log"},
		{"user:bob", "GET", path + "?node=n1&uid=u1", 403, "pods/log"},
		{"user:cid", "GET", path + "?workload=pod/web", 403, "pods/log"},
		{"node:n1", "GET", path, 403, "pods/log"},
		{"admin", "GET", postmortem.Path("absent"), 404, "not found"},
		{"admin", "GET", "/api/v1/deletedpods", 404, ""},
		{"admin", "GET", path + "?node=n9&uid=u1", 404, "n9"},
		{"admin", "GET", path + "?uid=u1", 400, "give both"},
		{"admin", "GET", path + "?workload=web", 400, "such as deployment/web"},
		{"user:ann", "GET", path + "?sinceSeconds=60", 200, `"nodes":[]`},
		{"user:ann", "GET", path + "?sinceSeconds=60&node=n1", 200, `"uid":""`},
		{"user:bob", "GET", path + "?sinceSeconds=60&node=n1", 403, "pods/log"},
		{"user:cid", "GET", path + "?sinceSeconds=60&node=n1&workload=pod/web", 403, "pods/log"},
		{"admin", "GET", path + "?sinceSeconds=0", 400, "above 0"},
		{"admin", "GET", path + "?sinceSeconds=60&node=n1&uid=u1", 400, "workload=pod/NAME"},
		{"admin", "GET", path + "?watch=1", 405, ""},
		{"admin", "DELETE", path, 405, ""},
	} {
		t.Log(c.who, c.method, c.path)
		f.want(f.as(c.who, c.method, c.path, "", ""), c.code, c.text)
	}
}
