package policy

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// Plan is what NetworkPolicies add to the node's nftables table.
type Plan struct {
	// Pods are those of the node.
	Pods   []Pod
	Sets   []nft.Set
	Chains []nft.Chain
	// Rules belong in the forward chain. They are empty if no policy selects a pod of the node.
	Rules []nft.Rule
	// ProxyRules are for what the node's own ingress proxy sends.
	ProxyRules []nft.Rule
	// NamesProxy says that the chains need SetProxies.
	NamesProxy bool
	// ClusterNamesOnly has the addresses of the pods for which [State.DeniesOutsideNames] holds. The node-local DNS
	// server enforces that.
	ClusterNamesOnly []netip.Addr
}

// direction is egress or ingress. A connection is checked against the sender's egress rules, and then
// against the receiver's ingress rules if that pod is on this node too.
type direction struct {
	name     string
	pods     string   // the set of isolated pods
	denied   string   // the set that counts their denied packets
	at, peer nft.Side // of the pod and of the other one
	pass     expr.Any
	side     func(*Policy) *Side
}

// The verdict maps of isolated pods, by address, and the shared chains.
const (
	setEgress    = "policy-out"
	setIngress   = "policy-in"
	chainReceive = "receive"
	chainWait    = "wait"
	chainDeny    = "deny"
)

var (
	egress = direction{
		name: "out", pods: setEgress, denied: SetDeniedOut, at: nft.Source, peer: nft.Destination, side: func(p *Policy) *Side { return p.Out },
		pass: &expr.Verdict{Kind: expr.VerdictGoto, Chain: chainReceive},
	}
	ingress = direction{
		name: "in", pods: setIngress, denied: SetDeniedIn, at: nft.Destination, peer: nft.Source, side: func(p *Policy) *Side { return p.In },
		pass: &expr.Verdict{Kind: expr.VerdictAccept},
	}
)

// planner works on one plan.
type planner struct {
	state          *State
	family         nft.Family
	pods           []Pod
	plan           Plan
	chainByContent map[string]string // the chain of each content
	chains         map[string]bool   // the names in use
	sets           map[string]bool
	known          map[selector]bool // those with a slice
}

// selector identifies a peer selector in a namespace.
type selector struct{ namespace, selected string }

// Make plans for the node's pods, whose addresses are of one family. Equal states and pods make equal plans.
func Make(state *State, pods []Pod) *Plan {
	p := &planner{state: state, pods: pods, plan: Plan{Pods: pods}, chainByContent: map[string]string{}, chains: map[string]bool{}, sets: map[string]bool{}, known: map[selector]bool{}}
	if len(pods) > 0 {
		p.family = nft.FamilyOf(pods[0].IP)
	}
	for _, s := range state.slices {
		p.known[selector{s.Namespace, s.Selected}] = true
	}
	policies := state.inOrder()
	restricted := false
	for _, d := range []*direction{&egress, &ingress} {
		var verdicts, counts []nft.Element
		for i := range pods {
			if chain := p.podChain(d, &pods[i], policies); chain != "" {
				at := nft.At(pods[i].IP)
				verdicts = append(verdicts, at.To(nft.Chained(chain)))
				counts = append(counts, at.To(nft.ChainedFor(pods[i].UID, chainDeny)))
			}
		}
		restricted = restricted || len(verdicts) > 0
		address := []nft.Type{p.family.Address()}
		p.plan.Sets = append(p.plan.Sets,
			nft.Set{Name: d.pods, Key: address, Verdicts: true, Elements: nft.Sort(verdicts)},
			nft.Set{Name: d.denied, Key: address, Verdicts: true, Counted: true, Elements: nft.Sort(counts)})
	}
	if !restricted {
		return &Plan{}
	}
	for i := range pods {
		if state.DeniesOutsideNames(&pods[i]) {
			p.plan.ClusterNamesOnly = append(p.plan.ClusterNamesOnly, pods[i].IP)
		}
	}
	p.restrictOwnProxy(policies)
	p.addWait()
	p.plan.Chains = append(p.plan.Chains, deny(p.family), nft.Chain{Name: chainReceive, Rules: []nft.Rule{
		p.dispatch(nft.Destination, setIngress), {&expr.Verdict{Kind: expr.VerdictAccept}},
	}})
	p.plan.Rules = []nft.Rule{
		acceptReplies, inState(expr.CtStateBitRELATED, &expr.Verdict{Kind: expr.VerdictAccept}),
		p.dispatch(nft.Source, setEgress), {&expr.Verdict{Kind: expr.VerdictGoto, Chain: chainReceive}},
	}
	return &p.plan
}

