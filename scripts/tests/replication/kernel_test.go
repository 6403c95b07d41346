package replication

// storage is what a machine keeps through a power cut.
type storage struct {
	exists     bool
	consistent bool
	// ahead and crashedPrimary stand for DRBD's generation UUIDs and flags, from which it chooses a resync's direction.
	ahead, crashedPrimary bool
	// complete is the truth, which nobody can read: the copy has every acknowledged write.
	complete bool
}

// kernel is DRBD on one machine, with the fencing policy resource-and-stonith and no fence-peer helper.
type kernel struct {
	observation
	storage
	discard bool // the connection has discard-my-data
}

// machines are the two kernels. Each notices the end of their TCP connection by itself, and later.
type machines struct {
	node    [2]kernel
	session bool
	// broken is the first violated invariant.
	broken violation
}

type violation uint8

const (
	none violation = iota
	stalePromoted
	staleServed
	completeOverwritten
	twoWriters
)

func (v violation) String() string {
	return [...]string{"none", "a stale copy is promoted", "a stale copy serves", "a resync overwrites the only complete copy", "two primaries acknowledge writes"}[v]
}

// quirks change the kernel, to show what the protocol relies on.
type quirks struct {
	oneSecret bool // all epochs have the same secret
	lateMark  bool // the power fails before a secondary has marked that only it has a write
}

func (k *kernel) attached() bool { return k.disk >= inconsistent }

// write completes one write of a node's pod, if DRBD would. It succeeds if either disk takes it.
func (m *machines) write(i int8, q quirks) {
	k, peer := &m.node[i], &m.node[1-i]
	if !k.primary || !k.writer || k.held || k.link == connected && !m.session && k.peerDisk != failed {
		return
	}
	local, remote := k.disk == upToDate, k.link == connected && m.session && peer.disk == upToDate
	switch {
	case !local && !remote:
		return
	case local && !k.complete, !local && !peer.complete:
		m.broken = staleServed
	case peer.primary && peer.writer && !peer.held && peer.link != connected && peer.disk == upToDate:
		m.broken = twoWriters
	}
	k.complete, peer.complete = k.complete && local, peer.complete && remote
	k.ahead = k.ahead || !remote
	peer.ahead = peer.ahead || !local && !q.lateMark
}

// loseLink holds a primary's writes, unless it knows that its peer is of no use.
func (k *kernel) loseLink(to linkState) {
	if k.link == connected && k.peerDisk != inconsistent {
		k.held, k.peerDisk = k.primary && k.attached(), detached
	}
	k.link = to
}

// handshake connects two kernels that are trying to, and starts a resync if their metadata calls for one.
func (m *machines) handshake(q quirks) {
	a, b := &m.node[0], &m.node[1]
	if a.link != connecting || b.link != connecting {
		return
	}
	source, ok := m.resyncSource()
	if !ok || a.epoch != b.epoch && !q.oneSecret || a.primary && b.primary {
		a.link, b.link = standAlone, standAlone
		return
	}
	for i := range m.node {
		// "Can not thaw IO with an only Consistent peer": DRBD drops the connection, but completes the held writes.
		if k := &m.node[i]; k.held && source == nobody && m.node[1-i].disk == consistent {
			k.held, k.ahead = false, true
			return
		}
	}
	if source != nobody {
		target := &m.node[1-source]
		if target.complete && !m.node[source].complete {
			m.broken = completeOverwritten
		}
		target.disk, target.consistent, target.complete = inconsistent, false, false
	}
	for i := range m.node {
		if k := &m.node[i]; k.disk == consistent {
			k.disk = upToDate
		}
	}
	a.peerDisk, b.peerDisk = b.disk, a.disk
	a.link, b.link, m.session = connected, connected, true
	a.held, b.held, a.discard, b.discard = false, false, false, false
}

// resyncSource follows drbd_sync_handshake. ok is false if DRBD refuses the connection.
func (m *machines) resyncSource() (source int8, ok bool) {
	a, b := &m.node[0], &m.node[1]
	first := func(isSource bool) int8 {
		if isSource {
			return 0
		}
		return 1
	}
	switch {
	case !a.attached() || !b.attached(): // a primary without a disk accepts only the data that it had
		return nobody, !(a.primary && a.disk == failed && a.ahead) && !(b.primary && b.disk == failed && b.ahead)
	case !a.consistent && !b.consistent:
		return nobody, true
	case a.consistent != b.consistent:
		source = first(a.consistent)
	case a.ahead && b.ahead: // split brain
		if a.discard == b.discard {
			return nobody, false
		}
		source = first(b.discard)
	case a.ahead != b.ahead:
		source = first(a.ahead)
	case a.crashedPrimary || b.crashedPrimary:
		source = first(a.primary || a.crashedPrimary && !b.primary)
	default:
		return nobody, true
	}
	return source, !m.node[1-source].primary
}

// finishResync ends it on the target. The source learns of that later.
func (m *machines) finishResync(i int8) {
	target, source := &m.node[i], &m.node[1-i]
	if m.session && target.disk == inconsistent && source.disk == upToDate {
		target.disk, target.consistent, target.complete = upToDate, true, source.complete
		target.ahead, source.ahead, target.crashedPrimary, source.crashedPrimary = false, false, false, false
	}
}

func (m *machines) learnPeerDisk(i int8) {
	if m.session {
		m.node[i].peerDisk = m.node[1-i].disk
	}
}

func (m *machines) noticeLoss(i int8) {
	if k := &m.node[i]; k.link == connected && !m.session {
		k.loseLink(connecting)
	}
}

// stop is a power cut, or the end of a teardown.
func (m *machines) stop(i int8) {
	k := &m.node[i]
	k.crashedPrimary = k.crashedPrimary || k.primary
	m.session = false
	*k = kernel{observation: observation{self: i}, storage: k.storage}
}

// run carries out an agent's command. The kernel may have changed since the agent looked.
func (m *machines) run(i int8, s step, q quirks) {
	switch k := &m.node[i]; s.action {
	case create:
		k.storage = storage{exists: true}
	case attach:
		if k.exists {
			k.disk, k.incarnation = inconsistent, 1
		}
		if k.consistent {
			k.disk = consistent
		}
	case connect:
		k.link, k.epoch, k.discard = connecting, s.record.epoch, s.record.state[i] == syncing
	case disconnect:
		m.session = m.session && k.link != connected
		k.loseLink(standAlone)
	case promote:
		if k.disk >= consistent {
			k.disk, k.primary, k.writer, k.ahead, k.peerDisk = upToDate, true, true, true, detached
			if !k.complete {
				m.broken = stalePromoted
			}
		}
	case resume:
		k.held, k.ahead = false, k.ahead || k.attached()
	case killWriters:
		k.writer = false
	case tearDown:
		m.run(i, step{action: disconnect}, q)
		k.held = false
		m.write(i, q)
		m.stop(i)
	case wait, propose:
	}
}
