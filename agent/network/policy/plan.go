package policy

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// Plan is what NetworkPolicies add to the node's packet filter.
type Plan struct {
	// Pods are those of the node.
	Pods   []Pod
	Sets   []nft.Set
	Chains []nft.Chain
	// Rules are for what is forwarded. They are empty if no policy is for any pod of
	// the node.
	Rules []nft.Rule
	// ProxyRules are for what the node's own ingress proxy sends.
	ProxyRules []nft.Rule
	// NamesProxy says that the chains need SetProxies.
	NamesProxy bool
}

// direction is one half of the question. A connection that a pod sends is asked of it
// first, then the receiver, if that is one of the node's pods too.
type direction struct {
	name     string
	pods     string   // the set of those that policies are for
	denied   string   // the set that counts what they were not allowed
	at, peer nft.Side // of the pod and of the other one
	pass     expr.Any
	side     func(*Policy) *Side
}

// The sets of pods that policies are for, by address, and the chains in between.
const (
	setSending   = "policy-out"
	setReceiving = "policy-in"
	chainReceive = "receive"
	chainWait    = "wait"
	chainDeny    = "deny"
)

var (
	out = direction{
		name: "out", pods: setSending, denied: SetDeniedOut, at: nft.Source, peer: nft.Destination, side: func(p *Policy) *Side { return p.Out },
		pass: &expr.Verdict{Kind: expr.VerdictGoto, Chain: chainReceive},
	}
	in = direction{
		name: "in", pods: setReceiving, denied: SetDeniedIn, at: nft.Destination, peer: nft.Source, side: func(p *Policy) *Side { return p.In },
		pass: &expr.Verdict{Kind: expr.VerdictAccept},
	}
)

// planner works on one plan.
type planner struct {
	state  *State
	family nft.Family
	pods   []Pod
	plan   Plan
	named  map[string]string // the chain of each content
	chains map[string]bool   // names that are given
	sets   map[string]bool
	known  map[selector]bool // those with a slice
}

// selector is one of pods in the policies of a namespace.
type selector struct{ namespace, selected string }

// Make plans for the node's pods, whose addresses are of one family. Equal states and pods make equal plans.
func Make(state *State, pods []Pod) *Plan {
	p := &planner{state: state, pods: pods, plan: Plan{Pods: pods}, named: map[string]string{}, chains: map[string]bool{}, sets: map[string]bool{}, known: map[selector]bool{}}
	if len(pods) > 0 {
		p.family = nft.FamilyOf(pods[0].Addr())
	}
	for _, s := range state.slices {
		p.known[selector{s.Namespace, s.Selected}] = true
	}
	policies := state.inOrder()
	restricted := false
	for _, d := range []*direction{&out, &in} {
		var leads, counts []nft.Element
		for i := range pods {
			if chain := p.judge(d, &pods[i], policies); chain != "" {
				at := nft.At(pods[i].Addr())
				leads = append(leads, at.To(nft.Chained(chain)))
				counts = append(counts, at.To(nft.ChainedFor(pods[i].UID, chainDeny)))
			}
		}
		restricted = restricted || len(leads) > 0
		address := []nft.Type{p.family.Address()}
		p.plan.Sets = append(p.plan.Sets,
			nft.Set{Name: d.pods, Key: address, Verdicts: true, Elements: nft.Sort(leads)},
			nft.Set{Name: d.denied, Key: address, Verdicts: true, Counted: true, Elements: nft.Sort(counts)})
	}
	if !restricted {
		return &Plan{}
	}
	p.restrictOwnProxy(policies)
	p.addWait()
	p.plan.Chains = append(p.plan.Chains, deny(p.family), nft.Chain{Name: chainReceive, Rules: []nft.Rule{
		p.lead(nft.Destination, setReceiving), {&expr.Verdict{Kind: expr.VerdictAccept}},
	}})
	p.plan.Rules = []nft.Rule{
		answers, inState(expr.CtStateBitRELATED, &expr.Verdict{Kind: expr.VerdictAccept}),
		p.lead(nft.Source, setSending), {&expr.Verdict{Kind: expr.VerdictGoto, Chain: chainReceive}},
	}
	return &p.plan
}

// Names of the sets that count what a pod was not allowed to send and to receive.
const (
	SetDeniedOut = "denied-out"
	SetDeniedIn  = "denied-in"
)