// Names of the sets that count what a pod was not allowed to send and to receive.
const (
	SetDeniedOut = "denied-out"
	SetDeniedIn  = "denied-in"
)

// podChain returns the chain that decides for a pod, "" if no policy restricts it. Pods
// with the same rules share one.
func (p *planner) podChain(d *direction, pod *Pod, policies []*Policy) string {
	var c chainBuilder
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
	if c.unresolved { // a selector is not resolved yet, so established connections continue
		c.add("open", inState(expr.CtStateBitESTABLISHED, d.pass))
	}
	if c.selectsPods {
		c.add("", nft.Rule{&expr.Verdict{Kind: expr.VerdictJump, Chain: chainWait}})
	}
	// What no rule allows is counted, and denied even if the counter lookup misses.
	c.add("", p.dispatch(d.at, d.denied))
	c.add("", nft.Rule{&expr.Verdict{Kind: expr.VerdictGoto, Chain: chainDeny}})
	return p.chain(d, &c)
}

// allow adds what one rule of a policy lets pass.
func (p *planner) allow(c *chainBuilder, d *direction, pod *Pod, namespace string, r *Rule) {
	then := d.pass
	if len(r.Ports) > 0 {
		var ports chainBuilder
		for _, o := range r.Ports {
			if o.Name == "" {
				ports.add(fmt.Sprint(o), append(matchPorts(o), d.pass))
			}
			if o.Name != "" && d == &ingress {
				for _, own := range pod.Ports {
					if own.Name == o.Name && own.Protocol == o.Protocol {
						at := Ports{Protocol: own.Protocol, First: own.Port, Last: own.Port}
						ports.add(fmt.Sprint(at), append(matchPorts(at), d.pass))
					}
				}
			}
		}
		if d == &egress {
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
		set := p.peers(d, namespace, peer)
		if peer.Selected != "" {
			p.useSelector(c, namespace, peer.Selected)
		}
		c.add(set, nft.Rule{p.family.Load(d.peer, 8), &expr.Lookup{SourceRegister: 8, SetName: set}, then})
		if peer.Proxy && d == &ingress {
			p.plan.NamesProxy = true
			c.add(SetProxies, nft.Rule{p.family.Load(d.peer, 8), &expr.Lookup{SourceRegister: 8, SetName: SetProxies}, then})
		}
	}
}

// useSelector records that the chain depends on a pod selector.
func (p *planner) useSelector(c *chainBuilder, namespace, selected string) {
	c.selectsPods = true
	c.unresolved = c.unresolved || !p.known[selector{namespace, selected}]
}

// namedPorts allows egress to each peer's named ports. An ipBlock has none.
func (p *planner) namedPorts(c *chainBuilder, namespace string, r *Rule) {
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
			p.useSelector(c, namespace, selected)
			c.add(set, append(service.Rules{Family: p.family}.To(set), egress.pass))
		}
	}
}

// chainBuilder collects the rules of a chain, and a text that is equal for equal rules.
type chainBuilder struct {
	text        strings.Builder
	rules       []nft.Rule
	selectsPods bool // some rules select pods, of which the node may not know all yet
	unresolved  bool // the leader has not resolved one of the selectors yet
}

