package controllers

import (
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The roles that Kubernetes has in every cluster, and charts rely on, as far as they are
// about what this cluster has.

const (
	reads          = "get list watch"
	writes         = "create delete deletecollection patch update"
	readsAndWrites = reads + " " + writes

	aggregateLabel = "rbac.authorization.k8s.io/aggregate-to-"

	groupMasters         = "system:masters"
	groupAuthenticated   = "system:authenticated"
	groupUnauthenticated = "system:unauthenticated"
)

// may is a rule; the lists have spaces, and "" is the core group.
func may(verbs, group, resources string) rbacv1.PolicyRule {
	return rbacv1.PolicyRule{Verbs: strings.Fields(verbs), APIGroups: []string{group}, Resources: strings.Fields(resources)}
}

func mayGet(paths string) rbacv1.PolicyRule {
	return rbacv1.PolicyRule{Verbs: []string{"get"}, NonResourceURLs: strings.Fields(paths)}
}

// defaultMeta marks an object as one that planRights keeps.
func defaultMeta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{
		Name:        name,
		Labels:      map[string]string{"kubernetes.io/bootstrapping": "rbac-defaults"},
		Annotations: map[string]string{rbacv1.AutoUpdateAnnotationKey: "true"},
	}
}

// partOf makes a role one of those that another one gathers.
func partOf(gatherer string, role *rbacv1.ClusterRole) *rbacv1.ClusterRole {
	role.Labels[aggregateLabel+gatherer] = "true"
	return role
}

func clusterRole(name string, rules ...rbacv1.PolicyRule) *rbacv1.ClusterRole {
	return &rbacv1.ClusterRole{ObjectMeta: defaultMeta(name), Rules: rules}
}

// gatherer is a role of the rules of others, by their labels. So a chart can add what it
// brings to admin, edit and view.
func gatherer(name string) *rbacv1.ClusterRole {
	return &rbacv1.ClusterRole{ObjectMeta: defaultMeta(name), AggregationRule: &rbacv1.AggregationRule{
		ClusterRoleSelectors: []metav1.LabelSelector{{MatchLabels: map[string]string{aggregateLabel + name: "true"}}},
	}}
}

// defaultRoles are the caller's own.
func defaultRoles() []*rbacv1.ClusterRole {
	const (
		rbac, authentication, authorization = rbacv1.GroupName, "authentication.k8s.io", "authorization.k8s.io"

		health    = "/healthz /livez /readyz /version /version/"
		workloads = "daemonsets deployments deployments/scale replicasets replicasets/scale statefulsets statefulsets/scale"
	)
	return []*rbacv1.ClusterRole{
		clusterRole("cluster-admin", may("*", "*", "*"), rbacv1.PolicyRule{Verbs: []string{"*"}, NonResourceURLs: []string{"*"}}),
		gatherer("admin"),
		partOf("admin", gatherer("edit")),
		partOf("edit", gatherer("view")),
		partOf("admin", clusterRole("system:aggregate-to-admin",
			may("create", authorization, "localsubjectaccessreviews"),
			may(readsAndWrites, rbac, "roles rolebindings"))),
		partOf("edit", clusterRole("system:aggregate-to-edit",
			may(reads, "", "pods/attach pods/exec pods/portforward pods/proxy secrets services/proxy"),
			may("impersonate", "", "serviceaccounts"),
			may(writes, "", "pods pods/attach pods/exec pods/portforward pods/proxy"),
			may("create", "", "pods/eviction serviceaccounts/token"),
			may(writes, "", "configmaps events persistentvolumeclaims replicationcontrollers replicationcontrollers/scale secrets serviceaccounts services services/proxy"),
			may(writes, "apps", workloads),
			may(writes, "batch", "cronjobs jobs"),
			may(writes, "autoscaling", "horizontalpodautoscalers"),
			may(writes, "policy", "poddisruptionbudgets"),
			may(writes, "networking.k8s.io", "ingresses networkpolicies"),
			may(readsAndWrites, "coordination.k8s.io", "leases"))),
		partOf("view", clusterRole("system:aggregate-to-view",
			may(reads, "", "configmaps endpoints persistentvolumeclaims persistentvolumeclaims/status pods pods/log pods/status serviceaccounts services services/status"),
			may(reads, "", "events limitranges namespaces namespaces/status replicationcontrollers replicationcontrollers/scale replicationcontrollers/status resourcequotas resourcequotas/status"),
			may(reads, "discovery.k8s.io", "endpointslices"),
			may(reads, "apps", "controllerrevisions daemonsets/status deployments/status replicasets/status statefulsets/status "+workloads),
			may(reads, "batch", "cronjobs cronjobs/status jobs jobs/status"),
			may(reads, "autoscaling", "horizontalpodautoscalers horizontalpodautoscalers/status"),
			may(reads, "policy", "poddisruptionbudgets poddisruptionbudgets/status"),
			may(reads, "networking.k8s.io", "ingresses ingresses/status networkpolicies"))),
		partOf("view", clusterRole("shepherd:metrics-reader", may(reads, "metrics.k8s.io", "nodes pods"))),
		clusterRole("shepherd:drill",
			rbacv1.PolicyRule{Verbs: []string{"post"}, NonResourceURLs: []string{"/shepherd/v1/faults/*"}},
			mayGet("/shepherd/v1/faults /shepherd/v1/status"),
			may("get", "", "nodes nodes/proxy"), may("list", "", "nodes pods"), may("list", "batch", "jobs")),
		clusterRole("system:discovery", mayGet(health+" /api /api/* /apis /apis/* /openapi /openapi/*")),
		clusterRole("system:public-info-viewer", mayGet(health)),
		clusterRole("system:basic-user",
			may("create", authorization, "selfsubjectaccessreviews selfsubjectrulesreviews"),
			may("create", authentication, "selfsubjectreviews")),
		clusterRole("system:auth-delegator", may("create", authentication, "tokenreviews"), may("create", authorization, "subjectaccessreviews")),
		clusterRole("system:monitoring", mayGet("/healthz /healthz/* /livez /livez/* /metrics /readyz /readyz/*")),
		clusterRole("system:service-account-issuer-discovery",
			mayGet("/.well-known/openid-configuration /.well-known/openid-configuration/ /openid/v1/jwks /openid/v1/jwks/")),
		clusterRole("system:persistent-volume-provisioner",
			may("create delete "+reads, "", "persistentvolumes"),
			may("update "+reads, "", "persistentvolumeclaims"),
			may(reads, "storage.k8s.io", "storageclasses"),
			may("watch", "", "events"),
			may("create patch update", "", "events")),
	}
}

// defaultBindings are the caller's own.
func defaultBindings() []*rbacv1.ClusterRoleBinding {
	bind := func(role string, groups ...string) *rbacv1.ClusterRoleBinding {
		b := &rbacv1.ClusterRoleBinding{ObjectMeta: defaultMeta(role), RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: role}}
		for _, group := range groups {
			b.Subjects = append(b.Subjects, rbacv1.Subject{APIGroup: rbacv1.GroupName, Kind: rbacv1.GroupKind, Name: group})
		}
		return b
	}
	return []*rbacv1.ClusterRoleBinding{
		bind("cluster-admin", groupMasters),
		bind("system:discovery", groupAuthenticated),
		bind("system:basic-user", groupAuthenticated),
		bind("system:public-info-viewer", groupAuthenticated, groupUnauthenticated),
		bind("system:monitoring", "system:monitoring"),
		bind("system:service-account-issuer-discovery", "system:serviceaccounts"),
	}
}
