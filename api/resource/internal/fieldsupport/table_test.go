package fieldsupport

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// KindTypes are the Go types of the kinds that the table must cover. kinds_test.go sets them,
// because only an external test may import package resource.
var KindTypes []reflect.Type

// walkKinds visits every type that is reached through supported fields from the spec of a kind, or
// from a kind without one.
func walkKinds(t *testing.T, visit func(reflect.Type, []rule)) {
	t.Helper()
	seen := map[reflect.Type]bool{}
	var walk func(reflect.Type)
	walk = func(typ reflect.Type) {
		typ = elementType(typ)
		if typ.Kind() != reflect.Struct || seen[typ] || !(strings.HasPrefix(typ.PkgPath(), "k8s.io/api/") || strings.HasPrefix(typ.PkgPath(), "k8s.io/kube-aggregator/")) {
			return
		}
		seen[typ] = true
		visit(typ, effects[typ])
		for _, f := range jsonFields(typ) {
			if hasRule(effects[typ], f.name, effectSupported) {
				walk(f.typ)
			}
		}
	}
	for _, objectType := range KindTypes {
		if spec, ok := objectType.FieldByName("Spec"); ok {
			walk(spec.Type)
		} else {
			walk(objectType)
		}
	}
	for typ := range effects {
		if !seen[typ] {
			t.Errorf("%s is in the table, and no kind has it", typ)
		}
	}
}

// elementType returns the type behind pointers, slices and maps.
func elementType(typ reflect.Type) reflect.Type {
	for typ.Kind() == reflect.Pointer || typ.Kind() == reflect.Slice || typ.Kind() == reflect.Map {
		typ = typ.Elem()
	}
	return typ
}

// hasRule reports whether there is a rule for a field, with that effect.
func hasRule(rules []rule, field string, e effect) bool {
	return slices.ContainsFunc(rules, func(r rule) bool { return r.effect == e && slices.Contains(r.fields, field) })
}

// TestEveryFieldHasAnEffect fails for a field that a new Kubernetes version added. Classify it in the table.
func TestEveryFieldHasAnEffect(t *testing.T) {
	walkKinds(t, func(typ reflect.Type, rules []rule) {
		known := map[string]bool{}
		_, isObject := typ.FieldByName("TypeMeta")
		for _, f := range jsonFields(typ) {
			known[f.name] = true
			if isObject && slices.Contains([]string{"kind", "apiVersion", "metadata"}, f.name) {
				continue // all kinds have them
			}
			if !slices.ContainsFunc(rules, func(r rule) bool { return slices.Contains(r.fields, f.name) }) {
				t.Errorf("%s.%s would be accepted and ignored: give it an effect", typ, f.name)
			}
		}
		for _, r := range rules {
			for _, name := range r.fields {
				if !known[name] {
					t.Errorf("%s has no field %s", typ, name)
				}
			}
			if r.effect != effectSupported && r.effect != effectRecent && r.reason == "" {
				t.Errorf("%s: nothing says why %v have no effect", typ, r.fields)
			}
		}
	})
}

// readElsewhere explains the supported fields that the searched sources do not name.
var readElsewhere = map[string]string{
	"PodSpec.NodeSelector":                                       "component-helpers match it for the scheduler",
	"PodSpec.Overhead":                                           "component-helpers add it to the requests",
	"NodeSelectorRequirement.Operator":                           "component-helpers match it for the scheduler",
	"PreferredSchedulingTerm.Weight":                             "component-helpers add it up for the scheduler",
	"ServiceSpec.AllocateLoadBalancerNodePorts":                  "the allocation of ports beside this table",
	"ServicePort.NodePort":                                       "the allocation of ports beside this table",
	"PodSpec.AutomountServiceAccountToken":                       "UseAccount, for new pods",
	"Toleration.Operator":                                        "the type compares itself with a taint",
	"PodSpec.RuntimeClassName":                                   "UseRuntime, for new pods",
	"PodSpec.PriorityClassName":                                  "UsePriority, for new pods",
	"PodDisruptionBudgetSpec.MinAvailable":                       "CountBudget, for evictions and the scheduler",
	"PodDisruptionBudgetSpec.MaxUnavailable":                     "CountBudget, for evictions and the scheduler",
	"PodDisruptionBudgetSpec.UnhealthyPodEvictionPolicy":         "Evictable, for evictions and moves",
	"LimitRangeItem.Min":                                         "UseLimits, for new pods",
	"LimitRangeItem.Max":                                         "UseLimits, for new pods",
	"LimitRangeItem.Default":                                     "UseLimits, for new pods",
	"LimitRangeItem.DefaultRequest":                              "UseLimits, for new pods",
	"LimitRangeItem.MaxLimitRequestRatio":                        "UseLimits, for new pods",
	"ResourceQuotaSpec.Hard":                                     "Charges, for new objects",
	"ResourceQuotaSpec.Scopes":                                   "Charges, for new objects",
	"ScopedResourceSelectorRequirement.ScopeName":                "Charges, for new objects",
	"LeaseSpec.AcquireTime":                                      "for those who hold leases",
	"LeaseSpec.LeaseTransitions":                                 "for those who hold leases",
	"LeaseSpec.PreferredHolder":                                  "for those who hold leases",
	"JobSpec.ManualSelector":                                     "the generated selector of new Jobs",
	"CronJobSpec.TimeZone":                                       "ScheduleOf, for the controller",
	"ConfigMap.Immutable":                                        "validation refuses changes",
	"Secret.Immutable":                                           "validation refuses changes",
	"Secret.StringData":                                          "it becomes data",
	"LimitedPriorityLevelConfiguration.NominalConcurrencyShares": "FlowOf, for the API server",
	"Overhead.PodFixed":                                          "UseRuntime, for new pods",
	"PriorityClass.GlobalDefault":                                "UsePriority, for new pods",
	"CertificateSigningRequestSpec.Usages":                       "UserRequest, for users",
}

// TestHonouredFieldsAreRead checks that the agent, the controllers or the API server read each
// supported field.
func TestHonouredFieldsAreRead(t *testing.T) {
	read := map[string]bool{}
	for _, dir := range []string{"agent", "controllers", "api"} {
		err := filepath.WalkDir(filepath.Join("../../../..", dir), func(path string, entry fs.DirEntry, err error) error {
			switch {
			case err == nil && entry.IsDir() && (entry.Name() == "resource" || entry.Name() == "openapi"):
				return fs.SkipDir // they know all fields
			case err == nil && entry.IsDir() && entry.Name() == "plantest":
				return fs.SkipDir // a test fixture
			case err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
				return err
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			if err != nil {
				return err
			}
			ast.Inspect(file, func(n ast.Node) bool {
				if s, ok := n.(*ast.SelectorExpr); ok {
					read[s.Sel.Name] = true
				}
				return true
			})
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	walkKinds(t, func(typ reflect.Type, rules []rule) {
		for _, f := range jsonFields(typ) {
			name := typ.FieldByIndex(f.index).Name
			hasOwnRules := effects[elementType(f.typ)] != nil
			if hasRule(rules, f.name, effectSupported) && !hasOwnRules && !read[name] && readElsewhere[typ.Name()+"."+name] == "" {
				t.Errorf("%s.%s is said to be honoured, but nobody reads it", typ, name)
			}
		}
	})
}
