package findings

import (
	"fmt"
	"slices"
	"strings"
)

// knowsNoServer reports whether a node is down, and has stored only addresses at which the cluster has no server.
func knowsNoServer(v *view, n *node) (stored []string, stranded bool) {
	if !n.down || v.StoredServers == nil || len(v.servers) == 0 {
		return nil, false
	}
	stored = v.StoredServers(n.object.Name)
	isStored := func(s *server) bool { return slices.Contains(stored, s.Address) }
	return stored, len(stored) > 0 && !slices.ContainsFunc(v.servers, isStored)
}

// explainStranded replaces the remedy of a node that cannot be relied on to return by itself.
func explainStranded(v *view, n *node, f *draft) {
	if v.HasOldCA != nil && v.HasOldCA(n.object.Name) {
		f.Message += "; `sheepctl cluster rotate-ca` has left it out, so the servers refuse its certificate"
		f.Remedy = "if its machine is off, power it on. Then run `sheepctl cluster up`; the node keeps its pods and volumes" +
			ifLostForGood(n.object.Name)
		return
	}
	stored, stranded := knowsNoServer(v, n)
	if !stranded {
		return
	}
	f.Message += "; it knows no live server, only the former addresses " + some(stored)
	f.Remedy = "if its machine is off, power it on. Then run `sheepctl cluster up`, or set `join` on the node to the servers' " +
		"addresses and restart its agent; the node keeps its identity and its pods" + ifLostForGood(n.object.Name)
}

// checkAgentLinks finds the nodes that are connected to some servers, but not to others. A node that no server
// hears has a finding of its own.
func checkAgentLinks(v *view, out *results) {
	var reporting []*server
	missing, unsettled := map[string][]*server{}, map[string]int{}
	for _, s := range v.servers {
		if !s.responded() || s.outdated || !s.Healthy || s.Server.Reports.Agents == nil {
			continue
		}
		reporting = append(reporting, s)
		for _, node := range s.Server.Reports.Agents.Missing {
			missing[node] = append(missing[node], s)
		}
		for _, node := range s.Server.Reports.Agents.Unsettled {
			unsettled[node]++
		}
	}
	for _, n := range v.nodes {
		name := n.object.Name
		connected := len(reporting) - len(missing[name]) - unsettled[name]
		if n.down || len(missing[name]) == 0 || connected == 0 {
			continue
		}
		var servers []string
		for _, s := range missing[name] {
			servers = append(servers, fmt.Sprintf("%s (%s)", s.Name, s.Address))
		}
		f := out.about(n.subject).add(Warning, "its link to server "+strings.Join(servers, ", ")+" is cut, while it reaches other servers",
			"check routes, MTU and firewalls between these machines for that TCP port; the node connects to the server")
		f.Effect = "logs, exec and webhooks on the node go through another server, and fail if that is lost too"
	}
}