func (c *chainBuilder) add(text string, r nft.Rule) {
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

// chain returns the name of the chain with these rules, and adds it if it is new. The name contains a hash
// of the rules. A hash collision yields another name, so different rules never share a chain.
func (p *planner) chain(d *direction, c *chainBuilder) string {
	text := d.name + "\n" + c.text.String()
	if name := p.chainByContent[text]; name != "" {
		return name
	}
	for i := 0; ; i++ {
		name := d.name + "-" + hash(fmt.Sprint(i, text))[:11]
		if !p.chains[name] {
			p.chains[name], p.chainByContent[text] = true, name
			p.plan.Chains = append(p.plan.Chains, nft.Chain{Name: name, Rules: c.rules})
			return name
		}
	}
}

func hash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:16])
}

// SetPods is a set that the caller must add to the table: the addresses of all pods.
const SetPods = "pods"

// addWait adds the chain that delays a rejection between pods.
//
// A new pod may connect before other nodes have learned its address, and they should not reject what they
// will allow a moment later. So denied packets between two pods are dropped at first, and the client
// retransmits them. If the pair is still denied after that period, each attempt is rejected at once.
func (p *planner) addWait() {
	pair := []nft.Type{p.family.Address(), p.family.Address()}
	waiting := nft.Set{Name: "waiting", Key: pair, Timeout: 2500 * time.Millisecond, Size: maxPairs}
	denied := nft.Set{Name: "told", Key: pair, Timeout: time.Minute, Size: maxPairs}
	betweenPods := append(p.family.LoadPair(8),
		&expr.Lookup{SourceRegister: 8, SetName: SetPods}, &expr.Lookup{SourceRegister: 8 + p.family.Registers(), SetName: SetPods})
	remember := &expr.Dynset{SrcRegKey: 8, SetName: denied.Name, Operation: unix.NFT_DYNSET_OP_UPDATE}
	p.plan.Sets = append(p.plan.Sets, waiting, denied)
	p.plan.Chains = append(p.plan.Chains, nft.Chain{Name: chainWait, Rules: []nft.Rule{
		slices.Concat(betweenPods, nft.Rule{
			&expr.Lookup{SourceRegister: 8, SetName: denied.Name, Invert: true}, remember,
			&expr.Dynset{SrcRegKey: 8, SetName: waiting.Name, Operation: unix.NFT_DYNSET_OP_ADD},
		}),
		slices.Concat(betweenPods, nft.Rule{remember}), // for as long as it goes on trying
		append(p.family.LoadPair(8), &expr.Lookup{SourceRegister: 8, SetName: waiting.Name}, &expr.Verdict{Kind: expr.VerdictDrop}),
	}})
}

// maxPairs limits the tracked pairs of pods. Further pairs are rejected at once.
const maxPairs = 1 << 14

// acceptReplies accepts packets in the reply direction. Every packet in the original direction is checked,
// so a new policy also stops established connections.
var acceptReplies = nft.Rule{
	&expr.Ct{Key: expr.CtKeyDIRECTION, Register: 8},
	&expr.Cmp{Op: expr.CmpOpEq, Register: 8, Data: []byte{1}}, // IP_CT_DIR_REPLY
	&expr.Verdict{Kind: expr.VerdictAccept},
}

// inState applies a statement to packets in a conntrack state.
func inState(state uint32, then expr.Any) nft.Rule {
	return nft.Rule{
		&expr.Ct{Key: expr.CtKeySTATE, Register: 8},
		&expr.Bitwise{SourceRegister: 8, DestRegister: 8, Len: 4, Mask: nft.Native(state), Xor: make([]byte, 4)},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 8, Data: make([]byte, 4)},
		then,
	}
}

// deny rejects new connections, so that clients need not wait for a timeout. It only drops the packets of
// established ones, so they survive a brief denial while policies are replaced.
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

func (p *planner) dispatch(at nft.Side, set string) nft.Rule {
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
