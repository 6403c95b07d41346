package replication

import "slices"

type phase uint8

const (
	idle    phase = iota
	read          // the agent has read the record
	decided       // it has also observed its kernel
)

// agent reads, decides and acts. Anything can happen between two of these.
type agent struct {
	phase phase
	step  step // in the phase read, only its record is set
	fresh bool // the record has not changed since the read
	// late is a proposal of an earlier agent on this machine, which may still be committed.
	late    record
	hasLate bool
}

// world is one state of the model.
type world struct {
	machines
	record record
	agent  [2]agent
}

// model is a protocol with a kernel.
type model struct {
	quirks
	decide func(record, observation) step
}

// newVolume has one empty copy, and none on the other node yet.
func newVolume() world {
	w := world{record: record{state: [2]copyState{current, stale}, primary: nobody, epoch: 1}}
	w.node[0].storage = storage{exists: true, consistent: true, complete: true}
	w.node[1].self = 1
	return w
}

func (w *world) commit(r record) {
	w.record = r
	for i := range w.agent {
		a := &w.agent[i]
		a.fresh, a.late, a.hasLate = false, record{}, false
		a.step.record.incarnation[1-i] = 0 // only a proposal would need it
		if a.step.action == propose {
			*a = agent{}
		}
	}
}

// advance takes an agent to its next phase.
func (w *world) advance(m *model, i int8, alone bool) {
	switch a := &w.agent[i]; a.phase {
	case idle:
		a.phase, a.step, a.fresh = read, step{record: w.record}, true
	case read:
		o := w.node[i].observation
		o.alone = alone
		if !w.node[i].exists {
			o.disk = missing
		}
		s := m.decide(a.step.record, o)
		if s.action == propose {
			w.node[i].epoch = a.step.record.epoch
		}
		if s.action == propose && !a.fresh {
			s = step{}
		}
		a.phase, a.step, a.fresh = decided, s, false
		switch s.action {
		case wait, create, attach, killWriters, tearDown: // their reasons last, so a delay shows nothing new
			w.advance(m, i, alone)
		case connect:
			a.step.record = record{epoch: s.record.epoch}
			a.step.record.state[i] = s.record.state[i]
		case propose, disconnect, promote, resume:
		}
	case decided:
		s := a.step
		a.phase, a.step = idle, step{}
		switch s.action {
		case propose:
			w.commit(s.record)
		case attach:
			w.forgetIncarnation(i)
			fallthrough
		default:
			w.run(i, s, m.quirks)
		}
	}
}

func (w *world) restartAgent(i int8) {
	a := &w.agent[i]
	if a.step.action == propose {
		a.late, a.hasLate = a.step.record, true
	}
	a.phase, a.step, a.fresh = idle, step{}, false
}

func (w *world) powerCut(i int8) {
	w.restartAgent(i)
	w.stop(i)
	w.forgetIncarnation(i)
}

func (w *world) records() [5]*record {
	return [5]*record{&w.record, &w.agent[0].step.record, &w.agent[1].step.record, &w.agent[0].late, &w.agent[1].late}
}

// forgetIncarnation keeps the model finite. An incarnation is only compared with the machine's present one,
// so that is always 1, and all earlier ones are 0.
func (w *world) forgetIncarnation(i int8) {
	for _, r := range w.records() {
		r.incarnation[i] = 0
	}
}

// renumber keeps the model finite too: it replaces each epoch by its rank. 0 stays "none".
func (w *world) renumber() {
	for i := range w.node {
		k := &w.node[i]
		k.discard = k.discard && k.link == connecting
		if k.link == standAlone && k.epoch != w.record.epoch && k.epoch != w.agent[i].step.record.epoch {
			k.epoch = 0 // nothing can be equal to it again
		}
	}
	r := w.records()
	epochs := [...]*uint8{&r[0].epoch, &r[1].epoch, &r[2].epoch, &r[3].epoch, &r[4].epoch, &w.node[0].epoch, &w.node[1].epoch}
	var values [len(epochs) + 1]uint8
	for i, e := range epochs {
		values[i] = *e
	}
	slices.Sort(values[:])
	distinct := slices.Compact(values[:])
	for _, e := range epochs {
		*e = uint8(slices.Index(distinct, *e))
	}
}

// event is something that can happen next. One that is impossible in a state leaves it unchanged.
type event struct {
	name string
	do   func(w *world, m *model, i int8)
}

// progress are the events that a working system needs.
var progress = []event{
	{"DRBD notices the loss", func(w *world, _ *model, i int8) { w.noticeLoss(i) }},
	{"handshake", func(w *world, m *model, _ int8) { w.handshake(m.quirks) }},
	{"resync ends", func(w *world, _ *model, i int8) { w.finishResync(i) }},
	{"DRBD learns the peer's state", func(w *world, _ *model, i int8) { w.learnPeerDisk(i) }},
	{"write", func(w *world, m *model, i int8) { w.write(i, m.quirks) }},
}

var events = slices.Concat(progress, []event{
	{"agent", func(w *world, m *model, i int8) { w.advance(m, i, false) }},
	{"agent, asked to run alone", func(w *world, m *model, i int8) { w.advance(m, i, true) }},
	{"late commit", func(w *world, _ *model, i int8) {
		if w.agent[i].hasLate {
			w.commit(w.agent[i].late)
		}
	}},
	{"link breaks", func(w *world, _ *model, _ int8) { w.session = false }},
	{"DRBD stops connecting", func(w *world, _ *model, i int8) {
		if w.node[i].link == connecting {
			w.node[i].link = standAlone
		}
	}},
	{"disk fails", func(w *world, _ *model, i int8) {
		if w.node[i].attached() {
			w.node[i].disk = failed
		}
	}},
	{"disk is wiped", func(w *world, _ *model, i int8) {
		if w.node[i].disk == detached {
			w.node[i].storage = storage{}
		}
	}},
	{"agent restarts", func(w *world, _ *model, i int8) { w.restartAgent(i) }},
	{"power cut", func(w *world, _ *model, i int8) { w.powerCut(i) }},
	{"cluster is restored", func(w *world, _ *model, _ int8) { w.commit(w.record.restored()) }},
})

// round lets the kernels and agents of some nodes take one step each, without faults.
func (w *world) round(m *model, alone bool, nodes ...int8) {
	for _, i := range nodes {
		for _, e := range progress {
			e.do(w, m, i)
		}
		w.advance(m, i, alone)
		for w.agent[i].phase != idle {
			w.advance(m, i, alone)
		}
		w.renumber()
	}
}

// serves reports whether a node's pod can write.
func (w *world) serves(i int8) bool {
	k := &w.node[i]
	return k.primary && k.writer && !k.held && k.disk == upToDate && w.record.primary == i && (k.link != connected || w.session)
}

// healthy reports whether the volume serves, and would survive the loss of either machine.
func (w *world) healthy() bool {
	return (w.serves(0) || w.serves(1)) && w.record.state == [2]copyState{current, current} && w.session && w.node[0].inSync() && w.node[1].inSync()
}
