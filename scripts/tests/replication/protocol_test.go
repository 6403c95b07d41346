package replication

// copyState is what the record says about one copy.
type copyState uint8

const (
	// current has every acknowledged write for as long as it stays attached. If its peer is stale, it has them for good.
	current copyState = iota
	// inDoubt was current, but has been detached. DRBD goes on without a failed disk and asks nobody, and
	// that disk cannot record its own failure. So only a comparison with the peer shows what it lacks.
	inDoubt
	// syncing was stale, and may be connected. It may even be the only complete copy, if the primary's disk
	// has failed after the resync.
	syncing
	// stale is not connected, and has nothing that its peer lacks.
	stale
)

const nobody = -1

// record is a volume's entry in the replicated state. Each change is a compare-and-swap of all of it.
type record struct {
	state       [2]copyState
	incarnation [2]uint8 // the attachment of each copy that state is about
	primary     int8
	// epoch names one pairing of the copies. DRBD's shared secret is derived from it, so the kernel
	// reconnects by itself only between the same two attachments, and never after a claim.
	epoch uint8
}

type diskState uint8

const (
	detached diskState = iota
	missing            // the files do not exist
	failed
	inconsistent
	consistent
	upToDate
)

type linkState uint8

const (
	standAlone linkState = iota
	connecting
	connected
)

// observation is what an agent sees on its machine, after it has read the record.
type observation struct {
	self            int8
	disk, peerDisk  diskState
	link            linkState
	primary, writer bool
	held            bool // the primary has lost its peer, and completes no write

	// These two are in the run directory, so a reboot forgets them.
	incarnation uint8
	// epoch is the last one that the agent has used up, by a connect or by a proposal. It writes that down first.
	// No connect may follow a proposal in one epoch, because the proposal can be committed at any later time.
	epoch uint8

	// alone asks this node to run the volume without its peer: the pod is here, and the peer is Lost
	// or was the primary. Nothing depends on its being right.
	alone bool
}

type action uint8

const (
	wait action = iota
	propose
	create
	attach
	connect
	disconnect
	promote
	resume
	killWriters
	tearDown
)

// step is an agent's next action, with the record that it is about.
type step struct {
	action action
	record record
}

// decide returns an agent's next step. r comes from a linearizable read, but may be outdated by now.
func decide(r record, o observation) step {
	registered := r.incarnation[o.self] == o.incarnation
	switch {
	case o.disk == failed, o.primary && (r.primary != o.self || !registered):
		if o.writer { // the teardown completes held writes, which no writer may see
			return step{action: killWriters}
		}
		return step{action: tearDown}
	case o.disk == missing && r.state[o.self] == stale:
		return step{action: create}
	case o.disk == missing: // the disk may only be unmounted
		return step{}
	case o.disk == detached:
		return step{action: attach}
	case !registered:
		return step{propose, r.register(o.self, o.incarnation)}
	case o.link != standAlone && o.epoch != r.epoch:
		return step{action: disconnect}
	case o.primary:
		return decideAsPrimary(r, o)
	}
	return decideAsSecondary(r, o)
}

func decideAsPrimary(r record, o observation) step {
	peer := r.state[1-o.self]
	switch {
	case r.isOnlyCopy(o) && o.held:
		return step{action: resume}
	case peer == stale:
		return step{}
	case o.held, o.alone, peer == inDoubt, o.link == connected && o.peerDisk == failed:
		return claim(r, o)
	case o.link == standAlone && r.isOnlyCopy(o):
		return step{connect, r}
	case o.link == standAlone:
		return claim(r, o)
	case peer == syncing && o.inSync():
		return step{propose, r.confirm()}
	}
	return step{}
}

func decideAsSecondary(r record, o observation) step {
	self, peer := r.state[o.self], r.state[1-o.self]
	switch {
	case r.primary == o.self && r.isOnlyCopy(o):
		return step{action: promote}
	case self == current && (o.alone || r.primary == nobody):
		return claim(r, o)
	case self == stale && r.primary != nobody:
		r.state[o.self] = syncing
		return step{propose, r.nextEpoch()}
	case self == syncing && r.primary != nobody, r.primary == nobody && self != stale && peer != current:
		return pair(r, o)
	}
	return step{}
}

// pair connects a copy that is syncing to the primary, or two copies of which neither is known to be complete.
func pair(r record, o observation) step {
	switch {
	case o.link == standAlone && o.epoch == r.epoch:
		return step{propose, r.nextEpoch()}
	case o.link == standAlone:
		return step{connect, r}
	case r.primary == nobody && o.inSync():
		return step{propose, r.confirm()}
	}
	return step{}
}

// claim makes this copy the only one. It disconnects first: over a connection, the peer could still
// get writes that this disk misses.
func claim(r record, o observation) step {
	if o.link != standAlone {
		return step{action: disconnect}
	}
	r.primary, r.state[1-o.self] = o.self, stale
	return step{propose, r.nextEpoch()}
}

func (o observation) inSync() bool {
	return o.link == connected && o.disk == upToDate && o.peerDisk == upToDate
}

// isOnlyCopy reports whether the peer can have got nothing from the observer since the observer's claim.
func (r record) isOnlyCopy(o observation) bool {
	return r.state[1-o.self] == stale || r.state[1-o.self] == syncing && o.epoch != r.epoch
}

func (r record) register(node int8, incarnation uint8) record {
	r.incarnation[node] = incarnation
	if r.state[node] == current && r.state[1-node] != stale {
		r.state[node] = inDoubt
	}
	if r.primary == node {
		r.primary = nobody
	}
	return r.nextEpoch()
}

func (r record) confirm() record {
	r.state = [2]copyState{current, current}
	return r
}

// restored is the record after a restore of the cluster. The backup's own may be of any age, so nothing of it counts.
func (r record) restored() record {
	return record{state: [2]copyState{inDoubt, inDoubt}, primary: nobody, epoch: r.epoch + 1}
}

func (r record) nextEpoch() record {
	r.epoch++
	return r
}
