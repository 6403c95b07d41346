package nsrestore

import (
	"fmt"
	"io"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/volume/members"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
	"github.com/shepherd-project/shepherd/fsm"
)

// action is what happens to an object, as the plan prints it.
type action string

const (
	create    action = "create"
	overwrite action = "overwrite"
	keep      action = "keep"
	skip      action = "skip"
)

// step is the plan for one object.
type step struct {
	*object
	action action
	note   string
	// problem says what cannot be restored. It makes the command fail, after the other steps.
	problem string
	// dataLost says that the problem is a claim without data, which no repetition brings.
	dataLost bool
	// present is the object of that name in the cluster, or nil.
	present *unstructured.Unstructured
	// data is nil unless the object is a claim that is to get a volume.
	data *claimData
	// beside is set for a member's claim that gets no backup, because other members of that set keep newer data.
	beside *members.Set
	// restoredEarlier is set for a claim to which an interrupted run has given its data.
	restoredEarlier bool

	written bool  // by this run
	err     error // of the last attempt
}

func (s *step) writes() bool { return s.action == create || s.action == overwrite }

func (s *step) fills() bool { return s.data != nil && s.data.fill != nil }

// cluster is the present state, as far as a plan depends on it.
type cluster struct {
	objects   map[fsm.Key]*unstructured.Unstructured
	listed    map[string]bool   // resources
	unserved  map[string]bool   // resources
	addresses map[string]string // the Service that has each address, by the address's name
	volumes   map[string]*corev1.PersistentVolume
	nodes     map[string]*corev1.Node
	catalog   []volumebackup.Backup
	epoch     uint64                       // of the last restore of the cluster
	copies    map[string]volumemove.Copies // of the nodes that have responded
}

type planner struct {
	saved     *Saved
	now       *cluster
	req       Request
	overwrite bool
	resumes   bool
	// measure is as in claimdata.Waiting.
	measure func(volumemove.Place) int64
}

// overwrites reports whether --overwrite holds for an object. It does not for one that only comes with another.
func (p *planner) overwrites(o *object) bool { return p.overwrite && p.saved.names(o) }

// overwriteFlags are what the user must give to overwrite an object.
func (p *planner) overwriteFlags(o *object) string {
	if p.saved.names(o) {
		return "--overwrite"
	}
	return "--overwrite --only " + o.String()
}

// plan returns the steps in their order. The first is for the Namespace.
func (p *planner) plan() []*step {
	steps := []*step{p.planObject(p.saved.namespace)}
	if steps[0].present != nil && !p.saved.selects(p.saved.namespace) {
		steps[0].action, steps[0].note = keep, ""
	}
	for _, o := range p.saved.objects {
		if p.saved.selects(o) && !p.saved.isDerived(o) && !p.hasOwnHistory(o) {
			steps = append(steps, p.planObject(o))
		}
	}
	p.holdLostMembers(steps)
	// The claims that return to their nodes come first, so that the servers place the others around them.
	rank := func(s *step) int {
		if s.fills() && s.data.fill.Node == "" {
			return 2*int(stageClaims) + 1
		}
		return 2 * int(stageOf(s.object))
	}
	slices.SortStableFunc(steps, func(a, b *step) int { return rank(a) - rank(b) })
	for _, o := range p.saved.outside {
		if len(p.saved.only) == 0 && p.now.objects[o.key()] == nil && o.GetAnnotations()[helmNamespace] != "" {
			steps = append(steps, &step{object: o, action: skip,
				problem: "it is outside the namespace: `helm upgrade` creates it again"})
		}
	}
	return steps
}

// hasOwnHistory reports whether an object is a revision of a workload that exists, and manages those itself.
func (p *planner) hasOwnHistory(o *object) bool {
	if !isHistory(o) || isUnfinished(p.now.objects[o.key()]) {
		return false
	}
	owner := p.saved.byUID[metav1.GetControllerOf(o).UID]
	return owner != nil && p.now.objects[owner.key()] != nil
}

