package index

import (
	"cmp"
	"hash/maphash"
	"strconv"

	"github.com/shepherd-project/shepherd/fsm"
)

// Term names a set of objects. It is a 128-bit hash with seeds that never leave the process,
// so nobody can construct a collision.
type Term struct{ high, low uint64 }

var highSeed, lowSeed = maphash.MakeSeed(), maphash.MakeSeed()

func term(parts ...string) Term {
	var all [5]string
	copy(all[:], parts)
	return Term{maphash.Comparable(highSeed, all), maphash.Comparable(lowSeed, all)}
}

func (t Term) compare(o Term) int {
	if t.high != o.high {
		return cmp.Compare(t.high, o.high)
	}
	return cmp.Compare(t.low, o.low)
}

// Sets of pods.
var (
	// Unscheduled pods have no node, have not finished and are not being deleted.
	Unscheduled = term("unscheduled")
	// Untried are the Unscheduled pods, except those that fit nowhere and cannot come to fit
	// because another pod is placed.
	Untried = term("untried")
	// Finished pods have ended and are not being deleted.
	Finished = term("finished")
	// Uncounted pods have the finalizer of Jobs.
	Uncounted = term("uncounted")
	// Ephemeral pods have templates of PersistentVolumeClaims.
	Ephemeral = term("ephemeral")
)

// Sets of other kinds.
var (
	// External are the Services that have, had or want an address outside the cluster.
	External = term("external")
	// FreeVolumes are the PersistentVolumes that name no claim.
	FreeVolumes = term("free volumes")
	// Replicated are the replicated PersistentVolumes, and Converting the local ones that are to become such.
	Replicated, Converting = term("replicated volumes"), term("converting volumes")
	// Moving are the local PersistentVolumes with a move in flight, or a request for one.
	Moving = term("moving volumes")
	// UnboundClaims are the PersistentVolumeClaims that are not in the phase Bound.
	UnboundClaims = term("unbound claims")
)

// OnNode is the pods that are bound to a node.
func OnNode(node string) Term { return term("node", node) }

// HostPort is the pods that bind a port number on their node.
func HostPort(port int32) Term { return term("host port", strconv.Itoa(int(port))) }

// Address is the pods, the nodes, or the EndpointSlices of policy peers that have an IP address.
func Address(resource, ip string) Term { return term("address", resource, ip) }

// OwnedBy is the objects of all kinds and namespaces with an owner reference to a UID.
func OwnedBy(uid string) Term { return term("owner", uid) }

// Orphans is the pods, ReplicaSets or ControllerRevisions of a namespace without a controller.
func Orphans(resource, namespace string) Term { return term("orphans", resource, namespace) }

// Label is the objects with a label: pods, ReplicaSets, ControllerRevisions or EndpointSlices.
func Label(resource, namespace, key, value string) Term {
	return term("label", resource, namespace, key, value)
}

// Uses is the objects of a resource that refer to another object: pods to their account, Secrets,
// ConfigMaps and claims; claims to their volume; volumes to their claim and node.
func Uses(resource string, used fsm.Key) Term {
	return term("uses", resource, used.Resource, used.Namespace, used.Name)
}

// Claims is the objects that have the address, port or CIDR of a reservation.
func Claims(reservation fsm.Key) Term { return term("claims", reservation.Name) }

// WithPeer is the NetworkPolicies that have a Peer: with named ports, or without.
func WithPeer(namespace, hash string, namedPorts bool) Term {
	return term("peer", namespace, hash, strconv.FormatBool(namedPorts))
}

// SliceCapacity is how many endpoints the controllers put into one EndpointSlice.
const SliceCapacity = 100

// NotFull is the EndpointSlices of a Peer that have fewer endpoints than SliceCapacity.
func NotFull(namespace, hash string) Term { return term("not full", namespace, hash) }
