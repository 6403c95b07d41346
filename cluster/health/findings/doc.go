// Package findings is the cluster's one judgement of itself. Judge is a pure function from a State to
// a Report. The leader runs it on a ticker; `sheepctl doctor`, the dashboard, drills, the history, metrics and
// notifications show its result, and none of them judges for itself.
//
// A judgement has four steps:
//
//  1. A loader fills the State with the Inputs that the checks declare (inputs.go).
//  2. Each check reads a view of the State, and records its findings (checks.go). It sees no other check's findings.
//  3. The chain links each finding to its proven cause (chain.go). One without gets suspects and recent changes.
//  4. Each finding goes under the end of its chain, and the ends are ranked (group.go).
//
// api/README.md has the recipe for a new check.
//
// # Files
//
// The frame:
//
//	evidence     state.go, inputs.go, kinds.go; view.go and indexes.go derive from it, and cache.go memoizes
//	judgement    judge.go, checks.go, results.go, text.go; awaited.go is for the time before the first probes
//	report       report.go, group.go, unchecked.go, advice.go; visible.go reduces it to what a user may read,
//	             and outside.go to what may leave the cluster
//
// The checks, by their subject:
//
//	workloads    workloads.go with internal/workload, unmet.go, variables.go, webhooks.go
//	Services     services.go, selectors.go, balancers.go
//	sites        site.go, sites.go, sitehealth.go, namedpath.go, unpublished.go; visitors' errors are in
//	             sitetraffic.go, aftermath.go and refusals.go
//	ingress      routes.go, annotations.go, placeholders.go, certificates.go
//	volumes      claims.go, splitclaims.go, unusedcopies.go, kept.go, replicas.go, attachments.go, space.go, usage.go
//	nodes        nodes.go, nodeprobes.go, nodelinks.go, podpaths.go
//	servers      servers.go, serverinputs.go, settings.go, disk.go, repairs.go, storagequota.go
//	cluster      backups.go, volumebackups.go, notify.go, clustertime.go; diagnosis.go has the machines' clocks,
//	             certificates and versions
//	forecasts    what the loss or the drain of a machine would cost: nodeloss.go with internal/nodeloss,
//	             machines.go, ties.go, members.go, images.go, drain.go
//
// The search for causes:
//
//	proven       chain.go, chain_sites.go, chain_pods.go, chain_waiting.go, chain_operations.go
//	suspected    application.go, suspects.go, releases.go, changes.go, periodic.go, concerns.go, leads.go, leadtext.go
package findings
