package service

import (
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// Rules makes the parts of rules that look up frontends, for the table of one family.
type Rules struct{ Family nft.Family }

// regKey is the first register of a lookup's key, which has to be in one piece: address, protocol,
// port, and a number or a client.
const regKey = 8

func (r Rules) regProtocol() uint32 { return regKey + r.Family.Registers() }
func (r Rules) regPort() uint32     { return r.regProtocol() + 1 }
func (r Rules) regLast() uint32     { return r.regProtocol() + 2 }

// regTarget is the first register after the longest key, for an address and a port.
func (r Rules) regTarget() uint32 { return r.regLast() + r.Family.Registers() }

// FrontKey is the key of a set of frontends.
func (r Rules) FrontKey() []nft.Type { return []nft.Type{r.Family.Address(), nft.Protocol, nft.Port} }

// Load loads the key of the frontend at one side of a packet.
func (r Rules) Load(side nft.Side) nft.Rule {
	return nft.Rule{r.Family.Load(side, regKey), &expr.Meta{Key: expr.MetaKeyL4PROTO, Register: r.regProtocol()}, loadPort(side, r.regPort())}
}

func loadPort(side nft.Side, register uint32) expr.Any {
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBaseTransportHeader, Offset: 2 * uint32(side), Len: 2}
}

// loadOriginal loads the key of the frontend that a translated connection came to.
func (r Rules) loadOriginal() nft.Rule {
	return nft.Rule{
		nft.OriginalDestination{Register: regKey},
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: r.regProtocol()},
		&expr.Ct{Key: expr.CtKeyPROTODST, Register: r.regPort()},
	}
}

// loadClient completes a key with the packet's source.
func (r Rules) loadClient() expr.Any { return r.Family.Load(nft.Source, r.regLast()) }

// Guard rejects clients outside a frontend's loadBalancerSourceRanges.
func (r Rules) Guard() nft.Rule { return r.guard(setDeniedSources) }

// GuardNodePorts does the same for the node ports of those Services.
func (r Rules) GuardNodePorts() nft.Rule { return r.guard(setDeniedAtNodePorts) }

func (r Rules) guard(denied string) nft.Rule {
	return append(r.Load(nft.Destination), r.loadClient(),
		&expr.Lookup{SourceRegister: regKey, SetName: denied},
		&expr.Verdict{Kind: expr.VerdictGoto, Chain: chainRefuse})
}

// To matches packets to one of a set's frontends.
func (r Rules) To(set string) nft.Rule {
	return append(r.Load(nft.Destination), &expr.Lookup{SourceRegister: regKey, SetName: set})
}

// From matches packets that come from one of a set's frontends.
func (r Rules) From(set string) nft.Rule {
	return append(r.Load(nft.Source), &expr.Lookup{SourceRegister: regKey, SetName: set})
}

// Lead dispatches packets by a verdict map of frontends.
func (r Rules) Lead(set string) nft.Rule {
	return append(r.Load(nft.Destination), &expr.Lookup{SourceRegister: regKey, IsDestRegSet: true, DestRegister: unix.NFT_REG_VERDICT, SetName: set})
}

// Translated matches packets whose connection came to a frontend of the plan, and
// goes on from there to one of its endpoints.
func (r Rules) Translated(inside bool) nft.Rule {
	number := uint32(0)
	if inside {
		number = insideSlots
	}
	return append(r.loadOriginal(),
		&expr.Immediate{Register: r.regLast(), Data: nft.Native(number)},
		&expr.Lookup{SourceRegister: regKey, IsDestRegSet: true, DestRegister: r.regTarget(), SetName: setEndpoints})
}

// ToEndpoints matches packets to a frontend that has endpoints.
func (r Rules) ToEndpoints() nft.Rule {
	return append(r.Load(nft.Destination),
		&expr.Immediate{Register: r.regLast(), Data: nft.Native(0)},
		&expr.Lookup{SourceRegister: regKey, IsDestRegSet: true, DestRegister: r.regTarget(), SetName: setEndpoints})
}

// translate changes the destination to the target whose number pick loads.
func (r Rules) translate(pick []expr.Any) nft.Rule {
	return slices.Concat(r.Load(nft.Destination), pick, r.translateBy(setEndpoints))
}

// translateBy changes the destination to what a map has for the loaded key.
func (r Rules) translateBy(set string) nft.Rule {
	to := r.regTarget()
	return nft.Rule{
		&expr.Lookup{SourceRegister: regKey, IsDestRegSet: true, DestRegister: to, SetName: set},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(r.Family.Number()), RegAddrMin: to, RegProtoMin: to + r.Family.Registers()},
	}
}