// judge returns the chain that decides for a pod, "" if no policy restricts it. Pods
// with the same rules share one.
func (p *planner) judge(d *direction, pod *Pod, policies []*Policy) string {
	var c content
	restricted := false
	for _, policy := range policies {
		side := d.side(policy)
		if side == nil || policy.Namespace != pod.Namespace || !policy.Pods.Matches(pod.Labels) {
			continue
		}
		restricted = true
		for i := range side.Rules {
			p.allow(&c, d, pod, policy.Namespace, &side.Rules[i])
		}
	}
	if !restricted {
		return ""
	}
	if c.early { // it is not known yet whom the policies mean: open connections go on
		c.add("open", inState(expr.CtStateBitESTABLISHED, d.pass))
	}
	if c.pods {
		c.add("", nft.Rule{&expr.Verdict{Kind: expr.VerdictJump, Chain: chainWait}})
	}
	// Whom no rule lets pass is counted, and refused in any case.
	c.add("", p.lead(d.at, d.denied))
	c.add("", nft.Rule{&expr.Verdict{Kind: expr.VerdictGoto, Chain: chainDeny}})
	return p.chain(d, &c)
}

// allow adds what one rule of a policy lets pass.
func (p *planner) allow(c *content, d *direction, pod *Pod, namespace string, r *Rule) {
	then := d.pass
	if len(r.Ports) > 0 {
		var ports content
		for _, o := range r.Ports {
			if o.Name == "" {
				ports.add(fmt.Sprint(o), append(matchPorts(o), d.pass))
			}
			if o.Name != "" && d == &in {
				for _, own := range pod.Ports {
					if own.Name == o.Name && own.Protocol == o.Protocol {
						at := Ports{Protocol: own.Protocol, First: own.Port, Last: own.Port}
						ports.add(fmt.Sprint(at), append(matchPorts(at), d.pass))
					}
				}
			}
		}
		if d == &out {
			p.namedPorts(c, namespace, r)
		}
		if len(ports.rules) == 0 {
			return
		}
		then = &expr.Verdict{Kind: expr.VerdictJump, Chain: p.chain(d, &ports)}
	}
	if len(r.Peers) == 0 {
		c.add("any", nft.Rule{then})
	}
	for _, peer := range r.Peers {
		set := p.peers(namespace, peer)
		if peer.Selected != "" {
			p.means(c, namespace, peer.Selected)
		}
		c.add(set, nft.Rule{p.family.Load(d.peer, 8), &expr.Lookup{SourceRegister: 8, SetName: set}, then})
		if peer.Proxy && d == &in {
			p.plan.NamesProxy = true
			c.add(SetProxies, nft.Rule{p.family.Load(d.peer, 8), &expr.Lookup{SourceRegister: 8, SetName: SetProxies}, then})
		}
	}
}

// means notes that some of the rules are for selected pods.
func (p *planner) means(c *content, namespace, selected string) {
	c.pods = true
	c.early = c.early || !p.known[selector{namespace, selected}]
}

// namedPorts lets pods go to the ports of that name that each peer has. A block of
// addresses has no names.
func (p *planner) namedPorts(c *content, namespace string, r *Rule) {
	for _, o := range r.Ports {
		if o.Name == "" {
			continue
		}
		selectors := []string{r.All}
		for _, peer := range r.Peers {
			selectors = append(selectors, peer.Selected)
		}
		for _, selected := range selectors {
			if selected == "" {
				continue
			}
			set := p.portsOf(namespace, selected, &o)
			p.means(c, namespace, selected)
			c.add(set, append(service.Rules{Family: p.family}.To(set), out.pass))
		}
	}
}

// content is the rules of a chain, and a text that is the same for the same rules.
type content struct {
	text  strings.Builder
	rules []nft.Rule
	pods  bool // some rules are for pods, of which there may be more than the node knows
	early bool // the leader has not said yet which these are
}

func (c *content) add(text string, r nft.Rule) {
	fmt.Fprintln(&c.text, text, verdictOf(r))
	c.rules = append(c.rules, r)
}

// verdictOf names where a rule goes.
func verdictOf(r nft.Rule) string {
	if v, ok := r[len(r)-1].(*expr.Verdict); ok {
		return fmt.Sprint(v.Kind, v.Chain)
	}
	return ""
}

// chain returns the name of the chain with this content. The name begins with a hash of
// it; who finds two contents with the same hash gets two chains all the same.
func (p *planner) chain(d *direction, c *content) string {
	text := d.name + "\n" + c.text.String()
	if name := p.named[text]; name != "" {
		return name
	}
	for i := 0; ; i++ {
		name := d.name + "-" + hash(fmt.Sprint(i, text))[:11]
		if !p.chains[name] {
			p.chains[name], p.named[text] = true, name
			p.plan.Chains = append(p.plan.Chains, nft.Chain{Name: name, Rules: c.rules})
			return name
		}
	}
}

