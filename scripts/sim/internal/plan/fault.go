package plan

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Kind is what a fault does. The README describes each.
type Kind string

// The kinds of faults.
const (
	Isolate  Kind = "isolate"
	Unplug   Kind = "unplug"
	Cut      Kind = "cut"
	Delay    Kind = "delay"
	Refuse   Kind = "refuse"
	Kill     Kind = "kill"
	Power    Kind = "power"
	Stop     Kind = "stop"
	Freeze   Kind = "freeze"
	Stall    Kind = "stall"
	SlowDisk Kind = "slow-disk"
	FullDisk Kind = "full-disk"
	Rot      Kind = "rot"
	Clock    Kind = "clock"
	Transfer Kind = "transfer"
	Replace  Kind = "replace"
	OldLevel Kind = "old-level"

	Reset      Kind = "reset"
	SlowWrites Kind = "slow-writes"
	Flap       Kind = "flap"
	Leave      Kind = "leave"
	Grow       Kind = "grow"
	Restore    Kind = "restore"
	Hang       Kind = "hang"
	Fail       Kind = "fail"
	Straggle   Kind = "straggle"
	Small      Kind = "small"

	Unmount   Kind = "unmount"
	RotOthers Kind = "rot-others"

	MissMembers Kind = "miss-members"
	FillQuorum  Kind = "fill-quorum"
	RotateCA    Kind = "rotate-ca"

	PowerAhead Kind = "power-ahead"
	FullAhead  Kind = "full-ahead"
)

// Kinds lists all kinds.
var Kinds = []Kind{
	Isolate, Unplug, Cut, Delay, Refuse, Reset, Kill, Power, Stop, Freeze, Stall, SlowWrites, SlowDisk, FullDisk, Rot, Clock,
	Transfer, Flap, Replace, Leave, Grow, OldLevel, Restore, Hang, Fail, Small, Straggle, Unmount, RotOthers,
	MissMembers, FillQuorum, PowerAhead, FullAhead, RotateCA,
}

// The targets besides servers (s1, s2, ...) and nodes (n1, n2, ...).
const (
	// Leader is the server that leads when the fault begins, or s1. For Restore it is chosen at the restore.
	Leader = "leader"
	// AllServers gives the fault to each server.
	AllServers = "servers"
	// Webhook is the machine of the admission webhook.
	Webhook = "webhook"
	// CSI is the machine of the CSI drivers' controller.
	CSI = "csi"
	// ACME is the machine of the ACME CA.
	ACME = "acme"
	// Spare is the server that Grow adds. Other faults reach it only as the Leader.
	Spare = "spare"
	// Desk is where the clients run. It can only be a peer, or the target of RotateCA.
	Desk = "desk"
)

// Fault is one disturbance. Its text is KIND:TARGET[/PEER]@AT+FOR[=AMOUNT].
type Fault struct {
	Kind         Kind
	Target, Peer string
	// At counts from when the cluster is up.
	At, For time.Duration
	// Amount is a delay, a period, or the offset of a clock.
	Amount time.Duration
}

func (f Fault) String() string {
	text := string(f.Kind) + ":" + f.Target
	if f.Peer != "" {
		text += "/" + f.Peer
	}
	text += fmt.Sprintf("@%v+%v", f.At, f.For)
	if f.Amount != 0 {
		text += "=" + f.Amount.String()
	}
	return text
}

func (k Kind) hasPeer() bool { return k == Cut || k == Delay || k == Refuse }

var withAmount = []Kind{Delay, Reset, Stall, SlowWrites, SlowDisk, Clock, Flap, Straggle}

func (k Kind) hasAmount() bool { return slices.Contains(withAmount, k) }

// RunsAlone reports whether the fault begins when the cluster has recovered from all others, whatever its At.
func (k Kind) RunsAlone() bool { return k == MissMembers || k == FillQuorum || k == RotateCA }

// AwaitsWrite reports whether the fault begins between a leader's send of an entry and its own sync.
func (k Kind) AwaitsWrite() bool { return k == PowerAhead || k == FullAhead }

// forOneServer are the kinds that a cluster of one server survives, and that need no other server.
var forOneServer = []Kind{Kill, Power, Stop, Freeze, Stall, SlowWrites, SlowDisk, FullDisk, Grow, PowerAhead, FullAhead, RotateCA}

func (k Kind) needsServer() bool {
	return k.RunsAlone() || k.AwaitsWrite() || slices.Contains([]Kind{Small, Stop, SlowWrites, Rot, RotOthers, Unmount, Transfer, Flap, Replace, Leave, Grow, OldLevel, Restore}, k)
}

// needsService reports whether the kind affects the calls of a simulated service.
func (k Kind) needsService() bool { return k == Hang || k == Fail }

