package policy

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables/expr"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// Connection describes the first packet of a connection.
type Connection struct {
	From, To netip.Addr
	Protocol uint8 // of IP
	Port     uint16
}

// Between returns a connection of either family.
func Between(from netip.Addr, to netip.AddrPort, protocol uint8) Connection {
	return Connection{From: from, To: to.Addr(), Protocol: protocol, Port: to.Port()}
}

// Verdict is what the policies for one pod say of a connection.
type Verdict struct {
	Allowed bool
	// Asked lists the policies that isolate the pod in this direction, and By those of them that allow the
	// connection. If Asked is empty, it is allowed.
	Asked, By []service.Name
}

// Judge is a policy evaluator for one pod's connections. It interprets the same rules that the pod's node
// installs: first those of all policies together, then those of each policy.
type Judge struct {
	pod  netip.Addr
	all  *Plan
	each []policyPlan
}

type policyPlan struct {
	policy service.Name
	plan   *Plan
}

// NewJudge makes the plans for a pod.
func NewJudge(state *State, pod Pod) *Judge {
	j := &Judge{pod: pod.IP, all: Make(state, []Pod{pod})}
	for _, p := range state.inOrder() {
		if p.Namespace == pod.Namespace {
			one := &State{policies: map[service.Name]*Policy{p.Name: p}, slices: state.slices}
			j.each = append(j.each, policyPlan{p.Name, Make(one, []Pod{pod})})
		}
	}
	return j
}

// Verdict says what becomes of a connection that the pod sends or receives, and by which
// policies.
func (j *Judge) Verdict(c Connection) (v Verdict, err error) {
	if v.Allowed, err = j.all.Passes(c); err != nil {
		return v, err
	}
	set := setIngress
	if c.From == j.pod {
		set = setEgress
	}
	for _, o := range j.each {
		if !slices.ContainsFunc(o.plan.Sets, func(s nft.Set) bool { return s.Name == set && len(s.Elements) > 0 }) {
			continue
		}
		v.Asked = append(v.Asked, o.policy)
		passes, err := o.plan.Passes(c)
		if err != nil {
			return v, err
		}
		if passes {
			v.By = append(v.By, o.policy)
		}
	}
	return v, nil
}

// Passes reports whether the plan allows a connection. It interprets the rules as the kernel does, and
// supports only the expressions that plans use.
func (p *Plan) Passes(c Connection) (bool, error) {
	verdict, err := p.run(p.Rules, c)
	return verdict != expr.VerdictDrop, err // the hook accepts what is left
}

// noVerdict is the verdict of a rule or a chain that has none.
const noVerdict = expr.VerdictContinue

func (p *Plan) run(rules []nft.Rule, c Connection) (expr.VerdictKind, error) {
	for _, r := range rules {
		kind, name, err := p.evaluate(r, c)
		if err != nil {
			return 0, err
		}
		if kind != expr.VerdictGoto && kind != expr.VerdictJump {
			if kind != noVerdict {
				return kind, nil
			}
			continue
		}
		i := slices.IndexFunc(p.Chains, func(c nft.Chain) bool { return c.Name == name })
		if i < 0 {
			return 0, fmt.Errorf("the NetworkPolicy rules have no chain %q", name)
		}
		verdict, err := p.run(p.Chains[i].Rules, c)
		if err != nil || verdict != noVerdict || kind == expr.VerdictGoto { // a goto does not return
			return verdict, err
		}
	}
	return noVerdict, nil
}

// evaluate returns what one rule does with the connection, and the chain that it names.
func (p *Plan) evaluate(r nft.Rule, c Connection) (expr.VerdictKind, string, error) {
	var registers [32 * 4]byte
	reg := func(n uint32) []byte { return registers[4*n:] }
	for _, e := range r {
		switch e := e.(type) {
		case *expr.Ct:
			if e.Key == expr.CtKeySTATE { // the direction of a first packet is 0, as the register is
				copy(reg(e.Register), nft.Native(expr.CtStateBitNEW))
			}
		case *expr.Meta:
			copy(reg(e.Register), []byte{c.Protocol, 0, 0, 0})
		case *expr.Payload:
			copy(reg(e.DestRegister), c.load(e))
		case *expr.Bitwise:
			for i := range 4 {
				reg(e.DestRegister)[i] = reg(e.SourceRegister)[i] & e.Mask[i]
			}
		case *expr.Cmp:
			order := bytes.Compare(reg(e.Register)[:len(e.Data)], e.Data)
			if met := map[expr.CmpOp]bool{expr.CmpOpEq: order == 0, expr.CmpOpNeq: order != 0, expr.CmpOpGte: order >= 0, expr.CmpOpLte: order <= 0}; !met[e.Op] {
				return noVerdict, "", nil
			}
		case *expr.Lookup:
			found := p.lookup(e.SetName, reg(e.SourceRegister))
			if found == nil {
				return noVerdict, "", nil
			}
			if e.IsDestRegSet {
				chain, _, _ := strings.Cut(string(found.Data[:]), "\x00")
				return expr.VerdictGoto, chain, nil
			}
		case *expr.Verdict:
			return e.Kind, e.Chain, nil
		case *expr.Reject:
			return expr.VerdictDrop, "", nil
		default:
			return 0, "", fmt.Errorf("the rules of network policies have a %T, which cannot be explained", e)
		}
	}
	return noVerdict, "", nil
}

// load returns what a rule reads of the first packet.
func (c *Connection) load(e *expr.Payload) []byte {
	switch {
	case e.Base == expr.PayloadBaseTransportHeader:
		return append(binary.BigEndian.AppendUint16(nil, c.Port), 0, 0)
	case e.Offset == nft.FamilyOf(c.From).Offset(nft.Source):
		return c.From.AsSlice()
	}
	return c.To.AsSlice()
}

// lookup returns the element of a set that has the key, nil if none has.
func (p *Plan) lookup(name string, key []byte) *nft.Element {
	i := slices.IndexFunc(p.Sets, func(s nft.Set) bool { return s.Name == name })
	if i < 0 {
		return nil
	}
	s := &p.Sets[i]
	key = key[:s.KeySize()]
	for i := range s.Elements {
		e := &s.Elements[i]
		first := e.WholeKey()
		if order := bytes.Compare(first[:len(key)], key); order == 0 || s.Interval && order < 0 && bytes.Compare(key, e.Data[:len(key)]) <= 0 {
			return e
		}
	}
	return nil
}