func (p *planner) planObject(o *object) *step {
	s := &step{object: o, action: skip, present: p.now.objects[o.key()]}
	hasData := o.resource == claims && p.hasData(o)
	switch {
	case p.now.unserved[o.resource]:
		s.problem = fmt.Sprintf("the cluster does not serve %s in version %s: install its CustomResourceDefinition",
			o.resource, o.gvr().Version)
	case s.present != nil && s.present.GetDeletionTimestamp() != nil:
		s.problem = "it is being deleted: repeat the command when it is gone"
	case hasData: // also if it was being deleted, which lasts for as long as a pod uses it
		p.planClaim(s)
	case o.GetDeletionTimestamp() != nil:
		s.note = "it was being deleted"
	case s.present != nil:
		p.planExisting(s)
	case p.saved.isTask(o) && len(p.saved.only) == 0:
		s.note = "it may have done its work: to run it again, give --only " + o.String()
	case p.isOrphan(o, map[types.UID]bool{}):
		owner := o.GetOwnerReferences()[0]
		s.note = fmt.Sprintf("its owner, %s %s, is gone", owner.Kind, owner.Name)
	default:
		s.action = create
		if isToken(o.Unstructured) {
			s.note = "with a new token"
		}
	}
	if o.resource == services && s.writes() {
		p.noteTakenAddresses(s)
	}
	if origin := p.saved.noteOn(o); origin != "" && s.writes() {
		s.note = strings.TrimPrefix(s.note+"; "+origin, "; ")
	}
	return s
}

func (p *planner) planExisting(s *step) {
	s.action = keep
	switch {
	case s.resource == claims, isHistory(s.object), !differs(s.object, s.present):
	case s.resource == "pods", s.resource == "jobs.batch":
		s.note = "it differs from the backup: to restore it, delete it first"
	case p.overwrites(s.object), isBlankAccount(s.present) && s.present.GetUID() != s.GetUID():
		s.action = overwrite
	default:
		s.note = "it differs from the backup: " + p.overwriteFlags(s.object) + " replaces it"
	}
}

// isOrphan reports whether the garbage collector would remove the object, such as the RoleBinding of an
// access grant that was revoked.
func (p *planner) isOrphan(o *object, visited map[types.UID]bool) bool {
	if visited[o.GetUID()] {
		return false
	}
	visited[o.GetUID()] = true
	for _, ref := range o.GetOwnerReferences() {
		owner := p.saved.byUID[ref.UID]
		if owner == nil {
			continue
		}
		present := p.now.objects[owner.key()]
		inside := owner.GetNamespace() != "" || owner == p.saved.namespace
		isSame := present != nil && present.GetUID() == ref.UID
		hasStandIn := present != nil && inside
		if isSame || hasStandIn {
			return false
		}
		returns := inside && !p.saved.isDerived(owner) && owner.GetDeletionTimestamp() == nil
		if returns && !p.isOrphan(owner, visited) {
			return false
		}
	}
	return len(o.GetOwnerReferences()) > 0
}

// printPlan only counts the objects that are as in the backup.
func printPlan(w io.Writer, steps []*step, images []imageStep) error {
	table := screen.NewColumns(w, 2)
	same := 0
	for _, s := range steps {
		switch {
		case s.problem != "":
			table.Printf("  %s\t%s: NOT RESTORED: %s\n", s.action, s, s.problem)
		case s.note != "":
			table.Printf("  %s\t%s: %s\n", s.action, s, s.note)
		case s.action == keep:
			same++
		default:
			table.Printf("  %s\t%s\n", s.action, s)
		}
	}
	for _, s := range images {
		action, text := s.describe()
		table.Printf("  %s\t%s\n", action, text)
	}
	if same > 0 {
		table.Printf("  %s\t%d other object(s) that exist already\n", keep, same)
	}
	return table.Flush()
}

func createdBy(steps []*step) (created []*object) {
	for _, s := range steps {
		if s.action == create {
			created = append(created, s.object)
		}
	}
	return created
}

func hasWork(steps []*step) bool {
	return slices.ContainsFunc(steps, func(s *step) bool { return s.writes() || s.data != nil || isUnfinished(s.present) })
}
