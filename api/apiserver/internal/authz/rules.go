package authz

import (
	authorizationv1 "k8s.io/api/authorization/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
)

// maxRulesBytes limits the rules in one response, in bytes.
const maxRulesBytes = 1 << 20

// Rules lists what the caller may do in a namespace. An agent's rules depend on the
// objects, so its list is marked incomplete.
func (a *Authorizer) Rules(id authn.Identity, namespace string) (authorizationv1.SubjectRulesReviewStatus, error) {
	status := authorizationv1.SubjectRulesReviewStatus{
		ResourceRules:    []authorizationv1.ResourceRule{},
		NonResourceRules: []authorizationv1.NonResourceRule{},
	}
	add := func(verbs, groups, resources, names, paths []string) {
		if len(paths) > 0 {
			status.NonResourceRules = append(status.NonResourceRules, authorizationv1.NonResourceRule{Verbs: verbs, NonResourceURLs: paths})
			return
		}
		status.ResourceRules = append(status.ResourceRules, authorizationv1.ResourceRule{Verbs: verbs, APIGroups: groups, Resources: resources, ResourceNames: names})
	}
	switch {
	case id.IsAdmin():
		for _, rule := range clusterAdminRules {
			add(rule.Verbs, rule.APIGroups, rule.Resources, nil, rule.NonResourceURLs)
		}
		return status, nil
	case id.Node != "":
		status.Incomplete = true
		read := []string{"get", "list", "watch"}
		add([]string{"get"}, nil, nil, nil, []string{"/api", "/api/*", "/apis", "/apis/*", "/openapi/*"})
		add(read, []string{""}, []string{"nodes", "services", "namespaces"}, nil, nil)
		add(read, []string{"discovery.k8s.io"}, []string{"endpointslices"}, nil, nil)
		add(read, []string{"networking.k8s.io"}, []string{"servicecidrs", "networkpolicies"}, nil, nil)
		add([]string{"create", "patch"}, []string{""}, []string{"events"}, nil, nil)
		return status, nil
	}
	index, err := a.rbac.In(namespace)
	if err != nil {
		return status, apierrors.NewInternalError(err)
	}
	size := 0
	for rule := range index.Rules(id.RBACUser()) {
		if size += rule.Size(); size > maxRulesBytes {
			status.Incomplete, status.EvaluationError = true, "there are too many rules to show all"
			break
		}
		add(rule.Verbs, rule.APIGroups, rule.Resources, rule.ResourceNames, rule.NonResourceURLs)
	}
	return status, nil
}
