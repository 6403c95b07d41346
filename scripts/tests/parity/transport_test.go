package parity

import (
	"encoding/base64"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestSameTransport compares how requests and responses travel, whatever their objects are.
func TestSameTransport(t *testing.T) {
	testenv.Long(t)
	const file = "testdata/answers/transport.txt"
	if *record != "" {
		writeAnswers(t, file, runExchanges(t, startKubernetes(t, *record)))
	}
	recorded, used := readAnswers(t, file), make([]int, len(transportDifferences))
	results, same := runExchanges(t, startShepherd(t)), 0
	for _, r := range results {
		key := r.line + " " + r.name
		want, ok := recorded[key]
		delete(recorded, key)
		i := slices.IndexFunc(transportDifferences, func(d difference) bool { return ok && d.covers(r.line, want, r) })
		switch {
		case !ok:
			t.Errorf("%s: no recorded response; run with -record", key)
		case r.answer == want:
			same++
		case i >= 0:
			used[i]++
		default:
			t.Errorf("%s\nKubernetes: %s\nShepherd:   %s", r.line, want, r.answer)
		}
	}
	for key := range recorded {
		t.Errorf("%s: recorded, but not sent; run with -record", key)
	}
	t.Logf("%d of %d responses are the same", same, len(results))
	for i, d := range transportDifferences {
		if used[i] == 0 && d.cases != "" {
			t.Errorf("no case shows this difference any more: %s", d.what)
		}
	}
}

// runExchanges sends the requests of testdata/transport.txt, several at once, because each watch lasts a second.
func runExchanges(t *testing.T, on *server) []result {
	macros := prepareTransport(&session{T: t, server: on, namespace: "transport"})
	var results []result
	var exchanges []exchange
	section := ""
	for line := range strings.SplitSeq(string(must(os.ReadFile("testdata/transport.txt"))), "\n") {
		if name, ok := strings.CutPrefix(line, "== "); ok {
			section = name
		} else if line != "" && line[0] != '#' {
			label, request, _ := strings.Cut(line, ": ")
			results = append(results, result{line: section + ", " + label, name: "is"})
			exchanges = append(exchanges, parseExchange(macros.Replace(request), on.token))
		}
	}
	var wg sync.WaitGroup
	slots := make(chan struct{}, 8)
	for i, x := range exchanges {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			var err error
			if results[i].answer, err = x.run(on); err != nil {
				t.Errorf("%s: %v", results[i].line, err)
			}
		})
	}
	wg.Wait()
	return results
}

// prepareTransport creates what the head of testdata/transport.txt describes, and returns its macros.
func prepareTransport(s *session) *strings.Replacer {
	const namespace, rbac = "/api/v1/namespaces/transport", "/apis/rbac.authorization.k8s.io/v1/namespaces/transport"
	const gadgets = "/apis/example.com/v1/namespaces/transport/gadgets"
	create := func(path, text string) object {
		var body object
		if err := yaml.Unmarshal([]byte(text), &body); err != nil {
			s.Fatal(err)
		}
		return s.need(s.send("POST", path, body))
	}
	create("/api/v1/namespaces", `metadata: {name: transport}`)
	create("/api/v1/namespaces", `metadata: {name: padding}`)
	for i := range 2 * ringBytes >> 16 { // so that revision 1 expires
		create("/api/v1/namespaces/padding/configmaps", fmt.Sprintf(`{metadata: {name: c%d}, data: {k: %s}}`, i, strings.Repeat("x", 1<<16)))
	}
	create("/api/v1/namespaces/padding/secrets", `metadata: {name: spare}`)
	const definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
	create(definitions, `{metadata: {name: gadgets.example.com}, spec: {group: example.com, scope: Namespaced, names: {kind: Gadget, plural: gadgets},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}`)
	s.settled(resource.CustomResourceDefinitions, definitions+"/gadgets.example.com")
	create(namespace+"/serviceaccounts", `{metadata: {name: default}, automountServiceAccountToken: false}`)
	create(rbac+"/roles", `{metadata: {name: r}, rules: [{apiGroups: [""], resources: [configmaps], verbs: [get, list, watch, create]}]}`)
	create(rbac+"/rolebindings", `{metadata: {name: r}, roleRef: {kind: Role, name: r}, subjects: [{kind: ServiceAccount, name: default}]}`)
	create("/api/v1/nodes", `metadata: {name: node}`)
	create(namespace+"/pods", `{metadata: {name: p}, spec: {containers: [{name: c, image: i}]}}`)
	create(gadgets, `{apiVersion: example.com/v1, kind: Gadget, metadata: {name: g}}`)
	revision := create(namespace+"/configmaps", `metadata: {name: a}`)["metadata"].(object)["resourceVersion"].(string)
	create(namespace+"/configmaps", `metadata: {name: b}`)
	token := create(namespace+"/serviceaccounts/default/token", `{}`)["status"].(object)["token"].(string)
	return strings.NewReplacer(
		"$TABLE", "application/json;as=Table;v=v1;g=meta.k8s.io", "$META", "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io",
		"$N", namespace, "$G", gadgets, "$R", revision, "$W", "watch=1&timeoutSeconds=1", "$J", "Content-Type: application/json", "$D", "dryRun=All",
		"$T", token, "$P", "base64url.bearer.authorization.k8s.io."+base64.RawURLEncoding.EncodeToString([]byte(token)))
}
