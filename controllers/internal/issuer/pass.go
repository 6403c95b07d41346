package issuer

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/issuer/internal/task"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// challengesName is the ConfigMap from which the ingress nodes serve HTTP-01 responses.
const challengesName = "ingress-challenges"

// pass is one run of the planner.
type pass struct {
	*term
	*plan.Plan
	w *plan.World

	states   map[string]task.State
	starts   []task.Request
	subjects map[string]bool // those that have asked for a task

	// These are evaluated on first use, so that a cluster gets only the objects that it needs.
	settings   func(ca string) settings
	account    func(ca string) *account
	privateCA  func() *privateCA
	generateCA func()
	own        func() []netip.Addr
	caNeeded   func() time.Duration

	published map[string]string // the challenges that the ingress nodes have
	// ordering are the hosts with an unfinished order. CAs merge equal orders, so a host has one at a time.
	ordering map[string]bool
	// challenging counts the hosts that may have a challenge, by namespace and under "".
	challenging map[string]int
	reported    map[report]bool
}

type report struct {
	about  types.UID
	reason string
}

func (t *term) plan(w *plan.World, states map[string]task.State) *pass {
	t.records.nextPass()
	t.secrets.nextPass()
	p := &pass{term: t, Plan: &plan.Plan{}, w: w, states: states,
		subjects: map[string]bool{}, ordering: map[string]bool{}, challenging: map[string]int{}, reported: map[report]bool{}}
	p.settings, p.own = oncePerCA(func(ca string) settings { return readSettings(w, ca) }), sync.OnceValue(p.ownAddresses)
	p.account, p.privateCA = oncePerCA(p.planAccount), sync.OnceValue(p.readPrivateCA)
	p.generateCA = sync.OnceFunc(p.planPrivateCA)

	records, requests := p.readRecords(), p.readRequests()
	p.caNeeded = sync.OnceValue(func() time.Duration { return p.privateValidity(requests) })
	challenges := map[string]string{}
	for _, r := range requests {
		rec := records[r.recordName()]
		if rec.Phase == probing || rec.Phase == placing || rec.Phase == advancing {
			p.reserve(rec)
		}
		for _, c := range rec.Challenges {
			challenges[c.Token] = challengeValue(c)
		}
	}
	p.publishChallenges(challenges)
	for _, r := range requests {
		p.Begin(plan.KeyOf(r.about))
		p.planCertificate(r, records[r.recordName()])
		delete(records, r.recordName())
	}
	p.Begin(plan.Everything)
	p.planRollovers()
	for _, name := range slices.Sorted(maps.Keys(records)) {
		p.planUnused(records[name])
	}
	return p
}

// oncePerCA is sync.OnceValue for each name of a CA.
func oncePerCA[T any](get func(ca string) T) func(string) T {
	known := map[string]T{}
	return func(ca string) T {
		if _, ok := known[ca]; !ok {
			known[ca] = get(ca)
		}
		return known[ca]
	}
}

// run returns the result of a subject's step. If there is none yet, it asks for the task.
func (p *pass) run(subject, step, namespace string, build func() task.Task) (task.Result, bool) {
	p.subjects[subject] = true
	s, known := p.states[subject]
	if s.Done && s.ID == step {
		return s.Result, true
	}
	if !known || s.Done {
		t := build()
		t.Now = p.w.Now
		p.starts = append(p.starts, task.Request{Subject: subject, ID: step, Namespace: namespace, Task: t})
	}
	return task.Result{}, false
}

// warn reports what keeps an Ingress or Gateway from its certificate, once for each reason.
func (p *pass) warn(about plan.Object, reason, message string) {
	if key := (report{about.GetUID(), reason}); !p.reported[key] {
		p.reported[key] = true
		p.Add(p.w.WarnBlocked(about, plan.Event{Source: wire.CertificateEventSource, Reason: reason, Message: message}))
	}
}

func challengeValue(c task.Challenge) string { return c.Host + " " + c.Response }

// publishChallenges copies the challenges of the committed records to where the ingress nodes read them.
func (p *pass) publishChallenges(want map[string]string) {
	p.Begin(plan.Everything)
	old := plan.Lookup[*corev1.ConfigMap](p.w, res.ConfigMaps, wire.IngressNamespace, challengesName)
	labels := map[string]string{wire.LabelIngress: wire.IngressChallenges}
	switch {
	case old == nil && len(want) > 0:
		created := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: wire.IngressNamespace, Name: challengesName, Labels: labels}, Data: want}
		p.w.PrepareForCreate(created)
		p.Add((&plan.Change{}).IfNamespaceActive(wire.IngressNamespace).Create(created))
	case old == nil:
	case len(want) == 0:
		p.Add((&plan.Change{}).Delete(old, p.w.Now))
	case !maps.Equal(old.Data, want) || old.Labels[wire.LabelIngress] != wire.IngressChallenges:
		updated := old.DeepCopy()
		updated.Labels, updated.Data = labels, want
		p.Add((&plan.Change{}).Update(old, updated))
		fallthrough
	default:
		p.published = old.Data
	}
}

// ownAddresses returns the VIP, then the addresses of the ingress nodes. The status of an Ingress
// would not do, because a tenant may be able to write it.
func (p *pass) ownAddresses() (own []netip.Addr) {
	add := func(text string) {
		if ip, err := netip.ParseAddr(text); err == nil && (ip.IsGlobalUnicast() || ip.IsLoopback()) && !slices.Contains(own, ip) {
			own = append(own, ip)
		}
	}
	if s := plan.Lookup[*corev1.Service](p.w, res.Services, wire.IngressNamespace, wire.IngressService); s != nil {
		for _, in := range s.Status.LoadBalancer.Ingress {
			add(in.IP)
		}
	}
	for stored := range p.w.View.List(res.Nodes, "") {
		node, ok := plan.Decode[*corev1.Node](p.w, stored)
		if !ok || node.Annotations[wire.AnnotationIngressNode] == "" {
			continue
		}
		for _, a := range wire.AddressesOf(node) {
			if a.Type == corev1.NodeInternalIP || a.Type == corev1.NodeExternalIP {
				add(a.Address)
			}
		}
	}
	return own
}
