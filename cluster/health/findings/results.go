package findings

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/workload"
)

// draft is a finding in the making.
type draft struct {
	Finding
	// clue is what the chain needs to look for the cause, or nil.
	clue clue
	// workload is set if the subject is one.
	workload *Workload
	// machine is the name of the node or server that the finding interrupts, and lost says that it is or was gone.
	machine string
	lost    bool
	// began is set for the loss or the cordon of a node.
	began loss
	// onset is set for the failure of an application, which gets Since and Leads.
	onset *workload.Onset
	// provenBy is its CausedBy in the previous report, if nothing has worked since.
	provenBy string
	// troubles are behind its first suspects.
	troubles []trouble
	// contested says that a suspect other than a release fits its onset.
	contested bool
	// advice is the remedy that the finding's symptoms get, if that is not Remedy. Tenants may read it.
	advice string
	// undo is the way back from a release that is a suspect, or "".
	undo    string
	advised bool
}

// ledger has the findings of all checks.
type ledger struct {
	all   []*draft
	byKey map[string]*draft
	// failedByNode has the failed findings about nodes that their pods may feel, by the nodes' names.
	failedByNode map[string][]*draft
}

// feltByPods are the checks whose failure on a node can break an application there. A missing backup tool cannot.
var feltByPods = []string{nodeCheck, nodeDiskCheck, "dns", "dns-upstream", podNetworkCheck, "clock", "certificate", "version", operationCheck}

// record makes the key unique.
func (l *ledger) record(d *draft) {
	key := d.Key
	for n := 2; l.byKey[d.Key] != nil; n++ {
		d.Key = fmt.Sprint(key, "#", n)
	}
	l.all = append(l.all, d)
	l.byKey[d.Key] = d
	if node, isNode := strings.CutPrefix(d.Subject, "node/"); isNode && d.Status == Failed && slices.Contains(feltByPods, d.Check) {
		if l.failedByNode == nil {
			l.failedByNode = map[string][]*draft{}
		}
		l.failedByNode[node] = append(l.failedByNode[node], d)
	}
}

func (l *ledger) findings() []*Finding {
	all := make([]*Finding, len(l.all))
	for i, d := range l.all {
		all[i] = &d.Finding
	}
	return all
}

// results takes the findings of one check.
type results struct {
	check       string
	maintenance bool
	// awaited says that the check lacks a source, so it cannot pass for the whole cluster.
	awaited bool
	found   []*draft
	ledger  *ledger
}

// about begins a finding.
func (r *results) about(subject string) topic { return r.relay(r.check, subject) }

// relay begins a finding of a check that another program has made.
func (r *results) relay(check, subject string) topic {
	return topic{out: r, of: Finding{Check: check, Subject: subject}, outdated: r.awaited && subject == "cluster"}
}

// aboutObject is for an object in a namespace. Those who may list its resource and the pods there see the findings.
func (r *results) aboutObject(resource, namespace, object string) topic {
	t := r.about(subjectOf(resource, namespace, object))
	t.of.Resource, t.of.Namespace, t.of.Name = resource, namespace, object
	return t
}

// has reports whether the check has recorded a finding with this key.
func (r *results) has(key string) bool {
	d := r.ledger.byKey[key]
	return d != nil && d.Check == r.check
}

// hasProblems reports whether the check has recorded a finding that is not OK.
func (r *results) hasProblems() bool {
	return slices.ContainsFunc(r.found, func(d *draft) bool { return d.Status != OK })
}

// unknown records that the evidence about a subject could not be read.
func (r *results) unknown(subject string, why error) { r.about(subject).unknown(why) }

func subjectOf(resource, namespace, name string) string {
	plural, _, _ := strings.Cut(resource, ".")
	kind := cmp.Or(irregularKinds[plural], strings.TrimSuffix(plural, "s"))
	return kind + "/" + namespace + "/" + name
}

var irregularKinds = map[string]string{"ingresses": "ingress", "persistentvolumeclaims": "pvc"}

// topic records findings about one subject.
type topic struct {
	out  *results
	of   Finding
	part string
	// outdated says that the evidence is old. Its problems may last, but nothing has passed.
	outdated bool
}

// variant tells several problems of one check and subject apart, in their keys.
func (c topic) variant(part string) topic {
	c.part = part
	return c
}

// causedBy names the finding that explains the next one, where the check has the proof. That need not exist.
func (c topic) causedBy(key string) topic {
	c.of.CausedBy = key
	return c
}

// because gives the next finding a detail. An error belongs there, and never into the message.
func (c topic) because(detail string) topic {
	c.of.Detail = detail
	return c
}

// quote adds a finding with the text of another program. Only its first clause follows intro in the message.
func (c topic) quote(status Status, intro, text, remedy string) *draft {
	clause, rest := firstClause(text)
	d := c.because(rest).add(status, join(intro, clause), remedy)
	if !d.isAboutMachines() { // the other program may be a container
		d.unquoted = intro
	}
	return d
}

func (c topic) ok(evidence string) { c.causedBy("").add(OK, evidence, "") }

// add returns the finding, for its other fields.
func (c topic) add(status Status, message, remedy string) *draft {
	d := &draft{Finding: c.of}
	d.Status, d.Message, d.Remedy = status, message, remedy
	d.Key = d.Check + ":" + d.Subject
	if c.part != "" {
		d.Key += ":" + c.part
	}
	if status == OK {
		d.Key += ":ok"
	} else {
		var rest string
		d.Message, rest = headline(message)
		d.Detail = input.Clip(join(rest, d.Detail), maxText)
	}
	if status != OK || !c.outdated {
		c.out.found = append(c.out.found, d)
		c.out.ledger.record(d)
	}
	return d
}

func (c topic) unknown(why error) {
	message, remedy := "not checked: the evidence could not be read", "make it reachable, then run doctor again"
	switch {
	case errors.Is(why, ErrOlder):
		message, remedy = "not checked: it runs an older version", "run `sheepctl cluster upgrade`"
	case apierrors.IsForbidden(why):
		message, remedy = "not checked: you may not read the evidence", mayNotRead
	}
	c = c.variant("unknown").causedBy(noLeaderKey) // without a leader, much cannot be checked
	c.because(why.Error()).add(Unknown, message, remedy).Planned = c.out.maintenance
}

const mayNotRead = "run doctor again with the ClusterRole view, or as an administrator"
