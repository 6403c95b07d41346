package findings

import (
	"slices"
	"strings"
)

// For returns the part of the report that a user may read. mayList is asked for a resource as kubectl
// takes it, in a namespace or in all (""). mayDiagnose says whether the user may get wire.PathDiagnosis.
// Unless namespace is "", the other namespaces are left out too.
//
// What is about an object needs its resource and the pods of its namespace. What is about nodes names the
// workloads on them, so it needs the nodes and all pods. The rest needs mayDiagnose as well.
func (r *Report) For(namespace string, mayList func(resource, namespace string) bool, mayDiagnose bool) *Report {
	known := map[[2]string]bool{}
	may := func(resource, namespace string) bool {
		key := [2]string{resource, namespace}
		if _, asked := known[key]; !asked {
			known[key] = mayList(resource, namespace)
		}
		return known[key]
	}
	nodes := may("nodes", "") && may("pods", "")
	out := &Report{Time: r.Time, Server: r.Server, FromLeader: r.FromLeader, Partial: !nodes || !mayDiagnose, Sites: []Site{}, Workloads: []Workload{}, Machines: []Machine{}}
	shows := func(resource, in string) bool {
		if namespace != "" && in != namespace {
			return false
		}
		allowed := may(resource, in) && may("pods", in)
		out.Partial = out.Partial || !allowed
		return allowed
	}
	visible := func(f Finding) bool {
		if f.Key == AwaitedKey { // it concerns everybody, and names nothing
			return true
		}
		if f.Namespace != "" {
			return shows(f.Resource, f.Namespace)
		}
		if f.Resource != "" {
			return may(f.Resource, "")
		}
		return nodes && (mayDiagnose || strings.HasPrefix(f.Subject, "node/"))
	}
	mayRead := func(lead Finding) bool { // a hidden lead marks only its own list as partial
		defer func(partial bool) { out.Partial = partial }(out.Partial)
		return visible(lead)
	}
	hidden := map[string]string{} // the causes of the findings that are left out
	for f := range r.All() {
		if !visible(f) && f.Key != noLeaderKey {
			hidden[f.Key] = f.CausedBy
		}
	}
	var found []*Finding
	for f := range r.All() {
		f.CausedBy = nearestVisible(f.CausedBy, hidden)
		if !visible(f) {
			if f.Key == noLeaderKey { // everybody feels it, but the remedy names the servers
				found = append(found, &Finding{Key: f.Key, Check: f.Check, Subject: f.Subject, Status: f.Status, Rank: rankDown,
					Message: f.Message, Effect: noLeaderEffect, Remedy: "tell the cluster's administrator"})
			}
			continue
		}
		for _, s := range f.Symptoms {
			if s.Namespace != "" && !may(s.Resource, s.Namespace) {
				f.Effect = "" // it may quote that symptom
			}
		}
		f.Leads = f.Leads.For(mayRead)
		f.Symptoms, found = nil, append(found, &f)
	}
	for _, f := range r.Passed {
		if visible(f) {
			found = append(found, &f)
		}
	}
	out.Findings, out.Passed = group(found)
	for _, s := range r.Sites {
		if !shows(s.Resource, s.Namespace) {
			continue
		}
		s.Findings = slices.Clone(s.Findings)
		for i := range s.Findings {
			f := &s.Findings[i]
			f.CausedBy = nearestVisible(f.CausedBy, hidden)
			f.Leads = f.Leads.For(mayRead)
			if !nodes {
				f.CausedBy = "" // it may name a node
			}
		}
		out.Sites = append(out.Sites, s)
	}
	for _, w := range r.Workloads {
		if shows(w.Resource, w.Namespace) {
			out.Workloads = append(out.Workloads, w)
		}
	}
	for _, p := range r.LostPods {
		if shows("pods", p.Namespace) {
			out.LostPods = append(out.LostPods, p)
		}
	}
	for _, v := range r.Volumes {
		if shows(claimResource, v.Namespace) {
			out.Volumes = append(out.Volumes, v)
		}
	}
	for _, c := range r.Claims {
		if shows(claimResource, c.Namespace) {
			out.Claims = append(out.Claims, c)
		}
	}
	for _, k := range r.Kept {
		if shows(claimResource, k.Namespace) && (!k.NamespaceDeleted || may(claimResource, "")) {
			out.Kept = append(out.Kept, k)
		}
	}
	if namespace == "" && !may("pods", "") {
		out.Namespaces = slices.DeleteFunc(slices.Clone(r.Namespaces), func(name string) bool { return !may("pods", name) })
	}
	if nodes {
		out.Machines = r.Machines
		out.Nodes = r.Nodes
	}
	return out
}

// nearestVisible follows a chain of causes past the findings that are left out.
func nearestVisible(key string, hidden map[string]string) string {
	for range longestChain {
		next, isHidden := hidden[key]
		if !isHidden {
			return key
		}
		key = next
	}
	return ""
}