// excludes reports whether a plan can have only one of two faults of these kinds.
func (k Kind) excludes(other Kind) bool {
	spoilsQuorum := []Kind{Rot, RotOthers, Replace, Leave, Grow} // of the servers that must repair each other
	if k == RotOthers && slices.Contains(spoilsQuorum, other) || other == RotOthers && slices.Contains(spoilsQuorum, k) {
		return true
	}
	// A bare quorum must have no latent damage, and there is one spare server.
	spoils := func(a, b Kind) bool {
		return a.RunsAlone() && b == Rot || a == MissMembers && (b == Grow || b == MissMembers)
	}
	if spoils(k, other) || spoils(other, k) {
		return true
	}
	// Only an operator's SSH takes the nodes back to the CA of a backup.
	if both := []Kind{k, other}; slices.Contains(both, RotateCA) && slices.Contains(both, Restore) {
		return true
	}
	removes := func(k Kind) bool { return k == Replace || k == Leave }
	return removes(k) && removes(other) || k == other && (k == Grow || k == OldLevel || k == Restore)
}

// Format returns the text of a list of faults, which a shell takes as one word.
func Format(faults []Fault) string {
	if len(faults) == 0 {
		return "none"
	}
	var words []string
	for _, f := range faults {
		words = append(words, f.String())
	}
	return strings.Join(words, ",")
}

var faultText = regexp.MustCompile(`^([a-z-]+):(\w+)(?:/(\w+))?@([^+]+)\+([^=]+)(?:=(.+))?$`)

// SetFaults replaces the plan's faults with those of a text from Format.
func (p *Plan) SetFaults(text string) error {
	var faults []Fault
	for word := range strings.SplitSeq(text, ",") {
		if text == "none" {
			break
		}
		f, err := p.parse(word)
		if i := slices.IndexFunc(faults, func(o Fault) bool { return o.Kind.excludes(f.Kind) }); err == nil && i >= 0 {
			err = fmt.Errorf("a list cannot have both it and %v", faults[i])
		}
		if err != nil {
			return fmt.Errorf("fault %q: %w", word, err)
		}
		faults = append(faults, f)
	}
	p.Faults = faults
	return nil
}

func (p *Plan) parse(word string) (f Fault, err error) {
	m := faultText.FindStringSubmatch(word)
	if m == nil {
		return f, fmt.Errorf("write KIND:TARGET[/PEER]@AT+FOR[=AMOUNT], such as %s", Fault{Kind: Power, Target: Leader, At: time.Second, For: 2 * time.Second})
	}
	f = Fault{Kind: Kind(m[1]), Target: m[2], Peer: m[3]}
	for i, d := range []*time.Duration{&f.At, &f.For, &f.Amount} {
		if m[4+i] != "" {
			if *d, err = time.ParseDuration(m[4+i]); err != nil {
				return f, err
			}
		}
	}
	targets := append(p.ServerNames(), Leader, AllServers)
	if !f.Kind.needsServer() {
		targets = append(targets, p.workers()...)
	}
	if f.Kind == RotOthers {
		targets = append(p.ServerNames(), Leader)
	}
	if f.Kind == Grow {
		targets = []string{Spare}
	} else if f.Kind == RotateCA {
		targets = []string{Leader, AllServers, Desk}
	} else if f.Kind.RunsAlone() {
		targets = append(p.ServerNames(), Leader)
	} else if f.Kind == Small {
		targets = p.ServerNames()
	} else if f.Kind.needsService() {
		targets = p.services()
	}
	peers := slices.Concat(p.ServerNames(), p.workers(), []string{Leader, Desk})
	switch {
	case !slices.Contains(Kinds, f.Kind):
		return f, fmt.Errorf("the kind must be one of %v", Kinds)
	case !p.allows(f.Kind):
		return f, fmt.Errorf("seed %d has one server, so the kind must be one of %v", p.Seed, forOneServer)
	case !slices.Contains(targets, f.Target):
		return f, fmt.Errorf("with seed %d, the target of %s must be one of %v", p.Seed, f.Kind, targets)
	case f.Kind == OldLevel && !slices.Contains(p.ServerNames(), f.Target):
		return f, fmt.Errorf("%s must name a server, which then starts with that level", OldLevel)
	case f.Kind.hasPeer() && !slices.Contains(peers, f.Peer):
		return f, fmt.Errorf("with seed %d, the peer must be one of %v", p.Seed, peers)
	case !f.Kind.hasPeer() && f.Peer != "":
		return f, fmt.Errorf("%s takes no peer", f.Kind)
	case f.Kind.hasAmount() != (f.Amount != 0):
		return f, fmt.Errorf("%v need an amount, and no other kind takes one", withAmount)
	case f.At < 0 || f.For < 0 || f.Amount < 0 && f.Kind != Clock:
		return f, fmt.Errorf("only the amount of %s can be negative", Clock)
	}
	return f, nil
}
