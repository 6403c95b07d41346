package apiserver

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/codec"
	"github.com/shepherd-project/shepherd/api/wire"
)

func TestGatewayAPIObjectsGetWarnings(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	const group = "gateway.networking.k8s.io"
	paths := map[string]string{"GatewayClass": "gatewayclasses", "Gateway": "namespaces/default/gateways", "HTTPRoute": "namespaces/default/httproutes"}
	for kind, path := range paths {
		plural, namespaced := strings.CutPrefix(path, "namespaces/default/")
		f.want(f.do("POST", crdsPath, codec.TypeYAML, fmt.Sprintf(`apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: %[1]s.%[2]s, annotations: {api-approved.kubernetes.io: unapproved}}
spec:
  group: %[2]s
  scope: %[3]s
  names: {kind: %[4]s, plural: %[1]s}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
`, plural, group, map[bool]string{true: "Namespaced", false: "Cluster"}[namespaced], kind)), 201, "")
	}
	const retry, listener = "rules: [{retry: {attempts: 2}}]", "listeners: [{name: db, protocol: TCP, port: 8000}]"
	for i, step := range []struct{ kind, name, spec, warning string }{
		{"GatewayClass", "own", "controllerName: " + wire.IngressController, ""},
		{"HTTPRoute", "", "parentRefs: [{name: later}], " + retry, "spec.rules[0] is served without retry: it is not supported"},
		{"GatewayClass", "other", "controllerName: example.com/other", ""},
		{"HTTPRoute", "", "parentRefs: [{name: later}], " + retry, ""},
		{"Gateway", "own", "gatewayClassName: own, listeners: [{name: web, protocol: HTTP, port: 80}]", ""},
		{"Gateway", "", "gatewayClassName: own, " + listener, "Listener db is not served: Protocol TCP is not supported"},
		{"Gateway", "", "gatewayClassName: own, addresses: [{value: 192.0.2.1}]", "The Gateway is not served: spec.addresses"},
		{"Gateway", "other", "gatewayClassName: other, " + listener, ""},
		{"HTTPRoute", "", "parentRefs: [{name: own}], rules: [{backendRefs: [{name: later, port: 80}]}]", ""},
		{"HTTPRoute", "", `parentRefs: [{name: own}], rules: [{}, {filters: [{type: "Request\nMirror"}]}]`, "spec.rules[1], whose requests get status 500: the filter Request Mirror"},
		{"HTTPRoute", "", "parentRefs: [{name: other}], " + retry, ""},
		{"HTTPRoute", "", "parentRefs: text", ""},
	} {
		if step.name == "" {
			step.name = fmt.Sprint("object-", i)
		}
		r := f.do("POST", "/apis/"+group+"/v1/"+paths[step.kind], codec.TypeYAML,
			fmt.Sprintf("apiVersion: %s/v1\nkind: %s\nmetadata: {name: %s}\nspec: {%s}\n", group, step.kind, step.name, step.spec))
		got := r.header.Values("Warning")
		if r.code != 201 || len(got) != min(len(step.warning), 1) || !strings.Contains(strings.Join(got, ""), step.warning) {
			t.Errorf("%+v: status %d and warnings %q: %s", step, r.code, got, r.body)
		}
	}
}