func hash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:16])
}

// SetPods is a set that the plan's table has besides: the addresses of all pods.
const SetPods = "pods"

// addWait adds the chain that delays a refusal between pods.
//
// A pod may begin to talk before other nodes have heard of its address. They do not refuse
// what they would let pass a moment later: when one pod calls another and must not, the
// packets are dropped at first. Programs repeat those by themselves. Only who still may not
// call after that is told so, and then at once each time.
func (p *planner) addWait() {
	pair := []nft.Type{p.family.Address(), p.family.Address()}
	waiting := nft.Set{Name: "waiting", Key: pair, Timeout: 2500 * time.Millisecond, Size: pairsMost}
	told := nft.Set{Name: "told", Key: pair, Timeout: time.Minute, Size: pairsMost}
	betweenPods := append(p.family.LoadPair(8),
		&expr.Lookup{SourceRegister: 8, SetName: SetPods}, &expr.Lookup{SourceRegister: 8 + p.family.Registers(), SetName: SetPods})
	remember := &expr.Dynset{SrcRegKey: 8, SetName: told.Name, Operation: unix.NFT_DYNSET_OP_UPDATE}
	p.plan.Sets = append(p.plan.Sets, waiting, told)
	p.plan.Chains = append(p.plan.Chains, nft.Chain{Name: chainWait, Rules: []nft.Rule{
		slices.Concat(betweenPods, nft.Rule{
			&expr.Lookup{SourceRegister: 8, SetName: told.Name, Invert: true}, remember,
			&expr.Dynset{SrcRegKey: 8, SetName: waiting.Name, Operation: unix.NFT_DYNSET_OP_ADD},
		}),
		slices.Concat(betweenPods, nft.Rule{remember}), // for as long as it goes on trying
		append(p.family.LoadPair(8), &expr.Lookup{SourceRegister: 8, SetName: waiting.Name}, &expr.Verdict{Kind: expr.VerdictDrop}),
	}})
}

// pairsMost bounds how many pairs of pods are remembered. The others are refused at once.
const pairsMost = 1 << 14

// answers pass without a question. What the caller sends is asked about each time: a policy
// ends the connections that it forbids, and who is to be cut off cannot keep those he has.
var answers = nft.Rule{
	&expr.Ct{Key: expr.CtKeyDIRECTION, Register: 8},
	&expr.Cmp{Op: expr.CmpOpEq, Register: 8, Data: []byte{1}}, // IP_CT_DIR_REPLY
	&expr.Verdict{Kind: expr.VerdictAccept},
}

// inState does something with packets by what they are to their connection.
func inState(state uint32, then expr.Any) nft.Rule {
	return nft.Rule{
		&expr.Ct{Key: expr.CtKeySTATE, Register: 8},
		&expr.Bitwise{SourceRegister: 8, DestRegister: 8, Len: 4, Mask: nft.Native(state), Xor: make([]byte, 4)},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 8, Data: make([]byte, 4)},
		then,
	}
}

// deny answers at once: a program that is told waits for no time-out. An open connection is
// not reset: it goes on if it was forbidden for a moment only, while policies were replaced.
func deny(f nft.Family) nft.Chain {
	return nft.Chain{Name: chainDeny, Rules: []nft.Rule{
		inState(expr.CtStateBitESTABLISHED, &expr.Verdict{Kind: expr.VerdictDrop}),
		{
			&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 8},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 8, Data: []byte{unix.IPPROTO_TCP}},
			&expr.Reject{Type: unix.NFT_REJECT_TCP_RST},
		},
		{f.Prohibited()},
	}}
}

func (p *planner) lead(at nft.Side, set string) nft.Rule {
	return nft.Rule{p.family.Load(at, 8), &expr.Lookup{SourceRegister: 8, IsDestRegSet: true, DestRegister: unix.NFT_REG_VERDICT, SetName: set}}
}

func loadPort(register uint32) expr.Any {
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2}
}

func matchPorts(o Ports) nft.Rule {
	r := nft.Rule{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 8},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 8, Data: []byte{o.Protocol}},
	}
	if o.First == 0 && o.Last == 0xffff {
		return r
	}
	return append(r, loadPort(8),
		&expr.Cmp{Op: expr.CmpOpGte, Register: 8, Data: []byte{byte(o.First >> 8), byte(o.First)}},
		&expr.Cmp{Op: expr.CmpOpLte, Register: 8, Data: []byte{byte(o.Last >> 8), byte(o.Last)}})
}
